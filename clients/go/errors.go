package redlockd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// The kinds of [Error], for [errors.Is].
var (
	// ErrLocked means that another caller holds the lock.
	ErrLocked = errors.New("locked")
	// ErrLost means that the lock was held, and the lease has ended before the work did.
	ErrLost = errors.New("lock lost")
	// ErrUnavailable means that no gateway can answer at present.
	ErrUnavailable = errors.New("unavailable")
	// ErrRefused means that the gateway will not accept this request, for example because of the API token or an option.
	ErrRefused = errors.New("refused")
)

// Error says why a lock was not granted, or how it was lost.
//
// [errors.Is] and [errors.As] also find its cause, such as a refused connection, a missing token file or an untrusted certificate.
// For a lease that could not be renewed, that is the cause of the last failed renewal.
type Error struct {
	// Kind is ErrLocked, ErrLost, ErrUnavailable or ErrRefused.
	Kind error
	// Code is the code of the gateway, such as no_quorum. The page docs/reference/errors.md explains it. It is empty if no gateway
	// has answered.
	Code string
	// Detail says what happened.
	Detail string
	// Holder has the lock, if Kind is ErrLocked.
	Holder Holder
	// WriterWaits says that a reader was refused because a writer waits. Holder, another reader, is then not the cause.
	WriterWaits bool
	// Ended says how the lease ended, if Kind is ErrLost and the gateway knows it: released, expired or forced.
	Ended string
	// Reason is what the operator wrote who took the lock by force.
	Reason string

	cause      error
	key        string
	retryAfter time.Duration // how long the gateway asks to wait
	reach      reach

	allowsShortWaits bool // a retry may wait for only half the TTL
	setWaits         bool // the lock has room, but a waiting set has reserved it
	isMisconfigured  bool // the token, a certificate or the use of TLS is wrong, so waiting for a gateway does not help
}

// reach says whether a failed request reached a gateway.
type reach int

const (
	unsent   reach = iota // no gateway has it
	sent                  // a gateway may have carried it out
	answered              // a gateway has answered
)

func (e *Error) Error() string {
	text := "redlockd: "
	if e.key != "" {
		text += e.key + ": "
	}
	switch {
	case e.setWaits:
		return text + "reserved for a set of locks that waits"
	case e.WriterWaits && e.Holder.Owner != "":
		return text + "a writer waits for the lock, which " + e.Holder.Owner + " holds as a reader"
	case e.WriterWaits:
		return text + "a writer waits for the lock"
	case e.Kind == ErrLocked && e.Holder.Owner != "":
		return text + "locked by " + e.Holder.Owner
	case e.Kind == ErrLocked:
		return text + "locked by another caller"
	case e.Ended == "forced":
		return text + "lock lost: taken by force: " + e.Reason
	}
	detail := e.Detail
	if e.Kind == ErrLost {
		// The rest is advice for programs that use the API without this client.
		detail, _, _ = strings.Cut(detail, ". ")
	}
	return text + e.Kind.Error() + ": " + detail
}

// Unwrap returns the kind of the error.
func (e *Error) Unwrap() error { return e.Kind }

// Is reports whether the cause of the error matches target. An error has only one kind, so a lock that was lost in an outage does not
// match [ErrUnavailable]. The errors of package context are reserved for the caller's context, so the timeout of one request does not
// match them.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrLocked, ErrLost, ErrUnavailable, ErrRefused, context.Canceled, context.DeadlineExceeded:
		return target == e.Kind
	}
	return errors.Is(e.cause, target)
}

// As finds target in the cause of the error.
func (e *Error) As(target any) bool { return errors.As(e.cause, target) }

// about returns the error with the name of the lock.
func (e *Error) about(keys []string) *Error {
	named := *e
	named.key = strings.Join(keys, ", ")
	return &named
}

// lost returns an ErrLost for these keys, with the given cause.
func lost(keys []string, why error) *Error {
	var known *Error
	if errors.As(why, &known) && known.Kind == ErrLost {
		return known.about(keys)
	}
	return (&Error{Kind: ErrLost, Detail: why.Error()}).about(keys)
}

// waitsForItself returns the error of a call that its own context keeps out.
func waitsForItself(keys []string) *Error {
	const detail = "the context belongs to a lease of this lock, so it would wait for itself; if the holder does not wait for this call, add Wait"
	return (&Error{Kind: ErrRefused, Detail: detail}).about(keys)
}

// interrupted returns the error of a context that ended while it waited for a lock.
func interrupted(ctx context.Context, keys []string) error {
	name := strings.Join(keys, ", ")
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(cause, err) {
		return fmt.Errorf("redlockd: %s: waiting for the lock: %w", name, cause)
	}
	return fmt.Errorf("redlockd: %s: waiting for the lock: %w: %w", name, err, cause)
}

// joinLoss returns the error of some work, and that of unlock. If the work has only returned the error of its context, the loss of
// the lock is the reason.
func joinLoss(err error, unlock func() error) error {
	loss := unlock()
	switch {
	case loss == nil:
		return err
	case err == nil, err == context.Canceled, err == loss:
		return loss
	}
	return fmt.Errorf("%w (%w)", uncancelled{err}, loss)
}

// uncancelled is an error that does not match context.Canceled, because callers take that for their own shutdown, and ignore it.
type uncancelled struct{ error }

func (e uncancelled) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.error, target)
}

func (e uncancelled) As(target any) bool { return errors.As(e.error, target) }
