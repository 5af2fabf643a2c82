package redlockd

import (
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"net/url"
	"time"
)

// Status says who holds a lock or the slots of a semaphore.
type Status struct {
	Key string
	// Contended is true while no majority of the nodes agrees on a holder, because callers compete for the lock right now.
	Contended bool
	// Limit is the number of slots, if it is a semaphore that has holders.
	Limit int
	// Holders is empty if the lock is free.
	Holders []Holder
	// Waiters are the first 100 requests that wait for the lock in the gateway that answered. List leaves them out.
	Waiters []Waiter
}

// Holder is a caller that holds a lock.
type Holder struct {
	Owner     string
	Metadata  map[string]string
	Token     int64
	Slot      int // of a semaphore
	Shared    bool
	HeldFor   time.Duration
	ExpiresIn time.Duration // unless the lease is renewed
}

// Waiter is a caller that waits for a lock.
type Waiter struct {
	Owner    string
	WaitsFor time.Duration
}

// UnmarshalJSON decodes a holder as the gateway describes it.
func (h *Holder) UnmarshalJSON(text []byte) error {
	var body struct {
		Owner        string
		Metadata     map[string]string
		FencingToken int64 `json:"fencing_token"`
		Slot         int
		Mode         string
		HeldForMs    int64 `json:"held_for_ms"`
		ExpiresInMs  int64 `json:"expires_in_ms"`
	}
	if err := json.Unmarshal(text, &body); err != nil {
		return err
	}
	*h = Holder{body.Owner, body.Metadata, body.FencingToken, body.Slot, body.Mode == "shared", ms(body.HeldForMs), ms(body.ExpiresInMs)}
	return nil
}

// UnmarshalJSON decodes a waiter as the gateway describes it.
func (w *Waiter) UnmarshalJSON(text []byte) error {
	var body struct {
		Owner      string
		WaitsForMs int64 `json:"waits_for_ms"`
	}
	err := json.Unmarshal(text, &body)
	*w = Waiter{body.Owner, ms(body.WaitsForMs)}
	return err
}

// statusBody is a lock or a semaphore in a response.
type statusBody struct {
	Key       string
	State     string // of a lock
	Contended bool   // of a semaphore
	Limit     int
	Holder    *Holder // with an exclusive lock
	Holders   []Holder
	Waiters   []Waiter
}

func (b statusBody) status() Status {
	holders := b.Holders
	if b.Holder != nil {
		holders = []Holder{*b.Holder}
	}
	return Status{b.Key, b.Contended || b.State == "contended", b.Limit, holders, b.Waiters}
}

func (c *Client) inspect(ctx context.Context, collection, key string) (Status, error) {
	var body statusBody
	if err := c.read(ctx, pathOf(collection, key), nil, &body); err != nil {
		return Status{}, err
	}
	return body.status(), nil
}

func (c *Client) list(ctx context.Context, collection, prefix string) iter.Seq2[Status, error] {
	return func(yield func(Status, error) bool) {
		query := url.Values{"prefix": {prefix}}
		for {
			var page struct {
				Locks, Semaphores []statusBody
				NextCursor        string `json:"next_cursor"`
			}
			if err := c.read(ctx, collection, query, &page); err != nil {
				yield(Status{}, err)
				return
			}
			for _, body := range append(page.Locks, page.Semaphores...) {
				if !yield(body.status(), nil) {
					return
				}
			}
			if page.NextCursor == "" {
				return
			}
			query.Set("cursor", page.NextCursor)
		}
	}
}

// read asks one gateway after the other, until one can answer.
func (c *Client) read(ctx context.Context, path string, query url.Values, answer any) error {
	c.configure()
	var failure *Error
	// Allow one extra attempt, because a connection to a healthy gateway may break.
	for range len(c.gateways) + 1 {
		failure = c.send(ctx, request{method: http.MethodGet, path: path, query: query, timeout: 2 * responseTimeout}, answer)
		if failure == nil {
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if failure.Kind != ErrUnavailable {
			break
		}
	}
	return failure
}

func ms(count int64) time.Duration {
	return time.Duration(count) * time.Millisecond
}
