package redlockdtest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// lease is a lease, or a request that waits for one.
type lease struct {
	options
	token     int64
	slot      int
	acquired  time.Time
	expires   time.Time
	lasts     time.Duration // counted from the last request of the holder
	left      time.Time     // when the request timed out; zero while it waits
	released  bool
	forced    *string // the reason
	requested *string // the reason
}

func (l *lease) has(name string) bool { return slices.Contains(l.names, name) }

// isLive returns whether the holder still has the locks.
func (l *lease) isLive() bool {
	return !l.released && l.forced == nil && time.Now().Before(l.expires)
}

// reservedUntil returns when others can have the locks, unless the lease is extended.
func (l *lease) reservedUntil() time.Time {
	switch {
	case l.forced != nil:
		return time.Time{}
	case l.released:
		return l.acquired.Add(l.minHold)
	}
	return l.expires.Add(l.lockDelay)
}

// excludes returns whether the two cannot have their locks at the same time.
func (l *lease) excludes(other *lease) bool {
	return !(l.isShared && other.isShared) && slices.ContainsFunc(l.names, other.has)
}

// execute carries out a request, as far as that is possible now. isFinal is false if the request can go on waiting.
func (g *Gateway) execute(method string, o options, isFirst bool) (answer reply, isFinal bool) {
	switch method {
	case http.MethodPost:
		return g.acquire(o)
	case http.MethodPut:
		return g.extend(o, isFirst)
	case http.MethodDelete:
		return g.release(o), true
	case http.MethodGet:
		return g.show(o), true
	}
	return problem(http.StatusMethodNotAllowed, "method_not_allowed", "this method is not possible here"), true
}

func (g *Gateway) acquire(o options) (reply, bool) {
	if own := g.find(o); own != nil && own.isLive() {
		own.lasts = time.Until(own.expires)
		return own.reply(), true
	}
	if g.cancelled[o.leaseID] {
		return problem(http.StatusGone, "lease_expired", "the lease was released while the request waited"), true
	}
	wanted := &lease{options: o}
	var holders []*lease
	for _, other := range g.leases {
		if time.Now().Before(other.reservedUntil()) && wanted.excludes(other) {
			holders = append(holders, other)
		}
	}
	if o.limit > 0 && len(holders) > 0 && holders[0].limit != o.limit {
		const detail = "limit=%d was given, but the current holders use limit=%d. Use the same limit. To change it, see docs/how-to/sharing.md#change-the-limit-of-a-semaphore."
		return problem(http.StatusConflict, "limit_differs", fmt.Sprintf(detail, o.limit, holders[0].limit)), true
	}
	isNext := !slices.ContainsFunc(g.enqueue(wanted), wanted.excludes)
	if !isNext || len(holders) > max(o.limit-1, 0) {
		return locked(holders), false
	}
	wanted.slot = freeSlot(holders, o.limit)
	wanted.acquired = time.Now()
	// Tokens are times in microseconds, as in the real gateway.
	g.lastToken = max(g.lastToken+1, wanted.acquired.UnixMicro())
	wanted.token = g.lastToken
	wanted.extend(o.ttl)
	g.leases = append(slices.DeleteFunc(g.leases, (*lease).isOver), wanted)
	return wanted.reply(), true
}

// isOver returns whether nothing depends on the lease any more.
func (l *lease) isOver() bool {
	return !l.isLive() && time.Since(l.reservedUntil()) > time.Minute
}

func freeSlot(holders []*lease, limit int) int {
	for slot := 1; slot <= limit; slot++ {
		if !slices.ContainsFunc(holders, func(l *lease) bool { return l.slot == slot }) {
			return slot
		}
	}
	return 0
}

// extend never shortens a lease.
func (l *lease) extend(ttl time.Duration) {
	expires := time.Now().Add(ttl)
	if l.maxLifetime > 0 {
		expires = earlier(expires, l.acquired.Add(l.maxLifetime))
	}
	if l.expires.Before(expires) {
		l.expires = expires
	}
	l.ttl, l.lasts = ttl, time.Until(l.expires)
}

// extend extends the lease on the first call for a request. The reply is final if the lease has
// ended or an operator asks for the lock. Otherwise a long poll keeps waiting.
func (g *Gateway) extend(o options, isFirst bool) (reply, bool) {
	own := g.find(o)
	if own == nil || !own.isLive() {
		return gone(own), true
	}
	if isFirst {
		own.extend(o.ttl)
		own.inbox = cmp.Or(o.inbox, own.inbox)
	}
	return own.reply(), own.requested != nil
}

func (g *Gateway) release(o options) reply {
	own := g.find(o)
	if own == nil {
		// A request with this id may still wait, or be under way.
		g.cancelled[o.leaseID] = true
		g.notify()
	}
	if own == nil || !own.isLive() {
		return reply{http.StatusOK, addEnding(own, map[string]any{"released": false})}
	}
	own.released = true
	g.notify()
	return reply{http.StatusOK, map[string]any{"released": true}}
}

func (g *Gateway) find(o options) *lease {
	for _, lease := range slices.Backward(g.leases) {
		if lease.leaseID == o.leaseID && slices.Equal(lease.names, o.names) {
			return lease
		}
	}
	return nil
}

// nextEnd returns when the next reservation ends, or deadline if that is earlier.
func (g *Gateway) nextEnd(deadline time.Time) time.Time {
	for _, lease := range g.leases {
		if end := lease.reservedUntil(); time.Now().Before(end) {
			deadline = earlier(deadline, end)
		}
	}
	return deadline
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// show describes one lock, or all that are held.
func (g *Gateway) show(o options) reply {
	if len(o.names) > 0 {
		return reply{http.StatusOK, g.status(o.names[0])}
	}
	found := []any{}
	var names []string
	for _, lease := range g.leases {
		for _, name := range lease.names {
			if lease.isLive() && strings.HasPrefix(name, o.collection+"/"+o.prefix) && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	for _, name := range names {
		found = append(found, g.status(name))
	}
	return reply{http.StatusOK, map[string]any{o.collection: found, "next_cursor": nil}}
}
