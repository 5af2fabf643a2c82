package redlockd

import (
	"cmp"
	"context"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// silence keeps requests away from the connections that were open when an address fell silent. If
// a host behind a load balancer dies, nothing closes them, and each retry would take the next one.
//
// The transport may be the caller's, so CloseIdleConnections would also close connections to other
// hosts. Instead, each request checks the connection that it gets.
type silence struct {
	guard       sync.Mutex
	respondedAt time.Time
	isHTTP2     bool      // the last response came over HTTP/2, which a proxy may offer
	began       time.Time // of the latest silence, or zero
	noticedAt   time.Time
	isNew       bool // no request was sent since noticedAt
}

// recordResponse notes that the address responds, with any status.
func (s *silence) recordResponse(response *http.Response) {
	s.guard.Lock()
	defer s.guard.Unlock()
	s.respondedAt, s.isHTTP2 = time.Now(), response.ProtoMajor == 2
}

// recordLate notes that a response is overdue by this time. If the address has responded to another
// request meanwhile, it is only busy, and new connections would add to its load.
func (s *silence) recordLate(by time.Duration) {
	s.guard.Lock()
	defer s.guard.Unlock()
	if due := time.Now().Add(-by); !s.respondedAt.After(due) && !s.noticedAt.After(due) {
		s.began, s.noticedAt, s.isNew = due, time.Now(), true
	}
}

// watchConnection returns a context that notes whether its request has no connection yet, or a new one. If such a request is late, a
// load balancer may be slow to accept connections, and the idle ones are then worth keeping.
func watchConnection(ctx context.Context, isConnecting *atomic.Bool) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { isConnecting.Store(true) },
		GotConn: func(got httptrace.GotConnInfo) { isConnecting.Store(!got.Reused) },
	})
}

// usesHTTP1 returns whether the address is known to use HTTP/1. Over HTTP/2, requests share one connection.
func (s *silence) usesHTTP1() bool {
	s.guard.Lock()
	defer s.guard.Unlock()
	return !s.isHTTP2 && !s.respondedAt.IsZero()
}

// withoutPool returns a client that opens a connection for one request, and leaves the pool alone.
// It returns the same client if its transport cannot be copied, or unless the address is known to
// use HTTP/1.
func (s *silence) withoutPool(client *http.Client) *http.Client {
	transport, isStandard := cmp.Or(client.Transport, http.DefaultTransport).(*http.Transport)
	if !isStandard || !s.usesHTTP1() {
		return client
	}
	transport = transport.Clone()
	transport.DisableKeepAlives = true
	copied := *client
	copied.Transport = transport
	return &copied
}

// avoidDeadConnections returns the request to send. It interrupts no request in flight.
func (s *silence) avoidDeadConnections(message *http.Request) *http.Request {
	s.guard.Lock()
	defer s.guard.Unlock()
	began, isNew := s.began, s.isNew
	s.isNew = false
	if began.IsZero() {
		return message
	}
	if s.isHTTP2 {
		// The late request shares the connection. This one becomes the last to use it.
		message.Close = isNew
		return message
	}
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		if got.WasIdle && got.IdleTime >= time.Since(began) {
			// Nothing is written yet, so net/http takes another connection, whatever the method.
			_ = got.Conn.Close()
		}
	}}
	return message.WithContext(httptrace.WithClientTrace(message.Context(), trace))
}
