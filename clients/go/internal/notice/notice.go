// Package notice lets the gateway in memory tell a holder at once what an operator has done. A response would come too late for a test.
package notice

import (
	"context"
	"sync/atomic"
)

// Notice says that an operator has taken a lock, or else asks for it.
type Notice struct {
	IsForced bool
	Reason   string
}

// Inbox receives the notices for one lease. The requests that acquire the lease carry it in their context.
type Inbox struct {
	listener atomic.Pointer[func(Notice)]
}

type inboxKey struct{}

// WithInbox returns a context that carries a new inbox.
func WithInbox(ctx context.Context) (context.Context, *Inbox) {
	inbox := new(Inbox)
	return context.WithValue(ctx, inboxKey{}, inbox), inbox
}

// InboxOf returns the inbox of a context, or nil.
func InboxOf(ctx context.Context) *Inbox {
	inbox, _ := ctx.Value(inboxKey{}).(*Inbox)
	return inbox
}

// Listen sets the function that gets the notices from now on.
func (i *Inbox) Listen(listener func(Notice)) {
	i.listener.Store(&listener)
}

// Deliver calls the listener, if there is one.
func (i *Inbox) Deliver(notice Notice) {
	if listener := i.listener.Load(); listener != nil {
		(*listener)(notice)
	}
}
