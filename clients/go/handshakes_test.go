package redlockd

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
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
		pending            int32
		err                error
		isLimited          bool
	}{
		"prompt":    {time.Millisecond, 10 * time.Millisecond, 100, nil, false},
		"queued":    {time.Millisecond, time.Second, 100, nil, true},
		"alone":     {time.Millisecond, time.Second, 1, nil, false},
		"distant":   {600 * time.Millisecond, 1200 * time.Millisecond, 100, nil, false},
		"dead host": {time.Millisecond, 10 * time.Second, 100, context.DeadlineExceeded, false},
	} {
		limit := newHandshakes()
		limit.pending.Store(c.pending)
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
		var calls sync.WaitGroup
		for range 2 * maxHandshakes {
			calls.Add(1)
			go func() {
				defer calls.Done()
				_ = client.send(context.Background(), acquire, nil)
			}()
		}
		calls.Wait()
		if client.gateways[0].handshakes.limits(acquire) {
			return
		}
	}
	t.Error("handshakes are not limited")
}
