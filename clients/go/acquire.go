package redlockd

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/redlockd/redlockd/clients/go/internal/notice"
)

// leaseBody is a lease as the gateway describes it.
type leaseBody struct {
	Key              string
	Keys             []string
	Slot             int
	FencingToken     int64                        `json:"fencing_token"`
	StopAfterMs      int64                        `json:"stop_after_ms"`
	RenewAfterMs     int64                        `json:"renew_after_ms"`
	ReleaseRequested *struct{ By, Reason string } `json:"release_requested"`
}

func (b leaseBody) term(sent instant) term {
	return term{sent, ms(b.StopAfterMs), ms(b.RenewAfterMs)}
}

// extendedTerm returns the term after an extend. A lease that was taken over may have hours left,
// but is renewed as often as any other, because only a renewal notices a forced release.
func (b leaseBody) extendedTerm(sent instant, o options) term {
	extended := b.term(sent)
	if o.existingID != nil {
		extended.renewAfter = min(extended.renewAfter, o.ttl/3)
	}
	return extended
}

// newLeaseID returns a random lease id, which is a secret. All requests for the lease carry it, so
// they are safe to retry at any gateway.
func newLeaseID() string {
	secret := make([]byte, 16)
	if _, err := rand.Read(secret); err != nil {
		panic(err) // The system has no random numbers.
	}
	return base64.RawURLEncoding.EncodeToString(secret)
}

func (c *Client) acquire(ctx context.Context, keys []string, kind targetKind, changes []Option) (context.Context, *Lease, error) {
	c.configure()
	o := c.options(changes)
	if err := o.check(); err != nil {
		return ctx, nil, err
	}
	t := targetOf(keys, kind, o)
	obtain := c.wait
	var exclusion *Lease
	if o.existingID != nil {
		var err error
		if exclusion, err = c.excludeOtherTakers(ctx, &t, &o); err != nil {
			return ctx, nil, err
		}
		obtain = c.takeOver
	}
	asking, inbox := notice.WithInbox(ctx)
	body, granted, err := obtain(asking, &t, o)
	if err != nil {
		if errors.Is(err, ErrLost) || errors.Is(err, ErrRefused) {
			exclusion.unlockIfAny()
		} else if exclusion != nil {
			go exclusion.unlockIfAny()
		}
		return ctx, nil, err
	}
	lease := newLease(c, t, o, body, granted)
	lease.exclusion = exclusion
	work := lease.start(ctx)
	inbox.Listen(lease.receive)
	return work, lease, nil
}

// wait asks for a lease until it is granted, or until there is a reason to give up.
func (c *Client) wait(ctx context.Context, t *target, o options) (leaseBody, term, error) {
	first, timing, attempts := now(), timingOf(o.ttl), newAttempts(o, len(c.gateways))
	var refusal error
	var outage *Error     // the last ErrUnavailable, until a gateway reports the lock as held
	mayBeGranted := false // a failed request may have been granted
	willWait := o.isSemaphore && (!o.isLimited || o.wait >= responseTimeout)
	if waitsForEver(ctx, o) && holdsAllSlots(ctx, t, o) {
		c.log().Warn("redlockd: the context belongs to all slots of this semaphore, so the call may wait for itself", "lock", t.keys)
	}
	for ctx.Err() == nil && refusal == nil {
		wait, isLast := beforeDeadline(ctx, attempts.wait(first.elapsed()))
		sentAt := now()
		var body leaseBody
		request := t.acquire(o, wait)
		request.willWait, willWait = willWait, false // After a failure, the time may be too short for a wait.
		request.waited = attempts.recordSend(wait)
		var sends atomic.Int32 // net/http repeats a request whose connection has broken.
		counting := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sends.Add(1) }})
		failure := c.send(counting, request, &body)
		if sends.Load() > 1 || failure != nil && failure.reach == sent {
			t.hasLostResponse = true
		}
		if failure == nil {
			granted := body.term(sentAt)
			if granted.left(timing.margin) > 0 {
				return body, granted, nil
			}
			failure = tooLate(body)
		}
		switch failure.Kind {
		case ErrLocked:
			mayBeGranted, outage = false, nil
		case ErrUnavailable:
			mayBeGranted = mayBeGranted || failure.reach != unsent && !(o.caller == taker && failure.lacksRoom())
		case ErrLost:
			// An earlier response was lost, and the lease has ended since.
			t.leaseID, t.hasLostResponse = newLeaseID(), false
		}
		attempts.isBusy = c.isReachedSince(first)
		pause, mayRetry := attempts.recordFailure(failure, wait, sentAt.elapsed(), first.elapsed())
		switch {
		case !mayRetry:
			refusal = failure.about(t.keys)
		case failure.Kind == ErrLocked && !o.isSemaphore && waitsForEver(ctx, o) && belongsToLease(ctx, failure.Holder.Token):
			refusal = waitsForItself(t.keys)
		case failure.Kind == ErrLocked && isLast && sentAt.elapsed() >= wait:
			if failure.Holder.Shared {
				// The gateway would hold back new readers for a retry that never comes.
				_, _ = c.release(ctx, *t, 0, abandonWait)
			}
			sleep(ctx, 2*maxDeadlineMargin) // Ends at the deadline.
		default:
			if failure.Kind == ErrUnavailable && ctx.Err() == nil {
				if outage == nil && !failure.isCrowded() && !failure.isCut(sentAt.elapsed(), wait) {
					c.log().Warn("redlockd: a lock is not granted yet, and the client tries again", "error", failure.about(t.keys))
				}
				outage = failure
			}
			sleep(ctx, pause)
		}
	}
	if mayBeGranted {
		maxWait := abandonWait
		if attempts.hasTimedOut && ctx.Err() == nil {
			maxWait = 0 // Release in the background, to spare the caller another timeout.
		}
		c.cleanUp(ctx, *t, maxWait)
	}
	if ctx.Err() != nil {
		refusal = interrupted(ctx, t.keys)
		if outage != nil {
			refusal = fmt.Errorf("%w; the last failure was: %s", refusal, outage.Detail)
		}
	}
	return leaseBody{}, term{}, refusal
}

// beforeDeadline shortens a wait that would outlast ctx, and reports whether it did. Otherwise a
// crowded lock would always go to the oldest waiter, which is about to hang up.
//
// With nodes 20 ms away, 50 callers a second, a deadline of 2 s and jobs of 50 ms, this gives 19 %
// more grants, and all jobs end before their deadline instead of a third.
func beforeDeadline(ctx context.Context, wait time.Duration) (time.Duration, bool) {
	deadline, hasDeadline := ctx.Deadline()
	left := time.Until(deadline)
	if !hasDeadline || left <= 0 || wait < left {
		return wait, false
	}
	shorter := left - min(left/10, maxDeadlineMargin)
	// Round up, because the request has whole milliseconds.
	return (shorter + time.Millisecond - 1).Truncate(time.Millisecond), true
}

func tooLate(body leaseBody) *Error {
	if body.FencingToken == 0 {
		return notAGateway(nil)
	}
	return &Error{Kind: ErrUnavailable, Detail: "the answer came when the lease was nearly over", reach: answered}
}

// sleep waits for the duration of pause. It returns false if ctx ends first.
func sleep(ctx context.Context, pause time.Duration) bool {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
