//go:build go1.25

package redlockd_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
	"github.com/redlockd/redlockd/clients/go/redlockdtest"
)

// These tests run in a bubble where time passes in an instant.

func inBubble(t *testing.T, test func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		gateway := redlockdtest.NewGateway()
		test(t, gateway, quiet(gateway.Client()))
	})
}

// quiet keeps expected warnings out of the output.
func quiet(locks *redlockd.Client) *redlockd.Client {
	locks.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	return locks
}

func lock(t *testing.T, locks *redlockd.Client, key string, options ...redlockd.Option) (context.Context, *redlockd.Lease) {
	t.Helper()
	ctx, lease, err := locks.Lock(t.Context(), key, options...)
	if err != nil {
		t.Fatal(err)
	}
	return ctx, lease
}

func isLocked(t *testing.T, locks *redlockd.Client, key string) bool {
	t.Helper()
	_, lease, err := locks.Lock(t.Context(), key, redlockd.Try())
	if err != nil {
		if !errors.Is(err, redlockd.ErrLocked) {
			t.Fatal(err)
		}
		return true
	}
	if err := lease.Unlock(); err != nil {
		t.Fatal(err)
	}
	return false
}

func TestALockIsRenewedForAsLongAsTheWorkTakes(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, lease := lock(t, locks, "a")
		for range 100 {
			time.Sleep(time.Minute)
			if ctx.Err() != nil || !isLocked(t, locks, "a") {
				t.Fatal("the lock is lost: ", context.Cause(ctx))
			}
		}
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
		if ctx.Err() == nil || isLocked(t, locks, "a") {
			t.Fatal("the lock is still held")
		}
	})
}

func TestTheWorkEndsBeforeAnotherCallerGetsTheLock(t *testing.T) {
	for _, ttl := range []time.Duration{100 * time.Millisecond, 3 * time.Second, 30 * time.Second, 5 * time.Minute} {
		t.Run(ttl.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
				ctx, lease := lock(t, locks, "a", redlockd.TTL(ttl))
				time.Sleep(10 * ttl)
				gateway.Stop()
				<-ctx.Done()
				if !errors.Is(context.Cause(ctx), redlockd.ErrLost) {
					t.Fatal(context.Cause(ctx))
				}
				ended := time.Now()
				gateway.Start()
				_, next := lock(t, locks, "a")
				margin := min(ttl/6, 5*time.Second)
				if after := time.Since(ended); after < margin*9/10 {
					t.Fatalf("the next caller got the lock after %v, and the margin is %v", after, margin)
				}
				if err := lease.Unlock(); !errors.Is(err, redlockd.ErrLost) {
					t.Fatal(err)
				}
				if err := next.Unlock(); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

func TestAShortFailureIsNoLoss(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, lease := lock(t, locks, "a")
		for range 10 {
			gateway.Stop()
			time.Sleep(12 * time.Second)
			gateway.Start()
			time.Sleep(12 * time.Second)
		}
		if ctx.Err() != nil {
			t.Fatal(context.Cause(ctx))
		}
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestALockThatIsTakenByForceEndsTheWorkAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, lease := lock(t, locks, "a")
		time.Sleep(time.Minute)
		taken := time.Now()
		gateway.Take("a", "it hangs")
		<-ctx.Done()
		if time.Since(taken) > 0 {
			t.Fatal("noticed only after ", time.Since(taken))
		}
		var loss *redlockd.Error
		if !errors.As(lease.Unlock(), &loss) || loss.Ended != "forced" || loss.Reason != "it hangs" {
			t.Fatalf("%+v", loss)
		}
	})
}

func TestALockThatIsTakenJustBeforeTheReleaseIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		_, lease := lock(t, locks, "a")
		gateway.Take("a", "it hangs")
		for range 2 {
			if err := lease.Unlock(); !errors.Is(err, redlockd.ErrLost) {
				t.Fatal(err)
			}
		}
	})
}

