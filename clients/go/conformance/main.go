// Command conformance runs the cases of clients/conformance, which all clients of redlockd pass.
//
// clients/conformance/run.py starts it with a table of cases, and explains the table.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
)

// row is a case. Times are in milliseconds.
type row struct {
	Name      string
	Keys      []string
	Servers   string
	TokenFile string `json:"token_file"`
	CAFile    string `json:"ca_file"`
	TTL       int64
	Wait      *int64
	Limit     int
	Shared    bool
	Work      int64
	Yields    bool
	Cancel    int64
	Delay     int64
	Lead      bool

	CheckAfterRelease bool    `json:"check_after_release"`
	TakeOver          *string `json:"take_over"`
	HandOver          *int64  `json:"hand_over"`
}

type outcome struct {
	Result string `json:"result"`
	Error  string `json:"error"`
	Ms     int64  `json:"ms"`
	Token  int64  `json:"token,omitempty"`
	Slot   int    `json:"slot,omitempty"`
	IsLost *bool  `json:"is_lost,omitempty"`

	HandOver map[string]any `json:"hand_over,omitempty"`
}

func main() {
	text, err := os.ReadFile(os.Args[len(os.Args)-1])
	if err != nil {
		log.Fatal(err)
	}
	var rows []row
	if err := json.Unmarshal(text, &rows); err != nil {
		log.Fatal(err)
	}
	var running sync.WaitGroup
	var guard sync.Mutex
	outcomes := map[string]outcome{}
	clients := map[string]*redlockd.Client{}
	for _, row := range rows {
		if clients[row.Servers] == nil {
			clients[row.Servers] = &redlockd.Client{
				Servers:    strings.Split(row.Servers, ","),
				TokenFile:  row.TokenFile,
				HTTPClient: trusting(row.CAFile),
				Logger:     slog.New(slog.NewTextHandler(io.Discard, nil)),
			}
		}
		client := clients[row.Servers]
		running.Add(1)
		go func() {
			defer running.Done()
			start := time.Now()
			outcome, err := row.run(client)
			outcome.Result, outcome.Ms = nameOf(err), time.Since(start).Milliseconds()
			outcome.Error = fmt.Sprint(err)
			guard.Lock()
			defer guard.Unlock()
			outcomes[row.Name] = outcome
		}()
	}
	running.Wait()
	if err := json.NewEncoder(os.Stdout).Encode(outcomes); err != nil {
		log.Fatal(err)
	}
}

// trusting returns an HTTP client that trusts the CA in a file, or nil if there is none.
func trusting(file string) *http.Client {
	if file == "" {
		return nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		log.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 128}}
}

// run takes the lock, works and releases the lock.
func (r row) run(client *redlockd.Client) (outcome, error) {
	ctx := context.Background()
	if r.Cancel > 0 {
		limited, cancel := context.WithTimeout(ctx, ms(r.Cancel))
		defer cancel()
		ctx = limited
	}
	time.Sleep(ms(r.Delay))
	if r.Lead {
		var result outcome
		err := client.Lead(ctx, r.Name, func(ctx context.Context) error {
			result.Token = redlockd.Token(ctx)
			return nil
		})
		return result, err
	}
	ctx, lease, err := r.acquire(ctx, client)
	if err != nil {
		return outcome{}, err
	}
	var requested <-chan struct{}
	if r.Yields {
		requested = lease.ReleaseRequested()
	}
	select {
	case <-time.After(ms(r.Work)):
	case <-ctx.Done():
	case <-requested:
	}
	result := outcome{Token: redlockd.Token(ctx), Slot: lease.Slot}
	if r.HandOver != nil {
		id, err := lease.HandOver(ctx)
		time.Sleep(ms(*r.HandOver))
		if ctx.Err() == nil {
			result.HandOver = map[string]any{"result": cmp.Or(id, nameOf(err)), "is_held": lease.Err() == nil}
		}
	}
	err = lease.Unlock()
	if r.CheckAfterRelease {
		isLost := lease.Err() != nil && ctx.Err() != nil
		result.IsLost = &isLost
	}
	return result, err
}

func (r row) acquire(ctx context.Context, client *redlockd.Client) (context.Context, *redlockd.Lease, error) {
	options := []redlockd.Option{redlockd.TTL(ms(cmp.Or(r.TTL, 3000)))}
	if r.Wait != nil {
		options = append(options, redlockd.Wait(ms(*r.Wait)))
	}
	if r.Limit > 0 {
		options = append(options, redlockd.Slots(r.Limit))
	}
	if r.Shared {
		options = append(options, redlockd.Shared())
	}
	if r.TakeOver != nil {
		options = append(options, redlockd.TakeOver(*r.TakeOver))
	}
	if r.Keys != nil {
		return client.LockAll(ctx, r.Keys, options...)
	}
	return client.Lock(ctx, r.Name, options...)
}

func nameOf(err error) string {
	var failure *redlockd.Error
	switch {
	case err == nil:
		return "done"
	case errors.Is(err, context.DeadlineExceeded):
		return "cancelled"
	case errors.Is(err, redlockd.ErrLocked) && errors.As(err, &failure):
		return "locked by " + failure.Holder.Owner
	case errors.Is(err, redlockd.ErrLost):
		return "lost"
	case errors.Is(err, redlockd.ErrUnavailable):
		return "unavailable"
	case errors.Is(err, redlockd.ErrRefused):
		return "refused"
	}
	return fmt.Sprint("unexpected: ", err)
}

func ms(count int64) time.Duration {
	return time.Duration(count) * time.Millisecond
}
