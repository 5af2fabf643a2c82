package redlockd

import (
	"context"
	"strconv"
)

// leaseContext is the context of the work under a lock. After a process was frozen, the work may
// resume before any timer fires, so Done and Err check the deadline of the lease themselves.
type leaseContext struct {
	context.Context
	lease *Lease
}

type leaseKey struct{}

func (c leaseContext) Done() <-chan struct{} {
	_ = c.lease.Err()
	return c.Context.Done()
}

func (c leaseContext) Err() error {
	_ = c.lease.Err()
	return c.Context.Err()
}

func (c leaseContext) Value(key any) any {
	if key == (leaseKey{}) {
		return c.lease
	}
	return c.Context.Value(key)
}

// FromContext returns the lease that ctx belongs to, or nil. If there are several, it is the innermost.
func FromContext(ctx context.Context) *Lease {
	lease, _ := ctx.Value(leaseKey{}).(*Lease)
	return lease
}

// Token returns the fencing token of the lease that ctx belongs to. Without a lease it is 0, which is smaller than every token.
// It does not check the lease: ctx.Err and [Lease.Err] do.
func Token(ctx context.Context) int64 {
	if lease := FromContext(ctx); lease != nil {
		return lease.Token
	}
	return 0
}

// belongsToTaker returns whether ctx belongs to a lease with this id that keeps other takers out.
func belongsToTaker(ctx context.Context, id string) bool {
	for lease := FromContext(ctx); lease != nil; lease = FromContext(lease.values) {
		if lease.exclusion != nil && *lease.id == id && lease.Err() == nil {
			return true
		}
	}
	return false
}

// belongsToLease returns whether ctx belongs to the lease with this fencing token, and that still lasts.
func belongsToLease(ctx context.Context, token int64) bool {
	for lease := FromContext(ctx); lease != nil; lease = FromContext(lease.values) {
		if lease.Token == token && lease.Err() == nil {
			return true
		}
	}
	return false
}

// waitsForEver returns whether neither an option nor a deadline ends a wait.
func waitsForEver(ctx context.Context, o options) bool {
	_, hasDeadline := ctx.Deadline()
	return !o.isLimited && !hasDeadline
}

// holdsAllSlots returns whether the leases that ctx belongs to fill the semaphore of this target.
func holdsAllSlots(ctx context.Context, t *target, o options) bool {
	held := 0
	for lease := FromContext(ctx); lease != nil; lease = FromContext(lease.values) {
		if lease.target.path == t.path && lease.Err() == nil {
			held++
		}
	}
	return o.isSemaphore && o.query.Get("limit") == strconv.Itoa(held)
}