func TestAnOperatorAsksForTheLock(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, lease := lock(t, locks, "a")
		time.Sleep(time.Minute)
		asked := time.Now()
		gateway.Ask("a", "upgrade")
		<-lease.ReleaseRequested()
		if time.Since(asked) > 0 || ctx.Err() != nil {
			t.Fatal(time.Since(asked), context.Cause(ctx))
		}
		// There is time to finish, and not more than the lease had when the operator asked.
		<-ctx.Done()
		if left := time.Since(asked); left < 15*time.Second || 25*time.Second < left {
			t.Fatal(left)
		}
		if err := lease.Unlock(); !errors.Is(err, redlockd.ErrLost) {
			t.Fatal(err)
		}
	})
}

func TestWaitersGetTheLockInTheirOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, first := lock(t, locks, "a")
		order := make(chan int, 5)
		for i := range 5 {
			go func() {
				_ = locks.Do(t.Context(), "a", func(context.Context) error {
					order <- i
					time.Sleep(time.Minute)
					return nil
				})
			}()
			synctest.Wait()
		}
		// A waiter can be passed between two of its long polls, so no release falls on a full second.
		time.Sleep(time.Hour + 500*time.Millisecond)
		if err := first.Unlock(); err != nil {
			t.Fatal(err)
		}
		for i := range 5 {
			if next := <-order; next != i {
				t.Fatalf("%d came instead of %d", next, i)
			}
		}
		time.Sleep(time.Hour)
	})
}

func TestAWaitIsLimited(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, lease := lock(t, locks, "a", redlockd.Owner("ada"), redlockd.Metadata(map[string]string{"job": "42"}))
		defer lease.Unlock()
		for _, limit := range []time.Duration{0, time.Second, 3 * time.Minute} {
			start := time.Now()
			ctx, none, err := locks.Lock(t.Context(), "a", redlockd.Wait(limit))
			if ctx != t.Context() || none != nil {
				t.Fatal("there is a lease, or another context")
			}
			var held *redlockd.Error
			if !errors.Is(err, redlockd.ErrLocked) || !errors.As(err, &held) || held.Holder.Owner != "ada" || held.Holder.Metadata["job"] != "42" {
				t.Fatal(err)
			}
			if time.Since(start) != limit {
				t.Fatalf("waited %v instead of %v", time.Since(start), limit)
			}
		}
	})
}

func TestACancelledWaitLeavesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		_, lease := lock(t, locks, "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		unchanged, _, err := locks.Lock(ctx, "a")
		if !errors.Is(err, context.DeadlineExceeded) || unchanged != ctx {
			t.Fatal(err)
		}
		status, err := locks.Get(t.Context(), "a")
		if err != nil || len(status.Waiters) != 0 {
			t.Fatal(status, err)
		}
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
		if isLocked(t, locks, "a") {
			t.Fatal("the lock is still held")
		}
	})
}

func TestACallerLeavesTheQueueShortlyBeforeItsDeadline(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		deadline, limit, freeAt, endsAt time.Duration
		err                             error
	}{
		{time.Second, time.Hour, 899 * ms, 899 * ms, nil},
		{time.Second, time.Hour, 901 * ms, time.Second, context.DeadlineExceeded},
		{time.Second, 950 * ms, 949 * ms, 949 * ms, nil},
		{time.Second, 950 * ms, time.Hour, 950 * ms, redlockd.ErrLocked},
		{time.Minute, time.Hour, 59749 * ms, 59749 * ms, nil},
		{time.Minute, time.Hour, 59751 * ms, time.Minute, context.DeadlineExceeded},
	} {
		inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
			_, holder := lock(t, locks, "a")
			released := make(chan error)
			time.AfterFunc(test.freeAt, func() { released <- holder.Unlock() })
			ctx, cancel := context.WithTimeout(t.Context(), test.deadline)
			defer cancel()
			start := time.Now()
			err := locks.Do(ctx, "a", func(context.Context) error { return nil }, redlockd.Wait(test.limit))
			if !errors.Is(err, test.err) || time.Since(start) != test.endsAt {
				t.Errorf("%v: %v after %v", test, err, time.Since(start))
			}
			if err := <-released; err != nil {
				t.Error(err)
			}
		})
	}
}

