//go:build go1.25

package redlockd_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
	"github.com/redlockd/redlockd/clients/go/redlockdtest"
)

func expect(t *testing.T, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("%v instead of %v", err, kind)
	}
}

func handOver(t *testing.T, lease *redlockd.Lease, kind error) string {
	t.Helper()
	id, err := lease.HandOver(t.Context())
	expect(t, err, kind)
	return id
}

func TestOnlyTheTakerReleasesALeaseThatWasHandedOver(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		for _, kind := range []redlockd.Option{redlockd.Try(), redlockd.Shared(), redlockd.Slots(2)} {
			ctx, giver := lock(t, locks, "a", kind)
			time.Sleep(4 * time.Second)
			id := handOver(t, giver, nil)
			handOver(t, giver, redlockd.ErrLost)
			time.Sleep(29 * time.Second)
			expect(t, giver.Err(), context.Canceled)
			expect(t, ctx.Err(), nil)
			expect(t, giver.Unlock(), nil)
			expect(t, ctx.Err(), context.Canceled)

			_, _, err := locks.Lock(t.Context(), "b", kind, redlockd.TakeOver(id))
			expect(t, err, redlockd.ErrLost)
			_, taker := lock(t, locks, "a", kind, redlockd.TakeOver(id), redlockd.TTL(3*time.Second), redlockd.MaxLifetime(time.Second))
			if taker.Token != giver.Token || taker.Slot != giver.Slot {
				t.Fatal("the taker has another lease: ", taker)
			}
			time.Sleep(time.Minute)
			expect(t, taker.Unlock(), nil)
			handOver(t, taker, redlockd.ErrLost)
			_, _, err = locks.Lock(t.Context(), "a", kind, redlockd.TakeOver(id))
			expect(t, err, redlockd.ErrLost)
		}
	})
}

func TestAFailedHandOverGivesNothingAway(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		ctx, lease := lock(t, locks, "a")
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		_, err := lease.HandOver(cancelled)
		expect(t, err, context.Canceled)
		gateway.Stop()
		handOver(t, lease, redlockd.ErrUnavailable)
		gateway.Start()
		time.Sleep(time.Minute)
		expect(t, lease.Unlock(), nil)

		ctx, lease = lock(t, locks, "a", redlockd.Try())
		gateway.Take("a", "it hangs")
		handOver(t, lease, redlockd.ErrLost)
		expect(t, context.Cause(ctx), redlockd.ErrLost)
		expect(t, lease.Unlock(), redlockd.ErrLost)
	})
}

func TestTheGiverMayWaitForTheLockWithTheContextOfItsWork(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		expect(t, locks.Do(t.Context(), "a", func(ctx context.Context) error {
			handOver(t, redlockd.FromContext(ctx), nil)
			return locks.Do(ctx, "a", context.Context.Err)
		}), nil)
	})
}

func TestATakerLeadsOnceUntilTheMaxLifetimeOfTheGiver(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, giver := lock(t, locks, "a", redlockd.MaxLifetime(time.Minute))
		work := func(ctx context.Context) error {
			<-ctx.Done()
			return nil
		}
		err := locks.Lead(t.Context(), "a", work, redlockd.TakeOver(handOver(t, giver, nil)))
		if !errors.Is(err, redlockd.ErrLost) || !strings.Contains(err.Error(), "MaxLifetime") {
			t.Fatal(err)
		}
	})
}

func TestNoPrintedFormShowsTheIDOfASetThatWasTakenOver(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, giver, err := locks.LockAll(t.Context(), []string{"a", "b"})
		expect(t, err, nil)
		id := handOver(t, giver, nil)
		ctx, taker, err := locks.LockAll(t.Context(), []string{"b", "a"}, redlockd.TakeOver(id))
		expect(t, err, nil)
		expect(t, errors.Join(giver.Unlock(), taker.Unlock()), nil)
		var printed strings.Builder
		for _, value := range []any{giver, taker, ctx, reflect.ValueOf(taker).Elem()} {
			fmt.Fprintf(&printed, "%v %+v %#v %s", value, value, value, value)
			slog.New(slog.NewJSONHandler(&printed, nil)).Info("held", "lease", value)
		}
		if strings.Contains(printed.String(), id) {
			t.Fatal(printed.String())
		}
	})
}

func TestANestedTakeoverOfTheSameIDIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, giver := lock(t, locks, "a")
		id := handOver(t, giver, nil)
		expect(t, giver.Unlock(), nil)
		ctx, taker := lock(t, locks, "a", redlockd.TakeOver(id))
		_, _, err := locks.Lock(ctx, "a", redlockd.TakeOver(id))
		expect(t, err, redlockd.ErrRefused)
		expect(t, taker.Unlock(), nil)
	})
}
