package redlockd

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

const leaseIDAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

// errHandedOver is the end of a lease that was given away. Like a release, it matches context.Canceled.
var errHandedOver = fmt.Errorf("the lease was handed over: %w", context.Canceled)

// HandOver gives the lease away, and returns its secret id for [TakeOver].
//
// It extends the lease by its TTL, which must last until the takeover, and then stops the renewals. From then on [Lease.Err] matches
// [context.Canceled], and Unlock returns nil without a release. The context of the work lasts until Unlock, so that the work can still
// send the id, but it no longer stands for the lock.
//
// After an error, nothing is given away. [ErrLost] means that the lease is no longer held, or is about to end, as when an operator
// asks for the lock. After other errors, including that of ctx, it is still held and renewed.
func (l *Lease) HandOver(ctx context.Context) (string, error) {
	if end := l.Err(); end != nil {
		return "", l.notHeld(end)
	}
	body, failure := l.client.extendOnce(ctx, l.targetWithID())
	for range l.client.gateways {
		if failure != nil && failure.Kind == ErrUnavailable && ctx.Err() == nil {
			body, failure = l.client.extendOnce(ctx, l.targetWithID())
		}
	}
	if failure == nil {
		failure = body.imminentLoss(l.timing)
	} else if failure.Kind == ErrLost {
		l.finish(failure.about(l.Keys))
	}
	if failure == nil && ctx.Err() == nil {
		l.exclusion.unlockIfAny() // First, because the next taker may start as soon as this returns.
	}
	switch end := l.Err(); {
	case end != nil:
		return "", l.notHeld(end)
	case ctx.Err() != nil:
		return "", fmt.Errorf("redlockd: %s: handing over: %w", strings.Join(l.Keys, ", "), ctx.Err())
	case failure != nil:
		return "", failure.about(l.Keys)
	}
	if err := l.giveAway(); err != nil {
		return "", err
	}
	return *l.id, nil
}

// giveAway ends the lease as handed over, unless another goroutine has ended it, or a renewal has reported an operator's request.
func (l *Lease) giveAway() error {
	l.guard.Lock()
	defer l.guard.Unlock()
	if l.end != nil {
		return l.notHeld(l.end)
	}
	if l.isRequested() {
		return lost(l.Keys, l.lossCause)
	}
	l.end = errHandedOver
	l.endRenewal()
	return nil
}

// notHeld returns the end of a lease as an ErrLost.
func (l *Lease) notHeld(end error) error {
	switch end {
	case errHandedOver:
		end = errors.New("it was handed over")
	case context.Canceled:
		end = errors.New("it was released")
	}
	return lost(l.Keys, end)
}

// excludeOtherTakers puts the id of an existing lease into t, and waits for the lock that keeps other takers of that lease out. It
// takes that time from the wait in o. After a crash, the lock expires before the lease. If it is refused, as without the permission
// acquire or without room for another lock, the result is nil.
//
// All clients derive the same key. The hash only has to hide the lease id.
func (c *Client) excludeOtherTakers(ctx context.Context, t *target, o *options) (*Lease, error) {
	t.leaseID = strings.TrimSpace(*o.existingID)
	if len(t.leaseID) < 16 || len(t.leaseID) > 64 || strings.Trim(t.leaseID, leaseIDAlphabet) != "" {
		const rule = "a lease id has 16 to 64 characters from A-Z, a-z, 0-9, - and _"
		return nil, (&Error{Kind: ErrRefused, Detail: rule}).about(t.keys)
	}
	if waitsForEver(ctx, *o) && belongsToTaker(ctx, t.leaseID) {
		return nil, waitsForItself(t.keys)
	}
	if len(t.keys) == 0 {
		return nil, nil // The gateway refuses the takeover.
	}
	digest := sha1.Sum([]byte(t.leaseID))
	key := fmt.Sprintf("%s/taken-over/%x", slices.Min(t.keys), digest[:8])
	began := now()
	_, exclusion, err := c.Lock(ctx, key, func(own *options) {
		own.ttl = min(max(o.ttl/3, time.Second), 10*time.Second)
		own.wait, own.isLimited, own.caller = o.wait, o.isLimited, taker
	})
	o.wait -= began.elapsed()
	var failure *Error
	if errors.As(err, &failure) && (failure.Kind == ErrRefused || failure.lacksRoom()) {
		return nil, nil
	}
	return exclusion, err
}