// deaf loses the responses to requests for a lock.
type deaf struct{ gateway http.RoundTripper }

func (d deaf) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := d.gateway.RoundTrip(r)
	if r.Method == http.MethodPost {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return response, err
}

func TestALockThatWasGrantedWithoutAnAnswerIsReleased(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		locks.HTTPClient = &http.Client{Transport: deaf{gateway}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _, err := locks.Lock(ctx, "a"); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		if isLocked(t, quiet(gateway.Client()), "a") {
			t.Fatal("the lock is still held")
		}
	})
}

func TestTheLeaseOutlivesTheContextOfTheCaller(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		parent, cancel := context.WithCancel(t.Context())
		ctx, lease, err := locks.Lock(parent, "a")
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if !errors.Is(ctx.Err(), context.Canceled) || lease.Err() != nil {
			t.Fatal(ctx.Err(), lease.Err())
		}
		// The work cleans up.
		time.Sleep(time.Hour)
		if !isLocked(t, locks, "a") {
			t.Fatal("the lock was given up before its release")
		}
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
		if !errors.Is(lease.Err(), context.Canceled) {
			t.Fatal(lease.Err())
		}
	})
}

func TestMaxLifetimeEndsWorkThatHangs(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		start := time.Now()
		ctx, lease := lock(t, locks, "a", redlockd.MaxLifetime(time.Hour))
		<-ctx.Done()
		if after := time.Since(start); after < 59*time.Minute || time.Hour < after {
			t.Fatal(after)
		}
		if err := lease.Unlock(); !errors.Is(err, redlockd.ErrLost) {
			t.Fatal(err)
		}
	})
}

func TestReadersShareALock(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, first := lock(t, locks, "a", redlockd.Shared())
		_, second := lock(t, locks, "a", redlockd.Shared())
		status, err := locks.Get(t.Context(), "a")
		if err != nil || len(status.Holders) != 2 || !status.Holders[0].Shared {
			t.Fatal(status, err)
		}
		if !isLocked(t, locks, "a") {
			t.Fatal("a writer got the lock beside readers")
		}
		if err := errors.Join(first.Unlock(), second.Unlock()); err != nil {
			t.Fatal(err)
		}
	})
}

func TestASemaphoreHasSlots(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, first := lock(t, locks, "a", redlockd.Slots(2))
		_, second := lock(t, locks, "a", redlockd.Slots(2))
		if first.Slot+second.Slot != 3 {
			t.Fatal(first.Slot, second.Slot)
		}
		if _, _, err := locks.Lock(t.Context(), "a", redlockd.Slots(2), redlockd.Try()); !errors.Is(err, redlockd.ErrLocked) {
			t.Fatal(err)
		}
		if _, _, err := locks.Lock(t.Context(), "a", redlockd.Slots(3)); !errors.Is(err, redlockd.ErrRefused) {
			t.Fatal(err)
		}
		status, err := locks.GetSemaphore(t.Context(), "a")
		if err != nil || status.Limit != 2 || len(status.Holders) != 2 {
			t.Fatal(status, err)
		}
		if err := errors.Join(first.Unlock(), second.Unlock()); err != nil {
			t.Fatal(err)
		}
	})
}

func TestSeveralLocksAreHeldTogether(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, lease, err := locks.LockAll(t.Context(), []string{"b", "a"})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if ctx.Err() != nil || !slices.Equal(lease.Keys, []string{"a", "b"}) {
			t.Fatal(context.Cause(ctx), lease.Keys)
		}
		if !isLocked(t, locks, "a") || !isLocked(t, locks, "b") {
			t.Fatal("a lock is free")
		}
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestHeldLocksAreListed(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		for _, key := range []string{"a/1", "a/2", "b"} {
			_, lease := lock(t, locks, key)
			defer lease.Unlock()
		}
		var keys []string
		for status, err := range locks.List(t.Context(), "a/") {
			if err != nil {
				t.Fatal(err)
			}
			keys = append(keys, status.Key)
		}
		if !slices.Equal(keys, []string{"a/1", "a/2"}) {
			t.Fatal(keys)
		}
	})
}

