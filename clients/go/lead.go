package redlockd

import (
	"context"
	"errors"
	"slices"
)

// Lead runs work whenever this process is the leader, which is the holder of the lock. If the lock is lost, or if work returns because
// an operator asked for the lock, Lead waits for the next turn. It outlasts failures of gateways.
//
// When work returns while it still leads, Lead returns the same. That includes an [ErrLost], such as that of another lock inside work.
// When ctx ends while it waits, Lead returns the error of ctx. [Wait] and [Try] have no effect.
func (c *Client) Lead(ctx context.Context, key string, work func(context.Context) error, options ...Option) error {
	if c.options(options).existingID != nil {
		// A late release of the first turn would end a second one, which has the same lease id.
		return c.Do(ctx, key, work, options...)
	}
	options = append(slices.Clip(options), persist)
	for hasLed := false; ; {
		turn, lease, err := c.Lock(ctx, key, options...)
		switch {
		case err == nil:
			hasLed = true
			if err, isOver := lease.lead(turn, work); isOver {
				return err
			}
		case ctx.Err() != nil, !hasLed:
			return err
		default:
			// A rotated API token may reach the client before the gateway, so a retry may succeed.
			c.log().Warn("redlockd: a lock was refused, and the client tries again", "lock", key, "error", err)
			sleep(ctx, maxBackOff)
		}
	}
}

// persist keeps asking for the lock, also if no gateway has ever answered.
func persist(o *options) {
	o.isLimited, o.persists = false, true
}

// lead runs work and releases the lock. isOver is false if the lock was lost or an operator asked
// for it, in which case Lead acquires it again.
func (l *Lease) lead(ctx context.Context, work func(context.Context) error) (err error, isOver bool) {
	defer l.Unlock() // if work panics
	err = work(ctx)
	isRequested := l.isRequested()
	if l.Unlock() == nil && !isRequested {
		return err, true
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		l.warn("the work of a leader failed when its lock was lost", err)
	}
	return err, false
}
