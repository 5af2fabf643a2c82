package redlockd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

var (
	errPaused      = errors.New("this process was paused for longer than the TTL allows")
	errMaxLifetime = errors.New("its MaxLifetime is over")
)

// Lease is the right to a lock, until [Lease.Unlock] or until it is lost. The client renews it in the background.
type Lease struct {
	// Key is the key of the lock, as normalised by the gateway. It is empty if there are several.
	Key string
	// Keys are the names of all locks of the lease.
	Keys []string
	// Token is the fencing token. A later holder has a greater one. Send it along with each write.
	Token int64
	// Slot is the number of the slot, with [Slots].
	Slot int

	client    *Client
	target    target  // without the lease id
	id        *string // a pointer, which package fmt does not follow
	options   options
	timing    timing
	since     instant
	requested chan struct{} // closed when an operator asks for the lock
	exclusion *Lease        // keeps other takers out, if the lease was taken over

	values     context.Context // the caller's context without its cancellation
	endWork    context.CancelCauseFunc
	endRenewal context.CancelFunc
	background sync.WaitGroup

	guard     sync.Mutex
	term      term
	lossCause error // the cause to report if the term runs out
	end       error // how it has ended
	hasRunOut bool  // it was lost by the clock of this process; never changes once end is set
	isFinal   bool  // an operator asks for the lock, or MaxLifetime limits the term

	unlock   sync.Once
	unlocked error
}

func newLease(c *Client, t target, o options, body leaseBody, granted term) *Lease {
	keys := body.Keys
	if body.Key != "" {
		keys = []string{body.Key}
	}
	id := t.leaseID
	t.leaseID = ""
	return &Lease{
		Key: body.Key, Keys: keys, Token: body.FencingToken, Slot: body.Slot,
		client: c, target: t, id: &id, options: o, timing: timingOf(o.ttl), since: granted.sent, requested: make(chan struct{}),
		term: granted, lossCause: errPaused,
	}
}

// targetWithID returns the target for requests about the lease.
func (l *Lease) targetWithID() target {
	t := l.target
	if l.id != nil {
		t.leaseID = *l.id
	}
	return t
}

// start begins to renew the lease, and returns the context of the work.
func (l *Lease) start(ctx context.Context) context.Context {
	work, endWork := context.WithCancelCause(ctx)
	l.values, l.endWork = context.WithoutCancel(ctx), endWork
	renewal, endRenewal := context.WithCancel(l.values)
	l.endRenewal = endRenewal
	l.background.Add(2)
	heldLeases.add(l.client, 1)
	go l.watch(renewal)
	go l.renew(renewal)
	return leaseContext{work, l}
}

// Err returns nil while the lease lasts, an error that matches [ErrLost] after it was lost, and
// [context.Canceled] after Unlock. After [Lease.HandOver], the error wraps context.Canceled. It reads
// the clock, so it is correct even if this process was frozen until now.
func (l *Lease) Err() error {
	l.guard.Lock()
	if l.end == nil && l.left() <= 0 {
		l.end, l.hasRunOut = lost(l.Keys, l.lossCause), true
	}
	end := l.end
	l.guard.Unlock()
	if end != nil && end != errHandedOver {
		l.endWork(end)
		l.endRenewal()
	}
	return end
}

// String names the locks and the fencing token. The lease id stays secret.
func (l *Lease) String() string {
	return fmt.Sprintf("%s (fencing token %d)", strings.Join(l.Keys, ", "), l.Token)
}

// ReleaseRequested returns a channel that is closed when an operator asks for the lock. Finish the
// work then, and release the lock. The lease is no longer renewed, and the context of the work ends
// before the lease expires.
func (l *Lease) ReleaseRequested() <-chan struct{} {
	return l.requested
}

// Unlock ends the context of the work and releases the lock. If the lease had ended before, the error matches [ErrLost]: the work
// may have gone on while another caller had the lock. Further calls return the same.
//
// Unlock cannot be cancelled. If no gateway answers within five seconds, it returns nil: the work was done in time. The client goes on
// trying, and the lock becomes free when its TTL ends at the latest.
func (l *Lease) Unlock() error {
	l.unlock.Do(func() { l.unlocked = l.release() })
	return l.unlocked
}

func (l *Lease) release() error {
	end := l.finish(context.Canceled)
	l.background.Wait()
	if end == errHandedOver {
		l.endWork(end)
		return nil
	}
	if l.hasRunOut && !l.isFinal && l.options.existingID != nil {
		return end // Another taker may have continued the lease.
	}
	if errors.Is(end, ErrLost) {
		// Some nodes may still have the lease.
		if _, failure := l.client.release(l.values, l.targetWithID(), l.Token, abandonWait); failure == nil {
			l.exclusion.unlockIfAny()
		}
		return end
	}
	ending, failure := l.client.release(l.values, l.targetWithID(), l.Token, releaseWait)
	if failure != nil {
		l.warn("a lock was not released, and may stay held until its TTL ends", failure)
	} else {
		// Otherwise it expires. The next taker must not continue a lease whose release is still under way.
		l.exclusion.unlockIfAny()
	}
	if !ending.isLost {
		return nil
	}
	loss := &Error{Kind: ErrLost, Detail: "the lease had ended before it was released", Ended: ending.how, Reason: ending.reason}
	l.warn("a lock was lost", loss)
	return loss.about(l.Keys)
}

// finish ends the lease, unless it has ended already. Returns how it ended.
func (l *Lease) finish(how error) error {
	if end := l.Err(); end != nil {
		return end
	}
	l.guard.Lock()
	if l.end == nil {
		l.end = how
	}
	l.guard.Unlock()
	return l.Err()
}

// left returns how long the work may go on. The caller holds the guard.
func (l *Lease) left() time.Duration {
	return l.term.lasts - l.timing.margin - l.term.sent.elapsed()
}

func (l *Lease) warn(text string, err error) {
	l.client.log().Warn("redlockd: "+text, "lock", l.Keys, "error", err)
}