func TestDoReportsALossBesideTheErrorOfTheWork(t *testing.T) {
	errWork := errors.New("the work failed")
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		for _, test := range []struct {
			fails  error
			isLost bool
		}{{nil, false}, {errWork, false}, {nil, true}, {errWork, true}, {context.Canceled, true}} {
			err := locks.Do(t.Context(), "a", func(ctx context.Context) error {
				if redlockd.Token(ctx) == 0 {
					t.Error("there is no fencing token")
				}
				if test.isLost {
					gateway.Take("a", "it hangs")
				}
				return test.fails
			})
			if errors.Is(err, redlockd.ErrLost) != test.isLost || errors.Is(err, errWork) != (test.fails == errWork) || errors.Is(err, context.Canceled) {
				t.Errorf("%+v: %v", test, err)
			}
		}
	})
}

func TestALockIsReleasedIfTheWorkPanics(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		func() {
			defer func() { _ = recover() }()
			_ = locks.Do(t.Context(), "a", func(context.Context) error { panic("a bug") })
		}()
		if isLocked(t, locks, "a") {
			t.Fatal("the lock is still held")
		}
	})
}

func TestALeaderLeadsAgainAndAgain(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		gateway.Stop() // It may start later than its clients.
		time.AfterFunc(time.Minute, gateway.Start)
		errStop := errors.New("enough")
		turns, token := 0, int64(0)
		err := locks.Lead(t.Context(), "leader", func(ctx context.Context) error {
			if turns++; redlockd.Token(ctx) <= token {
				t.Error("the fencing token does not grow")
			}
			token = redlockd.Token(ctx)
			time.Sleep(time.Minute)
			switch turns {
			case 1:
				gateway.Take("leader", "it hangs")
				<-ctx.Done()
				return ctx.Err()
			case 2:
				gateway.Ask("leader", "upgrade")
				<-redlockd.FromContext(ctx).ReleaseRequested()
				return nil
			case 3:
				gateway.Stop()
				time.AfterFunc(time.Hour, gateway.Start)
				<-ctx.Done()
				return ctx.Err()
			}
			return errStop
		})
		if err != errStop || turns != 4 {
			t.Fatal(turns, err)
		}
	})
}

// slowTries delays each acquire without a wait by 7 ms, and notes the Prefer header of every acquire.
type slowTries struct {
	gateway     *redlockdtest.Gateway
	preferences []string
}

func (s *slowTries) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPost {
		s.preferences = append(s.preferences, r.Header.Get("Prefer"))
		if wait, _ := time.ParseDuration(r.URL.Query().Get("wait")); wait == 0 {
			time.Sleep(7 * time.Millisecond)
		}
	}
	return s.gateway.RoundTrip(r)
}

func TestEachTurnOfALeaderCountsItsWaitFromItsOwnStart(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, rival *redlockd.Client) {
		holdForASecond := func() {
			_, lease := lock(t, rival, "leader")
			time.AfterFunc(time.Second, func() { _ = lease.Unlock() })
		}
		transport := &slowTries{gateway: gateway}
		locks := quiet(gateway.Client())
		locks.HTTPClient = &http.Client{Transport: transport}
		holdForASecond()
		turns := 0
		err := locks.Lead(t.Context(), "leader", func(ctx context.Context) error {
			if turns++; turns == 1 {
				time.Sleep(time.Minute)
				gateway.Take("leader", "it hangs")
				holdForASecond()
				<-ctx.Done()
			}
			return nil
		})
		if err != nil || !slices.Equal(transport.preferences, []string{"", "waited=0.007", "", "waited=0.007"}) {
			t.Fatalf("%v, %q", err, transport.preferences)
		}
	})
}

