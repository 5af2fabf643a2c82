package redlockd

import (
	"context"
	"sync/atomic"
	"time"
)

// maxHedging is how many leases of a client can send hedged requests at the same time. The others wait for their turn. Without a
// limit, the hedges for a gateway that is only busy would overload it, and all leases would be lost.
const maxHedging = 64

// hedgeWithoutPool is the one hedge of a renewal that gets a new connection. An address can respond on some connections while
// all idle ones lead to a dead host.
const hedgeWithoutPool = 2

// renewal is the result of a request that extends a lease.
type renewal struct {
	body    leaseBody
	sentAt  instant
	failure *Error
	isHedge bool
}

// renewWithHedges extends the lease. While the response is late, it sends hedged requests to the
// next gateways, and returns the first success. It fails if the lease is lost, or if all requests
// have failed.
func (l *Lease) renewWithHedges(ctx context.Context, wait time.Duration) renewal {
	ctx, cancel := context.WithCancel(ctx)
	results, pending, attempts := make(chan renewal), 0, 0
	defer func() {
		for cancel(); pending > 0; pending-- {
			<-results
		}
	}()
	var isConnecting *atomic.Bool // of the latest request
	send := func(wait time.Duration) (gateway uint64) {
		_, gateway = l.client.gateway()
		r := renewal{sentAt: now(), isHedge: pending > 0}
		extend := l.targetWithID().extend(wait, l.timing.timeout)
		extend.skipsPool = attempts == hedgeWithoutPool
		isConnecting = new(atomic.Bool)
		extend.isConnecting = isConnecting
		attempts++
		pending++
		go func() {
			r.failure = l.client.send(ctx, extend, &r.body)
			if r.failure == nil && r.body.FencingToken == 0 {
				r.failure = notAGateway(nil)
			}
			results <- r
		}()
		return gateway
	}
	lateAfter := l.timing.hedge
	gateway, late := send(wait), time.NewTimer(wait+lateAfter)
	defer late.Stop()
	var permits chan<- struct{} // nil unless the lease waits for a permit to hedge
	isHedging := false
	for {
		select {
		case r := <-results:
			if pending--; r.failure == nil || r.failure.Kind == ErrLost || pending == 0 {
				if isHedging {
					l.client.stopHedging(r)
				}
				return r
			}
			continue
		case <-late.C:
			l.recordFailure(&Error{Kind: ErrUnavailable, Detail: "no answer in time"})
			if isConnecting.Load() {
				l.client.failOver(gateway)
			} else {
				l.client.leaveLate(gateway, lateAfter)
			}
			if !isHedging {
				permits = l.client.hedging
				continue
			}
		case permits <- struct{}{}:
			permits, isHedging = nil, true
		}
		gateway, lateAfter = send(0), max(l.timing.hedge, l.options.ttl/20)
		late.Reset(lateAfter)
	}
}

// stopHedging gives back the permit to hedge. If the original request succeeded first, the hedges
// only added load, so the permit stays taken for another responseTimeout.
func (c *Client) stopHedging(result renewal) {
	if result.failure == nil && !result.isHedge {
		time.AfterFunc(responseTimeout, func() { <-c.hedging })
	} else {
		<-c.hedging
	}
}

// recordFailure stores a failed renewal as the cause to report if the lease is lost. It returns how
// long the work may continue.
func (l *Lease) recordFailure(failure *Error) time.Duration {
	l.guard.Lock()
	defer l.guard.Unlock()
	l.lossCause = &Error{Kind: ErrLost, Detail: "it could not be renewed: " + failure.Detail, cause: failure}
	return l.left()
}
