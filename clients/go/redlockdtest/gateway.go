// Package redlockdtest has a gateway in memory, for tests of programs that use redlockd.
//
//	gateway := redlockdtest.NewGateway()
//	locks := gateway.Client()
//	…
//	gateway.Take("accounts/7", "it hangs") // the holder loses the lock
//
// The clients are real ones: they wait, renew their leases and lose them. The gateway needs no port and no goroutine of its own, so it
// also works in a bubble of [testing/synctest], where hours pass in an instant.
package redlockdtest

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
	"github.com/redlockd/redlockd/clients/go/internal/notice"
)

// Gateway grants locks as a redlockd gateway does. It is an [http.RoundTripper], so any HTTP client can use it.
type Gateway struct {
	guard     sync.Mutex
	leases    []*lease
	queue     []*lease        // the requests that wait, in their order
	cancelled map[string]bool // the ids of leases that were released while they waited
	changed   chan struct{}   // closed when anything changes
	lastToken int64
	outage    error // the error of all requests while the gateway is stopped
}

// NewGateway returns a gateway without any locks.
func NewGateway() *Gateway {
	return &Gateway{cancelled: map[string]bool{}, changed: make(chan struct{})}
}

// Client returns a new client of this gateway. Clients of the same gateway compete for its locks.
func (g *Gateway) Client() *redlockd.Client {
	return &redlockd.Client{
		Servers:    []string{"http://redlockd.test"},
		TokenFunc:  func(context.Context) (string, error) { return "", nil }, // ignores REDLOCKD_TOKEN
		HTTPClient: &http.Client{Transport: g},
	}
}

// Take takes a lock or a semaphore from all of its holders, as an operator does by force. Their contexts have ended when it returns.
func (g *Gateway) Take(key, reason string) {
	g.updateLeases(key, notice.Notice{IsForced: true, Reason: reason}, func(l *lease) { l.forced = &reason })
}

// Ask asks the holders of a lock or a semaphore to release it, as an operator does before taking it by force. They know it when it
// returns.
func (g *Gateway) Ask(key, reason string) {
	g.updateLeases(key, notice.Notice{Reason: reason}, func(l *lease) { l.requested = &reason })
}

func (g *Gateway) updateLeases(key string, n notice.Notice, change func(*lease)) {
	g.guard.Lock()
	defer g.guard.Unlock()
	for _, lease := range g.leases {
		if lease.has("locks/"+key) || lease.has("semaphores/"+key) {
			if lease.isLive() && lease.inbox != nil && g.outage == nil {
				lease.inbox.Deliver(n)
			}
			change(lease)
		}
	}
	g.notify()
}

// Stop lets all requests fail, as if the gateway were down. Leases go on until their TTL ends.
func (g *Gateway) Stop() { g.setOutage(errStopped) }

// Start ends the effect of Stop.
func (g *Gateway) Start() { g.setOutage(nil) }

func (g *Gateway) setOutage(outage error) {
	g.guard.Lock()
	defer g.guard.Unlock()
	g.outage = outage
	g.notify()
}

// notify wakes all requests that wait. The caller holds the guard.
func (g *Gateway) notify() {
	close(g.changed)
	g.changed = make(chan struct{})
}

var errStopped = errors.New("connection refused: the gateway in memory is stopped")

// RoundTrip answers a request.
func (g *Gateway) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	collection, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	o := parseOptions(r, collection, key)
	switch {
	case collection != "locks" && collection != "semaphores":
		return respond(r, problem(http.StatusNotFound, "not_found", "there is nothing at this path")), nil
	case o.err != nil:
		return respond(r, problem(http.StatusBadRequest, "invalid_request", o.err.Error())), nil
	}
	deadline := time.Now().Add(o.wait)
	for isFirst := true; ; isFirst = false {
		g.guard.Lock()
		if outage := g.outage; outage != nil || r.Context().Err() != nil {
			g.leave(o.leaseID)
			g.guard.Unlock()
			if err := r.Context().Err(); err != nil {
				return nil, err
			}
			return nil, outage
		}
		answer, isFinal := g.execute(r.Method, o, isFirst)
		if isFinal || !time.Now().Before(deadline) {
			if isFinal {
				g.leave(o.leaseID)
			} else {
				g.pause(o.leaseID)
			}
			g.guard.Unlock()
			return respond(r, answer), nil
		}
		changed, next := g.changed, g.nextEnd(deadline)
		g.guard.Unlock()
		timer := time.NewTimer(time.Until(next))
		select {
		case <-changed:
		case <-timer.C:
		case <-r.Context().Done():
		}
		timer.Stop()
	}
}
