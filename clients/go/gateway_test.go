package redlockd_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
)

// These tests need the program redlockd. TEST_REDLOCKD names it:
//
//	TEST_REDLOCKD=target/debug/redlockd go test ./...

// program is a process that ends with its test.
type program struct {
	t       *testing.T
	command *exec.Cmd
	address string
}

func redlockdPath(t *testing.T) string {
	t.Helper()
	path := os.Getenv("TEST_REDLOCKD")
	if path == "" {
		t.Skip("TEST_REDLOCKD is not set")
	}
	return path
}

// startGateway starts a gateway and waits until it can grant locks.
func startGateway(t *testing.T, arguments ...string) *program {
	t.Helper()
	return startGatewayAt(t, freeAddress(t), arguments...)
}

func startGatewayAt(t *testing.T, address string, arguments ...string) *program {
	t.Helper()
	arguments = append([]string{"--listen", address, "--drain-delay", "0s"}, arguments...)
	gateway := start(t, address, redlockdPath(t), arguments...)
	waitFor(t, func() bool {
		response, err := http.Get(gateway.url() + "/readyz")
		if err != nil {
			return false
		}
		response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	return gateway
}

func start(t *testing.T, address, path string, arguments ...string) *program {
	t.Helper()
	command := exec.Command(path, arguments...)
	var output strings.Builder
	command.Stdout, command.Stderr = &output, &output
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	started := &program{t, command, address}
	t.Cleanup(func() {
		started.kill()
		if t.Failed() {
			t.Logf("%s: %s", path, output.String())
		}
	})
	return started
}

func (p *program) url() string { return "http://" + p.address }

func (p *program) kill() {
	_ = p.command.Process.Kill()
	_ = p.command.Wait()
}

func (p *program) signal(signal syscall.Signal) {
	p.t.Helper()
	if err := p.command.Process.Signal(signal); err != nil {
		p.t.Fatal(err)
	}
}

// freeAddress returns an address that no other test gets until this one ends. See "Ports" in tests/README.md.
func freeAddress(t *testing.T) string {
	t.Helper()
	for range 100 {
		address := fmt.Sprintf("127.0.0.1:%d", 30_000+rand.IntN(2700))
		claim, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		t.Cleanup(func() { claim.Close() })
		if probe, err := net.Listen("tcp", address); err == nil {
			probe.Close()
			return address
		}
	}
	t.Fatal("no port is free")
	return ""
}

func waitFor(t *testing.T, isDone func() bool) {
	t.Helper()
	for start := time.Now(); !isDone(); time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > 20*time.Second {
			t.Fatal("it took too long")
		}
	}
}

// startQuorum starts three Redis servers, and returns the options of their gateways.
func startQuorum(t *testing.T) []string {
	t.Helper()
	path := redlockdPath(t)
	var nodes []string
	for range 3 {
		address := freeAddress(t)
		_, port, _ := net.SplitHostPort(address)
		start(t, address, "redis-server", "--port", port, "--bind", "127.0.0.1", "--save", "", "--dir", t.TempDir())
		waitFor(t, func() bool {
			connection, err := net.Dial("tcp", address)
			if err == nil {
				connection.Close()
			}
			return err == nil
		})
		nodes = append(nodes, "--node", "redis://"+address)
	}
	if output, err := exec.Command(path, append([]string{"init"}, nodes...)...).CombinedOutput(); err != nil {
		t.Fatalf("redlockd init: %v: %s", err, output)
	}
	return nodes
}

func client(gateways ...*program) *redlockd.Client {
	locks := redlockd.New()
	for _, gateway := range gateways {
		locks.Servers = append(locks.Servers, gateway.url())
	}
	locks.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	return locks
}

// waitUntilNothingIsHeld waits a moment for releases in the background, which is much shorter than the TTL.
func waitUntilNothingIsHeld(t *testing.T, locks *redlockd.Client) {
	t.Helper()
	waitForReleases(t, locks, 2*time.Second)
}

// waitForReleases waits until no lock is held. The limit must be well below the TTL, or an expiry would pass for a release.
func waitForReleases(t *testing.T, locks *redlockd.Client, limit time.Duration) {
	t.Helper()
	var held []string
	for range limit / (100 * time.Millisecond) {
		held = nil
		for status, err := range locks.List(context.Background(), "") {
			if err != nil {
				t.Fatal(err)
			}
			held = append(held, status.Key)
		}
		if len(held) == 0 {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatalf("%d locks are still held: %v", len(held), held)
}

func force(t *testing.T, gateway *program, key string) {
	t.Helper()
	request, err := http.NewRequest(http.MethodDelete, gateway.url()+"/locks/"+key+"?force=true&fencing_token=9007199254740991&exact=false&reason=it+hangs", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatal(response.Status)
	}
}

func TestEveryKindOfLockAtAGateway(t *testing.T) {
	gateway := startGateway(t, "--data-dir", t.TempDir())
	locks, ctx := client(gateway), context.Background()
	for _, test := range []struct {
		keys    []string
		options []redlockd.Option
	}{
		{[]string{"accounts/7"}, nil},
		{[]string{"100 % & #1? \"ü\""}, []redlockd.Option{redlockd.Metadata(map[string]string{"job.a": "4&2 = ü"}), redlockd.Owner("ada & ben")}},
		{[]string{"config"}, []redlockd.Option{redlockd.Shared(), redlockd.LockDelay(time.Second), redlockd.MaxLifetime(time.Hour)}},
		{[]string{"imports"}, []redlockd.Option{redlockd.Slots(3), redlockd.TTL(1500 * time.Millisecond)}},
		{[]string{"accounts/9", "accounts/7"}, nil},
	} {
		var lease *redlockd.Lease
		var err error
		if len(test.keys) > 1 {
			_, lease, err = locks.LockAll(ctx, test.keys, test.options...)
		} else {
			_, lease, err = locks.Lock(ctx, test.keys[0], test.options...)
		}
		if err != nil {
			t.Fatal(err)
		}
		if len(lease.Keys) != len(test.keys) || lease.Token == 0 {
			t.Errorf("%+v", lease)
		}
		if err := lease.Unlock(); err != nil {
			t.Errorf("%v: %v", test.keys, err)
		}
	}
	waitUntilNothingIsHeld(t, locks)
}

func TestNamesThatLookTheSameAreOneLock(t *testing.T) {
	locks := client(startGateway(t, "--data-dir", t.TempDir()))
	_, lease, err := locks.Lock(context.Background(), " cafe\u0301 ", redlockd.TTL(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer lease.Unlock()
	status, err := locks.Get(context.Background(), "caf\u00e9")
	if err != nil || len(status.Holders) != 1 || status.Key != lease.Key {
		t.Fatalf("%+v %q %v", status, lease.Key, err)
	}
	time.Sleep(1500 * time.Millisecond)
	if err := lease.Unlock(); err != nil {
		t.Fatal(err)
	}
}

func TestBadInputIsRefusedAtOnce(t *testing.T) {
	locks, ctx := client(startGateway(t, "--data-dir", t.TempDir())), context.Background()
	for _, test := range []struct {
		key    string
		option redlockd.Option
	}{
		{"", redlockd.Try()},
		{"a/../b", redlockd.Try()},
		{"a//b", redlockd.Try()},
		{"a\nb", redlockd.Try()},
		{"redlockd:a", redlockd.Try()},
		{strings.Repeat("a", 600), redlockd.Try()},
		{"a", redlockd.TTL(0)},
		{"a", redlockd.TTL(time.Hour)},
		{"a", redlockd.TTL(-time.Second)},
		{"a", redlockd.Slots(0)},
		{"a", redlockd.Slots(1000)},
		{"a", redlockd.Owner(strings.Repeat("a", 200))},
		{"a", redlockd.Metadata(map[string]string{"a": strings.Repeat("a", 2000)})},
		{"a", redlockd.MinHold(time.Hour)},
	} {
		start := time.Now()
		_, _, err := locks.Lock(ctx, test.key, test.option)
		if !errors.Is(err, redlockd.ErrRefused) || time.Since(start) > 5*time.Second {
			t.Errorf("%.40q: %v after %v", test.key, err, time.Since(start))
		}
	}
	if _, _, err := locks.LockAll(ctx, nil); !errors.Is(err, redlockd.ErrRefused) {
		t.Error(err)
	}
	waitUntilNothingIsHeld(t, locks)
}

func TestALockOutlivesAGatewayThatIsKilledFrozenAndRestarted(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	gateway := startGateway(t, "--data-dir", data)
	locks := client(gateway)
	ctx, lease, err := locks.Lock(context.Background(), "a", redlockd.TTL(9*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(1500 * time.Millisecond) // The client listens now.
	gateway.signal(syscall.SIGSTOP)
	time.Sleep(3 * time.Second)
	gateway.signal(syscall.SIGCONT)
	time.Sleep(2 * time.Second)
	gateway.kill()
	time.Sleep(time.Second)
	gateway = startGatewayAt(t, gateway.address, "--data-dir", data)
	time.Sleep(7 * time.Second)
	if ctx.Err() != nil {
		t.Fatal(context.Cause(ctx))
	}
	force(t, gateway, "a")
	forced := time.Now()
	<-ctx.Done()
	if time.Since(forced) > time.Second {
		t.Errorf("the loss was noticed after %v", time.Since(forced))
	}
	var loss *redlockd.Error
	if err := lease.Unlock(); !errors.As(err, &loss) || loss.Reason != "it hangs" {
		t.Fatal(err)
	}
	waitUntilNothingIsHeld(t, locks)
}

func TestAnotherGatewayTakesOver(t *testing.T) {
	t.Parallel()
	nodes := startQuorum(t)
	first, second := startGateway(t, nodes...), startGateway(t, nodes...)
	locks := client(first, second)
	ctx, lease, err := locks.Lock(context.Background(), "a", redlockd.TTL(6*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(1500 * time.Millisecond)
	first.signal(syscall.SIGSTOP)
	time.Sleep(7 * time.Second)
	if ctx.Err() != nil {
		t.Fatal(context.Cause(ctx))
	}
	force(t, second, "a")
	select {
	case <-ctx.Done():
	case <-time.After(time.Second):
		t.Error("the loss was not noticed within a second")
	}
	if err := lease.Unlock(); !errors.Is(err, redlockd.ErrLost) {
		t.Fatal(err)
	}
	waitUntilNothingIsHeld(t, locks)
}

func TestThereIsOneHolderAtATimeWhileGatewaysFail(t *testing.T) {
	t.Parallel()
	nodes := startQuorum(t)
	gateways := []*program{startGateway(t, nodes...), startGateway(t, nodes...)}
	var holders, turns, losses atomic.Int32
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for range 10 {
		locks := client(gateways...)
		running.Add(1)
		go func() {
			defer running.Done()
			for ctx.Err() == nil {
				err := locks.Do(ctx, "a", func(ctx context.Context) error {
					if holders.Add(1) > 1 {
						t.Error("there are two holders")
					}
					defer holders.Add(-1)
					turns.Add(1)
					select {
					case <-ctx.Done():
					case <-time.After(rand.N(300 * time.Millisecond)):
					}
					return nil
				}, redlockd.TTL(time.Second))
				if errors.Is(err, redlockd.ErrLost) {
					losses.Add(1)
				}
			}
		}()
	}
	for i := range 8 {
		gateway := gateways[i%2]
		if i%4 < 2 {
			gateway.signal(syscall.SIGSTOP)
			time.Sleep(1500 * time.Millisecond)
			gateway.signal(syscall.SIGCONT)
		} else {
			gateway.kill()
			time.Sleep(500 * time.Millisecond)
			gateways[i%2] = startGatewayAt(t, gateway.address, nodes...)
		}
		time.Sleep(500 * time.Millisecond)
	}
	cancel()
	running.Wait()
	t.Logf("%d turns, %d of them lost", turns.Load(), losses.Load())
	if turns.Load() < 20 {
		t.Error("there was hardly any turn")
	}
	waitUntilNothingIsHeld(t, client(gateways...))
}

func TestAThousandLocksInOneProcess(t *testing.T) {
	locks := client(startGateway(t, "--data-dir", t.TempDir()))
	var running sync.WaitGroup
	for i := range 1000 {
		running.Add(1)
		go func() {
			defer running.Done()
			err := locks.Do(context.Background(), fmt.Sprint("lock/", i), func(ctx context.Context) error {
				select {
				case <-ctx.Done():
				case <-time.After(18 * time.Second):
				}
				return nil
			}, redlockd.TTL(15*time.Second)) // With -race, one round of renewals can take seconds.
			if err != nil {
				t.Error(err)
			}
		}()
	}
	running.Wait()
	waitUntilNothingIsHeld(t, locks)
}

func TestTheLimitsOfTheCallersTransportDoNotHoldUpReleases(t *testing.T) {
	t.Parallel()
	locks := client(startGateway(t, "--data-dir", t.TempDir()))
	transport := &http.Transport{MaxConnsPerHost: 3, ResponseHeaderTimeout: 50 * time.Millisecond}
	locks.HTTPClient = &http.Client{Transport: transport}
	ctx, cancel := context.WithTimeout(context.Background(), 25*time.Second) // Less than one TTL
	defer cancel()
	results := make(chan error)
	for range 20 {
		go func() {
			results <- locks.Do(ctx, "limited", func(context.Context) error {
				time.Sleep(20 * time.Millisecond)
				return nil
			})
		}()
	}
	for range 20 {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	if transport.MaxConnsPerHost != 3 {
		t.Error("the client has changed the caller's transport")
	}
}

func TestFiveHundredCancelledWaitsLeaveNothing(t *testing.T) {
	locks := client(startGateway(t, "--data-dir", t.TempDir()))
	var running sync.WaitGroup
	granted := make(chan struct{}, 1000)
	for i := range 500 {
		running.Add(1)
		go func() {
			defer running.Done()
			// Several callers want each lock, and give up at about the moment when they get it.
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(500+3*i)*time.Millisecond)
			defer cancel()
			_, lease, err := locks.Lock(ctx, fmt.Sprint("lock/", i%50), redlockd.TTL(5*time.Minute))
			if err != nil {
				if !errors.Is(err, context.DeadlineExceeded) {
					t.Error(err)
				}
				return
			}
			granted <- struct{}{}
			time.Sleep(20 * time.Millisecond)
			if err := lease.Unlock(); err != nil {
				t.Error(err)
			}
		}()
	}
	running.Wait()
	t.Logf("%d of 500 waits were granted", len(granted))
	waitForReleases(t, locks, 2*time.Minute)
}

// TestWorkOfAProcessThatWasFrozen starts this test again as a process of its own, which writes under a lock until the lock is lost.
func TestWorkOfAProcessThatWasFrozen(t *testing.T) {
	if server := os.Getenv("TEST_FROZEN_WRITER"); server != "" {
		writeUnderALock(server)
		return
	}
	t.Parallel()
	gateway := startGateway(t, "--data-dir", t.TempDir())
	for range 3 {
		writer := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
		writer.Env = append(os.Environ(), "TEST_FROZEN_WRITER="+gateway.url())
		pipe, err := writer.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := writer.Start(); err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(pipe)
		for range 100 {
			lines.Scan()
		}
		_ = writer.Process.Signal(syscall.SIGSTOP)
		time.Sleep(1500 * time.Millisecond) // longer than the TTL
		resumed := time.Now()
		_ = writer.Process.Signal(syscall.SIGCONT)
		late := 0
		for lines.Scan() {
			if at, err := strconv.ParseInt(lines.Text(), 10, 64); err == nil && time.UnixMicro(at).After(resumed) {
				late++
			}
		}
		_ = writer.Wait()
		// The write that was under way when the process froze cannot be prevented.
		if late > 1 {
			t.Errorf("%d writes after the lock was lost", late)
		}
	}
}

func writeUnderALock(server string) {
	ctx, lease, err := redlockd.New(server).Lock(context.Background(), "a", redlockd.TTL(time.Second))
	if err != nil {
		panic(err)
	}
	defer lease.Unlock()
	for ctx.Err() == nil {
		fmt.Println(time.Now().UnixMicro())
	}
}

func TestTokenFileAndOwnCA(t *testing.T) {
	directory := t.TempDir()
	path := func(name string) string { return filepath.Join(directory, name) }
	run(t, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2", "-subj", "/CN=localhost",
		"-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE", "-keyout", path("key"), "-out", path("crt"))
	token := run(t, redlockdPath(t), "token", "new", "--name", "worker-7", "--allow", "*:", "--file", path("tokens.toml"))
	address, metrics := freeAddress(t), freeAddress(t)
	start(t, address, redlockdPath(t), "--listen", address, "--metrics-listen", metrics, "--data-dir", path("data"), "--drain-delay", "0s",
		"--tls-cert-file", path("crt"), "--tls-key-file", path("key"), "--tokens-file", path("tokens.toml"))
	write(t, path("token"), token)
	locks := &redlockd.Client{Servers: []string{"https://" + address}, TokenFile: path("token"), HTTPClient: trusting(t, path("crt"))}
	// The gateway may still be starting.
	_, lease, err := locks.Lock(context.Background(), "a", redlockd.TTL(time.Second), redlockd.Wait(10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	status, err := locks.Get(context.Background(), "a")
	if err != nil || status.Holders[0].Owner != "worker-7" {
		t.Fatal(status, err)
	}
	if err := lease.Unlock(); err != nil {
		t.Fatal(err)
	}
	write(t, path("token"), "wrong")
	_, _, err = locks.Lock(context.Background(), "a")
	if !errors.Is(err, redlockd.ErrRefused) || regexp.MustCompile("wrong").MatchString(err.Error()) {
		t.Fatal(err)
	}
}

func run(t *testing.T, path string, arguments ...string) string {
	t.Helper()
	output, err := exec.Command(path, arguments...).Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(output)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// trusting returns an HTTP client that trusts the certificate in this file.
func trusting(t *testing.T, path string) *http.Client {
	t.Helper()
	certificate, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(certificate)
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}}
}
