package redlockd

import (
	"context"
	"time"
)

const (
	// releaseWait is how long a caller waits for the release of its lock.
	releaseWait = 5 * time.Second
	// abandonWait is how long a caller waits for the release of a lease that is lost, or was
	// probably never granted.
	abandonWait = time.Second
	// releaseTimeout is how long one gateway may take to release a lock.
	releaseTimeout = time.Second
)

// release ends a lease, and also a request for it that still waits. It cannot be cancelled, because others wait for the lock. If no
// gateway answers in time, it goes on in the background until the lease has expired.
func (c *Client) release(ctx context.Context, t target, token int64, maxWait time.Duration) (ending, *Error) {
	type result struct {
		ending  ending
		failure *Error
	}
	results := make(chan result, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(t.ttl, maxWait))
		defer cancel()
		ending, failure := c.releaseWithin(ctx, t, token)
		results <- result{ending, failure}
	}()
	timer := time.NewTimer(maxWait)
	defer timer.Stop()
	select {
	case result := <-results:
		return result.ending, result.failure
	case <-timer.C:
		return ending{}, &Error{Kind: ErrUnavailable, Detail: "no gateway has answered yet"}
	}
}

func (c *Client) releaseWithin(ctx context.Context, t target, token int64) (ending, *Error) {
	backOff := firstBackOff
	for isRepeated := false; ; isRepeated = true {
		var body releaseBody
		failure := c.send(ctx, t.release(token), &body)
		switch {
		case failure == nil:
			return body.ending(isRepeated), nil
		case failure.Kind == ErrLost:
			return releaseBody{Ended: failure.Ended, Reason: failure.Reason}.ending(isRepeated), nil
		case failure.Kind != ErrUnavailable || !sleep(ctx, backOff):
			return ending{}, failure
		}
		backOff = min(2*backOff, maxBackOff)
	}
}

// releaseBody is the response to a release.
type releaseBody struct {
	Released      bool
	Ended, Reason string
}

// ending says how a lease ended.
type ending struct {
	isLost      bool // before it was released
	how, reason string
}

// ending returns how the lease ended. If a retry finds nothing to release, that is no loss: the
// first request may have released the lease, or it has expired since. The exception is a forced
// release, which the gateway reports.
func (b releaseBody) ending(isRepeated bool) ending {
	isLost := !b.Released && b.Ended != "released" && (b.Ended == "forced" || !isRepeated)
	return ending{isLost, b.Ended, b.Reason}
}