func TestALeaderStopsWithItsContext(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		wait := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		results := make(chan error)
		for range 2 {
			go func() { results <- locks.Lead(ctx, "leader", wait) }()
		}
		for range 2 {
			if err := <-results; !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
		}
		if isLocked(t, locks, "leader") {
			t.Fatal("the lock is still held")
		}
	})
}

func TestNestedLocksEndTogether(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		outer, first := lock(t, locks, "a")
		defer first.Unlock()
		inner, second, err := locks.Lock(outer, "b")
		if err != nil {
			t.Fatal(err)
		}
		defer second.Unlock()
		if redlockd.Token(inner) != second.Token || redlockd.Token(outer) != first.Token {
			t.Fatal("a token belongs to the other lease")
		}
		time.Sleep(time.Minute)
		gateway.Take("a", "it hangs")
		<-inner.Done()
		if !errors.Is(context.Cause(inner), redlockd.ErrLost) || second.Err() != nil {
			t.Fatal(context.Cause(inner), second.Err())
		}
	})
}

func TestALockDoesNotWaitForItself(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		outer, first := lock(t, locks, "a")
		defer first.Unlock()
		inner, second, err := locks.Lock(outer, "b")
		if err != nil {
			t.Fatal(err)
		}
		defer second.Unlock()
		if _, _, err := locks.Lock(inner, "a"); !errors.Is(err, redlockd.ErrRefused) {
			t.Error(err)
		}
		if _, _, err := locks.Lock(inner, "a", redlockd.Try()); !errors.Is(err, redlockd.ErrLocked) {
			t.Error(err)
		}
	})
}

// proxy ends requests that are open for longer than its limit.
type proxy struct {
	gateway http.RoundTripper
	limit   time.Duration
	cuts    atomic.Int32
}

func (p *proxy) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(r.Context(), p.limit)
	defer cancel()
	response, err := p.gateway.RoundTrip(r.WithContext(ctx))
	if err != nil && r.Context().Err() == nil {
		p.cuts.Add(1)
		return &http.Response{StatusCode: http.StatusGatewayTimeout, Status: "504 Gateway Timeout", Body: http.NoBody}, nil
	}
	return response, err
}

func TestRequestsAreShorterThanAProxyAllows(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		proxy := &proxy{gateway: gateway, limit: 3 * time.Second}
		locks.HTTPClient = &http.Client{Transport: proxy}
		ctx, lease := lock(t, locks, "a")
		_, other := lock(t, quiet(gateway.Client()), "b")
		waited := make(chan error)
		go func() { waited <- locks.Do(ctx, "b", func(context.Context) error { return nil }) }()
		time.Sleep(5 * time.Minute)
		if ctx.Err() != nil || proxy.cuts.Load() > 2 {
			t.Fatalf("%v, and %d requests were cut", context.Cause(ctx), proxy.cuts.Load())
		}
		taken := time.Now()
		gateway.Take("a", "it hangs")
		<-ctx.Done()
		if time.Since(taken) > 0 {
			t.Error("noticed only after ", time.Since(taken))
		}
		if err := <-waited; !errors.Is(err, redlockd.ErrLost) {
			t.Error(err)
		}
		if err := other.Unlock(); err != nil {
			t.Error(err)
		}
		_ = lease.Unlock()
	})
}

func TestALossWrapsTheCauseOfTheFailedRenewal(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		locks.HTTPClient = &http.Client{Transport: transport(func(r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodPut {
				return nil, syscall.ECONNRESET
			}
			return gateway.RoundTrip(r)
		})}
		held, lease := lock(t, locks, "a")
		<-held.Done()
		for _, err := range []error{context.Cause(held), lease.Err(), lease.Unlock()} {
			var loss *redlockd.Error
			if !errors.As(err, &loss) || loss.Kind != redlockd.ErrLost || !errors.Is(err, syscall.ECONNRESET) || errors.Is(err, redlockd.ErrUnavailable) {
				t.Error(err)
			}
		}
	})
}

