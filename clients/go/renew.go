package redlockd

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// firstLongPoll is how old a lease is before it listens for news. Most work is over by then.
const firstLongPoll = time.Second

// never is later than any renewal.
const never = 365 * 24 * time.Hour

// watch ends the work in time, also while a renewal has no answer, and after the machine has slept.
func (l *Lease) watch(ctx context.Context) {
	defer l.background.Done()
	for l.Err() == nil {
		_, left := l.current()
		sleep(ctx, min(left, time.Second))
	}
	if end := l.Err(); errors.Is(end, ErrLost) {
		l.warn("a lock was lost", end)
	}
}

// renew extends the lease until ctx ends. If possible, it listens meanwhile: the gateway keeps the request open, and answers as soon
// as the lock was taken by force or an operator asks for it.
func (l *Lease) renew(ctx context.Context) {
	defer l.background.Done()
	longPollWait, longPollAfter := l.timing.longPoll, firstLongPoll
	for {
		term, _ := l.current()
		if !sleepSince(ctx, term.sent, min(longPollAfter, term.renewAfter)) {
			return
		}
		wait := time.Duration(0)
		// It stops listening soon after the renewal is due, which leaves time for slow answers.
		spare := term.renewAfter + l.options.ttl/20 - term.sent.elapsed()
		if longPollWait > 0 && spare >= time.Millisecond && l.client.tryStartLongPoll() {
			wait = min(longPollWait, spare)
		} else if term.sent.elapsed() < term.renewAfter {
			longPollAfter = never
			continue
		}
		sentAt := now()
		result := l.extend(ctx, wait)
		if wait > 0 {
			l.client.endLongPoll()
		}
		switch result {
		case ended:
			return
		case longPollRefused:
			longPollWait = 0
		case longPollCut:
			// A proxy ends requests that are open for so long.
			if longPollWait = sentAt.elapsed() * 4 / 5; longPollWait < shortestLongPoll {
				longPollWait = 0
			}
		case extended:
			longPollAfter = never
			if wait > 0 {
				// A busy gateway responds to a long poll at once. Sleep for the rest of the wait, so that the request rate stays low.
				longPollAfter = wait - sentAt.elapsed()
			}
		}
	}
}

type extension int

const (
	extended extension = iota
	longPollRefused
	longPollCut
	ended // The lease is not renewed any more.
)

// extend renews the lease, with as many attempts as there is time for.
func (l *Lease) extend(ctx context.Context, wait time.Duration) extension {
	for isFirst := true; ; isFirst = false {
		result := l.renewWithHedges(ctx, wait)
		body, sentAt, failure := result.body, result.sentAt, result.failure
		switch {
		case ctx.Err() != nil:
			return ended
		case failure == nil:
			return l.recordExtension(body, sentAt)
		case failure.Kind == ErrLost:
			l.finish(failure.about(l.Keys))
			return ended
		case failure.Code == "invalid_request" && wait > 0:
			// Older gateways do not know this option.
			return longPollRefused
		case failure.isCut(sentAt.elapsed(), wait):
			return longPollCut
		}
		left := l.recordFailure(failure)
		if isFirst {
			l.warn("a lock could not be renewed, and the client tries again", failure)
		}
		// An extension is more urgent now than news.
		wait = 0
		if !sleep(ctx, max(l.timing.retry, min(failure.retryAfter, left/3))) {
			return ended
		}
	}
}

// recordExtension notes the answer to a renewal that was asked for at this time.
func (l *Lease) recordExtension(body leaseBody, sentAt instant) extension {
	l.guard.Lock()
	defer l.guard.Unlock()
	if request := body.ReleaseRequested; request != nil {
		// The gateway takes the lock when the term would end that the lease had at the time of the request.
		l.lossCause = fmt.Errorf("an operator asks for it: %s", request.Reason)
		close(l.requested)
		return ended
	}
	l.term, l.lossCause = body.term(sentAt), errPaused
	if limit := l.options.maxLifetime; limit > 0 && limit <= l.since.elapsed()-sentAt.elapsed()+l.options.ttl {
		l.lossCause = errors.New("its MaxLifetime is over")
		return ended
	}
	return extended
}

// current returns the present term, and how long the work may go on.
func (l *Lease) current() (term, time.Duration) {
	l.guard.Lock()
	defer l.guard.Unlock()
	return l.term, l.left()
}

// sleepSince waits until this long after start, and notices when the machine has slept. It returns false if ctx ends first.
func sleepSince(ctx context.Context, start instant, after time.Duration) bool {
	for left := after - start.elapsed(); left > 0; left = after - start.elapsed() {
		if !sleep(ctx, min(left, time.Second)) {
			return false
		}
	}
	return ctx.Err() == nil
}
