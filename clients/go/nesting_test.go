//go:build go1.25

package redlockd_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
	"github.com/redlockd/redlockd/clients/go/redlockdtest"
)

func doNothing(context.Context) error { return nil }

func TestAFollowUpWithALimitWaitsForTheLockOfItsContext(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		held, lease := lock(t, locks, "cart")
		detached, results := context.WithoutCancel(held), make(chan error, 2)
		timed, cancel := context.WithTimeout(detached, 5*time.Second)
		defer cancel()
		go func() { results <- locks.Do(detached, "cart", doNothing, redlockd.Wait(5*time.Second)) }()
		go func() { results <- locks.Do(timed, "cart", doNothing) }()
		time.Sleep(time.Second)
		if err := errors.Join(lease.Unlock(), <-results, <-results); err != nil {
			t.Fatal(err)
		}
	})
}

func TestAFollowUpOfAnEndedLeaseWaitsUntilThatExpires(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		held, lease := lock(t, locks, "cart")
		defer lease.Unlock()
		gateway.Ask("cart", "maintenance")
		<-held.Done()
		if err := locks.Do(context.WithoutCancel(held), "cart", doNothing); err != nil {
			t.Fatal(err)
		}
	})
}

func TestANestedTakerWithALimitIsNotRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		_, giver := lock(t, locks, "cart")
		id, _ := giver.HandOver(t.Context())
		held, taker := lock(t, locks, "cart", redlockd.TakeOver(id))
		defer taker.Unlock()
		if err := locks.Do(held, "cart", doNothing, redlockd.TakeOver(id), redlockd.Wait(time.Second)); !errors.Is(err, redlockd.ErrLocked) {
			t.Fatal(err)
		}
	})
}

func TestACallWarnsIfItsContextHoldsAllSlots(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *redlockdtest.Gateway, locks *redlockd.Client) {
		var log strings.Builder
		locks.Logger = slog.New(slog.NewTextHandler(&log, nil))
		one, first := lock(t, locks, "gpus", redlockd.Slots(2))
		defer first.Unlock()
		both, second, err := locks.Lock(one, "gpus", redlockd.Slots(2))
		if err != nil || log.Len() > 0 {
			t.Fatal(err, log.String())
		}
		result := make(chan error)
		go func() { result <- locks.Do(context.WithoutCancel(both), "gpus", doNothing, redlockd.Slots(2)) }()
		synctest.Wait()
		if err := errors.Join(second.Unlock(), <-result); err != nil || strings.Count(log.String(), "may wait for itself") != 1 {
			t.Fatal(err, log.String())
		}
	})
}
