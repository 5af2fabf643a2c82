package redlockd

import (
	"context"
	"time"
)

// renewal is the result of a request that extends a lease.
type renewal struct {
	body    leaseBody
	asked   instant
	failure *Error
}

// renewWithHedges extends the lease. While the answer is late, further requests go to the next gateways, and the first answer
// counts. It fails if the lease is lost, or if no request is left.
func (l *Lease) renewWithHedges(ctx context.Context, wait time.Duration) renewal {
	ctx, cancel := context.WithCancel(ctx)
	results, pending := make(chan renewal), 0
	defer func() {
		for cancel(); pending > 0; pending-- {
			<-results
		}
	}()
	send := func(wait time.Duration) (gateway uint64) {
		_, gateway = l.client.gateway()
		pending++
		go func() {
			r := renewal{asked: now()}
			r.failure = l.client.send(ctx, l.target.extend(wait, l.timing.timeout), &r.body)
			if r.failure == nil && r.body.FencingToken == 0 {
				r.failure = notAGateway(nil)
			}
			results <- r
		}()
		return gateway
	}
	gateway, late := send(wait), time.NewTimer(wait+l.timing.hedge)
	defer late.Stop()
	for {
		select {
		case r := <-results:
			if pending--; r.failure == nil || r.failure.Kind == ErrLost || pending == 0 {
				return r
			}
		case <-late.C:
			l.notRenewed(&Error{Kind: ErrUnavailable, Detail: "no answer in time"})
			l.client.failed(gateway)
			gateway = send(0)
			late.Reset(max(l.timing.hedge, l.options.ttl/20))
		}
	}
}

// notRenewed notes why the lease may be lost, and returns how long the work may go on.
func (l *Lease) notRenewed(failure *Error) time.Duration {
	l.guard.Lock()
	defer l.guard.Unlock()
	l.why = &Error{Kind: ErrLost, Detail: "it could not be renewed: " + failure.Detail, cause: failure}
	return l.left()
}