// unlockIfAny releases the lock that keeps other takers out. Its loss ends no work.
func (l *Lease) unlockIfAny() {
	if l != nil {
		_ = l.Unlock()
	}
}

// takeOver extends an existing lease, with the retries of an acquire. It never releases the lease.
func (c *Client) takeOver(ctx context.Context, t *target, o options) (leaseBody, term, error) {
	first, attempts := now(), newAttempts(o, len(c.gateways))
	for isFirst := true; ctx.Err() == nil; isFirst = false {
		sentAt := now()
		body, failure := c.confirm(ctx, *t, o, sentAt)
		if ctx.Err() != nil {
			break
		}
		if failure == nil {
			return body, body.extendedTerm(sentAt, o), nil
		}
		attempts.isBusy = c.isReachedSince(first)
		pause, mayRetry := attempts.recordFailure(failure, 0, sentAt.elapsed(), first.elapsed())
		if failure.Kind != ErrUnavailable || !mayRetry {
			return leaseBody{}, term{}, failure.about(t.keys)
		}
		if isFirst {
			c.log().Warn("redlockd: a lock is not taken over yet, and the client tries again", "error", failure.about(t.keys))
		}
		sleep(ctx, pause)
	}
	return leaseBody{}, term{}, interrupted(ctx, t.keys)
}

// confirm makes one attempt to take over a lease.
func (c *Client) confirm(ctx context.Context, t target, o options, sentAt instant) (leaseBody, *Error) {
	timing := timingOf(o.ttl)
	body, failure := c.extendOnce(ctx, t)
	if failure != nil {
		return body, failure
	}
	if loss := body.imminentLoss(timing); loss != nil {
		return body, loss
	}
	if o.isSemaphore {
		if body.Slot, failure = c.readSlot(ctx, t, body.FencingToken); failure != nil {
			return body, failure
		}
	}
	if body.term(sentAt).left(timing.margin) <= 0 {
		return body, tooLate(body)
	}
	return body, nil
}

func (c *Client) extendOnce(ctx context.Context, t target) (leaseBody, *Error) {
	var body leaseBody
	failure := c.send(ctx, t.extend(0, responseTimeout), &body)
	if failure == nil && body.FencingToken == 0 {
		failure = notAGateway(nil)
	}
	return body, failure
}

// readSlot reads the number of a lease's slot, which the response to an extend does not have.
func (c *Client) readSlot(ctx context.Context, t target, token int64) (int, *Error) {
	var semaphore struct{ Holders []Holder }
	if failure := c.send(ctx, request{method: http.MethodGet, path: t.path, timeout: responseTimeout}, &semaphore); failure != nil {
		return 0, failure
	}
	for _, holder := range semaphore.Holders {
		if holder.Token == token {
			return holder.Slot, nil
		}
	}
	return 0, &Error{Kind: ErrLost, Detail: "the semaphore does not show the lease"}
}

// imminentLoss returns why no new work may start under a lease that was just extended, or nil.
func (b leaseBody) imminentLoss(timing timing) *Error {
	switch {
	case b.ReleaseRequested != nil:
		return &Error{Kind: ErrLost, Detail: "an operator asks for it: " + b.ReleaseRequested.Reason}
	case ms(b.StopAfterMs) <= timing.margin:
		return &Error{Kind: ErrLost, Detail: errMaxLifetime.Error()}
	}
	return nil
}
