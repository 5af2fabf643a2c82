package redlockd

import (
	"context"
	"net"
	"net/http"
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