func TestTheTimeoutOfARequestIsNotTheDeadlineOfTheCaller(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		locks.HTTPClient = &http.Client{Transport: deaf{gateway}}
		_, _, err := locks.Lock(t.Context(), "a", redlockd.Try())
		if !errors.Is(err, redlockd.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
	})
}

func TestALongLeaseIsRenewedEveryFiftySeconds(t *testing.T) {
	const hour = `{"key": "a", "fencing_token": 7, "stop_after_ms": 3564000, "renew_after_ms": 1200000, "released": true}`
	for _, isBusy := range []bool{false, true} {
		inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
			var renewals atomic.Int32
			locks.HTTPClient = &http.Client{Transport: transport(func(r *http.Request) (*http.Response, error) {
				if r.Method == http.MethodPut {
					renewals.Add(1)
					if wait := r.URL.Query().Get("wait"); wait != "50000ms" {
						t.Errorf("a renewal with wait=%s", wait)
					}
					if !isBusy {
						select {
						case <-time.After(50 * time.Second):
						case <-r.Context().Done():
						}
					}
				}
				return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(hour))}, nil
			})}
			_, lease := lock(t, locks, "a", redlockd.TTL(time.Hour))
			time.Sleep(100 * 50 * time.Second)
			if err := lease.Unlock(); err != nil || renewals.Load() != 100 {
				t.Errorf("busy: %v, %d renewals: %v", isBusy, renewals.Load(), err)
			}
		})
	}
}

func TestRequestsGoBelowThePathOfTheGatewayAndNameTheClient(t *testing.T) {
	for _, server := range []string{"http://redlockd.test/tools/locks", "http://redlockd.test/tools/locks/"} {
		inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
			locks.Servers = []string{server}
			locks.HTTPClient = &http.Client{Transport: transport(func(r *http.Request) (*http.Response, error) {
				if r.URL.Path != "/tools/locks/locks/a/b" || !strings.HasPrefix(r.UserAgent(), "redlockd-go/") {
					t.Errorf("%s %s from %q", r.Method, r.URL, r.UserAgent())
				}
				r = r.Clone(r.Context())
				r.URL.Path = "/locks/a/b"
				return gateway.RoundTrip(r)
			})}
			err := locks.Do(t.Context(), "a/b", func(held context.Context) error {
				time.Sleep(time.Minute)
				_, err := locks.Get(held, "a/b")
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestEveryCheckOfAReleasedLeaseFails(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		held, lease := lock(t, locks, "a")
		derived, cancel := context.WithCancel(held)
		defer cancel()
		detached := context.WithoutCancel(held)
		if err := lease.Unlock(); err != nil {
			t.Fatal(err)
		}
		for i, err := range []error{lease.Err(), held.Err(), context.Cause(held), derived.Err(), redlockd.FromContext(detached).Err()} {
			if !errors.Is(err, context.Canceled) {
				t.Errorf("check %d: %v", i, err)
			}
		}
	})
}

func TestALeaderReturnsTheLossOfAnotherLock(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		turns := 0
		err := locks.Lead(t.Context(), "leader", func(held context.Context) error {
			if turns++; turns > 1 {
				return nil
			}
			return locks.Do(held, "a", func(context.Context) error {
				gateway.Take("a", "it hangs")
				return nil
			})
		})
		if !errors.Is(err, redlockd.ErrLost) || turns != 1 {
			t.Fatal(turns, err)
		}
	})
}

func TestTheFakeTellsALeaseAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, lease := lock(t, locks, "a")
		_, other := lock(t, locks, "b")
		gateway.Ask("a", "upgrade")
		select {
		case <-lease.ReleaseRequested():
		default:
			t.Error("the lease does not know of the request")
		}
		expect(t, ctx.Err(), nil)
		gateway.Take("a", "it hangs")
		expect(t, context.Cause(ctx), redlockd.ErrLost)
		expect(t, lease.Unlock(), redlockd.ErrLost)
		expect(t, other.Unlock(), nil)
	})
}
