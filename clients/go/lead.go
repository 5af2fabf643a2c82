package redlockd

import (
	"context"
	"slices"
)

// Lead runs work whenever this process is the leader, which is the holder of the lock. If the lock is lost, or if work returns because
// an operator asked for the lock, Lead waits for the next turn. While no gateway responds, it logs why and keeps trying. Before the
// first turn, it fails after a refusal, or if the API token cannot be read or a certificate is not trusted.
//
// When work returns while it still leads, Lead returns the same. That includes an [ErrLost], such as that of another lock inside work.
// When ctx ends while it waits, Lead returns the error of ctx. [Wait] and [Try] have no effect.
func (c *Client) Lead(ctx context.Context, key string, work func(context.Context) error, options ...Option) error {
	if c.options(options).existingID != nil {
		// A late release of the first turn would end a second one, which has the same lease id.
		return c.Do(ctx, key, work, options...)
	}
	c.hasLeader.Store(true)
	for role := candidate; ; {
		turn, lease, err := c.Lock(ctx, key, append(slices.Clip(options), asLeader(role))...)
		switch {
		case err == nil:
			role = formerLeader
			if err, isOver := lease.lead(turn, work); isOver {
				return err
			}
		case ctx.Err() != nil, role == candidate:
			return err
		default:
			// A rotated API token may reach the client before the gateway, so a retry may succeed.
			c.log().Warn("redlockd: a lock was refused, and the client tries again", "lock", key, "error", err)
			sleep(ctx, maxBackOff)
		}
	}
}

// caller says who asks for a lock, which decides when to give up if no gateway answers.
type caller int

const (
	singleCall   caller = iota // gives up soon
	taker                      // wants the lock that keeps other takers out: also gives up if there is no room for it
	candidate                  // Lead before its first turn: gives up only if its settings are wrong
	formerLeader               // never gives up
)

// asLeader waits without a limit.
func asLeader(role caller) Option {
	return func(o *options) { o.isLimited, o.caller = false, role }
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
	if err != nil && err != context.Canceled {
		l.warn("the work of a leader failed when its lock was lost", err)
	}
	return err, false
}
