package redlockd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestTheEnvironmentConfiguresTheClient(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("from-a-file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("REDLOCKD_SERVER", "https://a.example/, https://b.example")
	t.Setenv("REDLOCKD_TOKEN", `"from-the-environment"`)
	var c Client
	c.configure()
	if len(c.gateways) != 2 || c.gateways[0].url != "https://a.example" || c.gateways[1].url != "https://b.example" {
		t.Errorf("%+v", c.gateways)
	}
	if token, err := c.token(context.Background()); token != "from-the-environment" || err != nil {
		t.Error(token, err)
	}
	t.Setenv("REDLOCKD_TOKEN_FILE", file)
	if token, err := c.token(context.Background()); token != "from-a-file" || err != nil {
		t.Error(token, err)
	}
	c.TokenFile = file + "-that-is-missing"
	if token, err := c.token(context.Background()); token != "" || err == nil {
		t.Error(token, err)
	}
}

func TestAWrongAddressIsNamed(t *testing.T) {
	for _, server := range []string{"locks.example.com", "127.0.0.1:8080", "redis://127.0.0.1", "http://", "http://a.example?b", "%"} {
		_, _, err := New(server).Lock(context.Background(), "a")
		if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), server) {
			t.Errorf("%s: %v", server, err)
		}
	}
}

func TestSecretsStayOutOfTexts(t *testing.T) {
	c := New("http://ada:secret@127.0.0.1:1")
	_, _, err := c.Lock(context.Background(), "a", Try())
	if !errors.Is(err, ErrUnavailable) || strings.Contains(err.Error(), "secret") {
		t.Error(err)
	}
	lease := &Lease{Keys: []string{"a"}, Token: 7, target: target{leaseID: "secret"}}
	if text := fmt.Sprintf("%v %+v", lease, lease); strings.Contains(text, "secret") {
		t.Error(text)
	}
}

func TestErrorsSayWhatHappened(t *testing.T) {
	for text, err := range map[string]*Error{
		"redlockd: a: locked by ada":                             {Kind: ErrLocked, Holder: Holder{Owner: "ada"}},
		"redlockd: a: locked by another caller":                  {Kind: ErrLocked},
		"redlockd: a: lock lost: taken by force: it hangs":       {Kind: ErrLost, Ended: "forced", Reason: "it hangs"},
		"redlockd: a: lock lost: The lease has ended":            {Kind: ErrLost, Detail: "The lease has ended. Stop the work."},
		"redlockd: a: unavailable: Too few nodes can vote. Wait": {Kind: ErrUnavailable, Detail: "Too few nodes can vote. Wait"},
	} {
		if err.about([]string{"a"}).Error() != text {
			t.Errorf("%v instead of %s", err.about([]string{"a"}), text)
		}
	}
}

func TestTheClockOfSleepGoesOn(t *testing.T) {
	earlier := instant{time.Now(), sinceBoot() - time.Hour}
	if elapsed := earlier.elapsed(); elapsed < time.Hour || time.Hour+time.Minute < elapsed {
		t.Error(elapsed)
	}
	before := sinceBoot()
	time.Sleep(time.Millisecond)
	if sinceBoot() <= before {
		t.Error("the clock stands still")
	}
}

func TestTheContextAsksTheClock(t *testing.T) {
	c := New("http://127.0.0.1:1")
	c.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	c.configure()
	body := leaseBody{Key: "a", FencingToken: 7}
	lease := newLease(c, target{ttl: time.Minute}, options{ttl: time.Minute}, body, term{now(), time.Minute, time.Minute})
	ctx := lease.start(context.Background())
	if ctx.Err() != nil || lease.Err() != nil {
		t.Fatal(ctx.Err(), lease.Err())
	}
	// The machine has slept, and the work goes on before any timer.
	lease.guard.Lock()
	lease.term.sent.boot -= time.Hour
	lease.guard.Unlock()
	if !errors.Is(ctx.Err(), context.Canceled) || !errors.Is(context.Cause(ctx), ErrLost) {
		t.Fatal(ctx.Err(), context.Cause(ctx))
	}
	lease.background.Wait()
}

func TestARepeatedReleaseIsNoLoss(t *testing.T) {
	for _, test := range []struct {
		released   bool
		ended      string
		isRepeated bool
		isLost     bool
	}{
		{released: true, isLost: false},
		{isLost: true},
		{isRepeated: true, isLost: false},
		{ended: "released", isLost: false},
		{ended: "expired", isLost: true},
		{ended: "expired", isRepeated: true, isLost: false},
		{ended: "forced", isLost: true},
		{ended: "forced", isRepeated: true, isLost: true},
	} {
		body := releaseBody{Released: test.released, Ended: test.ended}
		if body.ending(test.isRepeated).isLost != test.isLost {
			t.Errorf("%+v", test)
		}
	}
}

func TestOneFailureOfManyRequestsChangesTheGateway(t *testing.T) {
	c := New("http://a.example", "http://b.example")
	c.configure()
	_, current := c.gateway()
	c.failOver(current)
	c.failOver(current)
	if gateway, _ := c.gateway(); gateway.url != "http://b.example" {
		t.Error(gateway.url)
	}
}

func TestTheLimitsOfTheDefaultTransportDoNotApplyToLongPolls(t *testing.T) {
	standard := http.DefaultTransport
	t.Cleanup(func() { http.DefaultTransport = standard })
	http.DefaultTransport = &http.Transport{ResponseHeaderTimeout: time.Second, MaxConnsPerHost: 1, TLSHandshakeTimeout: time.Hour}
	transport := newTransport()
	if transport.ResponseHeaderTimeout != 0 || transport.MaxConnsPerHost != 0 || transport.TLSHandshakeTimeout != time.Hour {
		t.Error(transport.ResponseHeaderTimeout, transport.MaxConnsPerHost, transport.TLSHandshakeTimeout)
	}
}

func TestClientsWithOneTransportShareItsConnections(t *testing.T) {
	transportOf := func(transport *http.Transport) http.RoundTripper {
		locks := &Client{HTTPClient: &http.Client{Transport: transport}}
		locks.configure()
		return locks.http.Transport
	}
	unlimited, limited := &http.Transport{ResponseHeaderTimeout: time.Minute}, &http.Transport{MaxConnsPerHost: 1}
	if transportOf(unlimited) != unlimited {
		t.Error("a transport without a limit of connections was copied")
	}
	first := transportOf(limited).(*http.Transport)
	if first == limited || first != transportOf(limited) || first.IdleConnTimeout == 0 {
		t.Error("the copies do not share connections that time out")
	}
}

func TestACopyWithoutLimitsSpeaksTheProtocolThatItOffers(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	transport := copyWithoutLimits(&http.Transport{MaxConnsPerHost: 1})
	defer transport.CloseIdleConnections()
	transport.TLSClientConfig.RootCAs = server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	response, err := (&http.Client{Transport: transport}).Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.ProtoMajor != 2 {
		t.Error(response.Proto)
	}
}

func TestTheUserAgentHasTheVersionOfTheGateway(t *testing.T) {
	manifest, err := os.ReadFile("../../Cargo.toml")
	if err != nil {
		t.Skip("this module is not in its repository")
	}
	version := strings.TrimPrefix(userAgent, "redlockd-go/")
	if !strings.Contains(string(manifest), fmt.Sprintf("\nversion = %q\n", version)) {
		t.Error("Cargo.toml has another version than", version)
	}
}
