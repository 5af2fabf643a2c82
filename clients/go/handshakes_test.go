package redlockd

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestOnlyAnOutageLimitsHandshakesAndNeverThoseOfHolders(t *testing.T) {
	const calls = maxHandshakes + 1
	for name, c := range map[string]struct {
		code      string
		request   request
		isLimited bool
	}{
		"acquire":    {"no_quorum", request{method: http.MethodPost}, true},
		"cleanup":    {"no_quorum", request{method: http.MethodDelete, isCleanup: true}, true},
		"silence":    {"", request{method: http.MethodPost}, false},
		"renewal":    {"no_quorum", request{method: http.MethodPut}, false},
		"release":    {"no_quorum", request{method: http.MethodDelete}, false},
		"rate limit": {"rate_limited", request{method: http.MethodPost}, false},
	} {
		t.Run(name, func(t *testing.T) {
			silent, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			if err != nil {
				t.Fatal(err)
			}
			defer silent.Close()
			_ = silent.SetDeadline(time.Now().Add(20 * time.Second))
			client := New("https://" + silent.Addr().String())
			client.configure()
			limit := client.gateways[0].handshakes
			limit.recordFailure(&Error{Code: c.code})
			c.request.timeout = time.Minute
			began := time.Now()
			for range calls {
				go client.send(context.Background(), c.request, nil)
			}
			for number := range calls {
				connection, err := silent.Accept()
				if err != nil {
					t.Fatal(err)
				}
				defer connection.Close()
				if c.isLimited && number >= maxHandshakes && time.Since(began) < slowHandshake {
					t.Errorf("handshake %d began while all earlier ones counted", number+1)
				}
				if !c.isLimited && len(limit.slots) > 0 {
					t.Error("the request took a slot")
				}
			}
		})
	}
}

func TestOnlyAHandshakeThatSucceedsAfterAQueueBeginsTheLimit(t *testing.T) {
	for name, c := range map[string]struct {
		connect, handshake time.Duration
		err                error
		isLimited          bool
	}{
		"prompt":    {time.Millisecond, 10 * time.Millisecond, nil, false},
		"queued":    {time.Millisecond, time.Second, nil, true},
		"distant":   {600 * time.Millisecond, 1200 * time.Millisecond, nil, false},
		"dead host": {time.Millisecond, 10 * time.Second, context.DeadlineExceeded, false},
	} {
		limit := newHandshakes()
		limit.recordHandshake(c.connect, c.handshake, c.err)
		if limit.limits(request{method: http.MethodPost}) != c.isLimited {
			t.Errorf("%s: limited is not %v", name, c.isLimited)
		}
	}
}

func TestAClientNoticesAQueuedHandshake(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		time.Sleep(2 * queuedHandshake)
		return nil, nil
	}}
	server.Config.SetKeepAlivesEnabled(false)
	server.StartTLS()
	defer server.Close()
	client := &Client{Servers: []string{server.URL}, HTTPClient: server.Client()}
	acquire := request{method: http.MethodPost, timeout: time.Minute}
	// A stall while connecting looks like distance.
	for range 10 {
		_ = client.send(context.Background(), acquire, nil)
		if client.gateways[0].handshakes.limits(acquire) {
			return
		}
	}
	t.Error("handshakes are not limited")
}
