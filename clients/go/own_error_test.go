//go:build go1.25

package redlockd_test

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"strings"
	"testing"

	redlockd "github.com/redlockd/redlockd/clients/go"
	"github.com/redlockd/redlockd/clients/go/redlockdtest"
)

var errRollback = &fs.PathError{Op: "rollback", Path: "ledger", Err: fs.ErrClosed}

func TestAnErrorOfTheWorkArrivesAlthoughItNamesTheCancellation(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		err := locks.Do(t.Context(), "a", func(ctx context.Context) error {
			gateway.Take("a", "it hangs")
			return errors.Join(ctx.Err(), errRollback)
		})
		var own *fs.PathError
		var loss *redlockd.Error
		if !errors.Is(err, errRollback) || !errors.As(err, &own) || !strings.Contains(err.Error(), "rollback ledger") {
			t.Error("the error of the work is gone: ", err)
		}
		if !errors.Is(err, redlockd.ErrLost) || !errors.As(err, &loss) || errors.Is(err, context.Canceled) {
			t.Error("it is no loss: ", err)
		}
	})
}

func TestTheErrorOfTheContextBecomesTheLoss(t *testing.T) {
	for _, errorOf := range []func(context.Context) error{context.Context.Err, context.Cause} {
		inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
			err := locks.Do(t.Context(), "a", func(ctx context.Context) error {
				gateway.Take("a", "it hangs")
				return errorOf(ctx)
			})
			if err.Error() != "redlockd: a: lock lost: taken by force: it hangs" {
				t.Error(err)
			}
		})
	}
}

func TestALeaderLogsAnErrorOfItsWorkAlthoughItNamesTheCancellation(t *testing.T) {
	inBubble(t, func(t *testing.T, gateway *redlockdtest.Gateway, locks *redlockd.Client) {
		var log strings.Builder
		locks.Logger = slog.New(slog.NewTextHandler(&log, nil))
		turns := 0
		err := locks.Lead(t.Context(), "a", func(ctx context.Context) error {
			if turns++; turns > 1 {
				return nil
			}
			gateway.Take("a", "it hangs")
			return errors.Join(ctx.Err(), errRollback)
		})
		if err != nil || !strings.Contains(log.String(), "rollback ledger") {
			t.Error(err, log.String())
		}
	})
}
