package redlockd

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxHandshakes is how many TLS handshakes the acquires and cleanups of a client have in progress at an address that has just
	// lacked a quorum or queued a handshake. Those of a dozen clients take a slow gateway half a second.
	maxHandshakes = 8
	// outageMemory is how long after a failure the limit applies. By then the gateway has finished or dropped every
	// handshake from the outage.
	outageMemory = 10 * time.Second
	// queuedHandshake is how much longer than two round trips a handshake takes if the gateway has a backlog of them.
	queuedHandshake = 500 * time.Millisecond
	// slowHandshake is how long a handshake counts at most, so that a dead host behind the address blocks no request for longer.
	slowHandshake = time.Second
)

// handshakes limits the new connections to one address during an outage. net/http dials for every request that finds no idle
// connection, and finishes the handshake even if that request has ended. Retries would cause thousands of them a second.
type handshakes struct {
	slots    chan struct{}
	pending  atomic.Int32 // handshakes in progress, with or without a slot
	failedAt atomic.Pointer[time.Time]
}

func newHandshakes() *handshakes {
	return &handshakes{slots: make(chan struct{}, maxHandshakes)}
}

// recordFailure begins or prolongs an outage if a gateway reports one. Silence does not count: it may come from one dead host, whose
// dials would keep requests from the others.
func (h *handshakes) recordFailure(failure *Error) {
	if failure.Code == "no_quorum" || failure.Code == "indeterminate" {
		h.recordOutage()
	}
}

func (h *handshakes) recordOutage() {
	now := time.Now()
	h.failedAt.Store(&now)
}

// recordHandshake counts a handshake that has succeeded late as an outage, because callers that all start at once can overload a
// healthy gateway. The time to connect tells a queue from a distant gateway, and the number in progress tells it from a lost packet.
func (h *handshakes) recordHandshake(connect, handshake time.Duration, err error) {
	others := h.pending.Add(-1)
	if err == nil && others >= maxHandshakes && handshake > 2*connect+queuedHandshake {
		h.recordOutage()
	}
}

// watch returns a context that records the handshakes of a request.
func (h *handshakes) watch(ctx context.Context) context.Context {
	began := time.Now()
	var connectTook atomic.Int64
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		TLSHandshakeStart: func() {
			h.pending.Add(1)
			connectTook.Store(int64(time.Since(began)))
		},
		TLSHandshakeDone: func(_ tls.ConnectionState, err error) {
			connect := time.Duration(connectTook.Load())
			h.recordHandshake(connect, time.Since(began)-connect, err)
		},
	})
}

// limits returns whether a request needs a slot. Renewals and the releases of held leases never do.
func (h *handshakes) limits(r request) bool {
	failedAt := h.failedAt.Load()
	return (r.method == http.MethodPost || r.isCleanup) && failedAt != nil && time.Since(*failedAt) < outageMemory
}

// admit waits for a slot, and returns the context for the request and a function to call at its end. The slot is free again as soon
// as the request has a connection without dialling, or else when its handshake ends.
func (h *handshakes) admit(ctx context.Context, r request) (context.Context, func(), *Error) {
	// A request that starts just before its timeout would only cost its connection.
	waiting, cancel := context.WithTimeout(ctx, (r.timeout-r.wait)/2)
	defer cancel()
	select {
	case h.slots <- struct{}{}:
	case <-waiting.Done():
		return nil, nil, &Error{Kind: ErrUnavailable, Detail: "no connection in time, because TLS handshakes are slow", reach: unsent}
	}
	free := sync.OnceFunc(func() { <-h.slots })
	time.AfterFunc(slowHandshake, free)
	var hasDialled atomic.Bool
	freeUnlessDialled := func() {
		if !hasDialled.Load() {
			free()
		}
	}
	freeOnError := func(err error) {
		if err != nil {
			free()
		}
	}
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSStart:         func(httptrace.DNSStartInfo) { hasDialled.Store(true) },
		DNSDone:          func(lookup httptrace.DNSDoneInfo) { freeOnError(lookup.Err) },
		ConnectStart:     func(_, _ string) { hasDialled.Store(true) },
		ConnectDone:      func(_, _ string, err error) { freeOnError(err) },
		TLSHandshakeDone: func(tls.ConnectionState, error) { free() },
		GotConn:          func(httptrace.GotConnInfo) { freeUnlessDialled() },
	}), freeUnlessDialled, nil
}
