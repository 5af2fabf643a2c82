package redlockd

import (
	"context"
	"time"
)

// maxCleanups is how many cleanups of a client are retried at the same time. In an outage every call leaves one, so their retries
// would multiply the load. Four leave the connections to new calls, although a backlog then drains slowly on a busy gateway.
const maxCleanups = 4

// cleanUp releases a lease that was probably never granted, and waits for that for up to maxWait. The first request is sent at once,
// unless handshakes are limited and slow. Retries wait for their turn in the background, until the lease would have expired.
func (c *Client) cleanUp(ctx context.Context, t target, maxWait time.Duration) {
	ctx, done := context.WithTimeout(context.WithoutCancel(ctx), max(t.ttl, maxWait))
	release := t.release(0)
	release.isCleanup = true
	isDecided := func() bool {
		failure := c.send(ctx, release, new(releaseBody))
		return failure == nil || failure.Kind != ErrUnavailable
	}
	go func() {
		defer done()
		if isDecided() || !sleep(ctx, withJitter(firstBackOff)) {
			return
		}
		select {
		case c.cleanups <- struct{}{}:
			defer func() { <-c.cleanups }()
		case <-ctx.Done():
			return
		}
		// The back-off stays short, because other cleanups wait for this one.
		for backOff := 2 * firstBackOff; !isDecided() && sleep(ctx, withJitter(backOff)); {
			backOff = min(2*backOff, releaseTimeout)
		}
	}()
	sleep(ctx, maxWait)
}
