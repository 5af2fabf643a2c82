package redlockdtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redlockd/redlockd/clients/go/internal/notice"
)

// options are the parsed parameters of a request.
type options struct {
	collection string   // locks or semaphores
	names      []string // such as locks/accounts/7
	leaseID    string
	owner      string
	metadata   map[string]string
	prefix     string
	isShared   bool
	isSet      bool
	limit      int
	inbox      *notice.Inbox // of the holder, if the request acquires or takes over a lease
	err        error

	ttl, wait, maxLifetime, minHold, lockDelay time.Duration
}

// reply is a status with a JSON document.
type reply struct {
	status int
	body   map[string]any
}

func parseOptions(r *http.Request, collection, key string) options {
	query := r.URL.Query()
	o := options{
		collection: collection,
		leaseID:    r.Header.Get("Lease-Id"),
		inbox:      notice.InboxOf(r.Context()),
		owner:      query.Get("owner"),
		metadata:   map[string]string{},
		prefix:     query.Get("prefix"),
		isShared:   query.Get("mode") == "shared",
		isSet:      key == "",
		ttl:        30 * time.Second,
	}
	keys := query["key"]
	if key != "" {
		keys = []string{key}
	}
	for _, key := range keys {
		o.names = append(o.names, collection+"/"+strings.TrimSpace(key))
	}
	slices.Sort(o.names)
	o.names = slices.Compact(o.names)
	for name, texts := range query {
		if name, ok := strings.CutPrefix(name, "metadata["); ok {
			o.metadata[strings.TrimSuffix(name, "]")] = texts[0]
		}
	}
	for name, option := range map[string]*time.Duration{
		"ttl": &o.ttl, "wait": &o.wait, "max_lifetime": &o.maxLifetime, "min_hold": &o.minHold, "lock_delay": &o.lockDelay,
	} {
		o.parseDuration(query, name, option)
	}
	o.check(r.Method, query)
	if r.Method == http.MethodPost {
		o.warnAboutMistakes(keys)
	}
	return o
}

func (o *options) parseDuration(query url.Values, name string, option *time.Duration) {
	if text := query.Get(name); text != "" {
		duration, err := time.ParseDuration(text)
		if err != nil || duration < 0 {
			o.err = fmt.Errorf("%s: %q is not a duration, such as 30s", name, text)
			return
		}
		*option = duration
	}
}

// warnAboutMistakes logs further mistakes that the real gateway refuses. Its other limits need a test with a real one.
func (o *options) warnAboutMistakes(keys []string) {
	isInvalid := func(part string) bool { return part == "" || part == "." || part == ".." }
	for mistake, isMade := range map[string]bool{
		"a MinHold above the TTL":                           o.minHold > o.ttl,
		"a MaxLifetime below the TTL":                       0 < o.maxLifetime && o.maxLifetime < o.ttl,
		"a key with an empty part between slashes, . or ..": slices.ContainsFunc(strings.Split(strings.Join(keys, "/"), "/"), isInvalid),
	} {
		if isMade {
			slog.Warn("redlockdtest: a real gateway refuses "+mistake, "keys", keys)
		}
	}
}

// check refuses the mistakes that the real gateway refuses.
func (o *options) check(method string, query url.Values) {
	if o.collection == "semaphores" && method == http.MethodPost {
		limit, err := strconv.Atoi(query.Get("limit"))
		if err != nil || limit < 1 || limit > 256 {
			o.err = errors.New("limit: it must be 1 to 256")
		}
		o.limit = limit
	}
	switch {
	case method == http.MethodGet:
	case len(o.names) == 0, len(o.names) > 16:
		o.err = errors.New("keys: name 1 to 16 locks")
	case o.ttl < 100*time.Millisecond, o.ttl > 5*time.Minute:
		o.err = fmt.Errorf("ttl: %v is not allowed; a ttl is 100ms to 5m", o.ttl)
	case len(o.leaseID) < 16:
		o.err = errors.New("the header Lease-Id is missing or too short")
	}
}

func problem(status int, code, detail string) reply {
	return reply{status, map[string]any{"status": status, "code": code, "detail": detail}}
}

func locked(holders []*lease) reply {
	answer := problem(http.StatusLocked, "locked", "another caller holds the lock")
	if len(holders) > 0 {
		answer.body["holder"] = holders[0].describe()
	}
	return answer
}

func gone(l *lease) reply {
	answer := problem(http.StatusGone, "lease_expired", "the lease has ended")
	addEnding(l, answer.body)
	return answer
}

// addEnding adds the fields that say how the lease ended to body, and returns body.
func addEnding(l *lease, body map[string]any) map[string]any {
	switch {
	case l == nil:
	case l.forced != nil:
		body["ended"], body["reason"] = "forced", *l.forced
	case l.released:
		body["ended"] = "released"
	default:
		body["ended"] = "expired"
	}
	return body
}

// reply describes the lease to its holder.
func (l *lease) reply() reply {
	body := map[string]any{
		"lease_id":       l.leaseID,
		"fencing_token":  l.token,
		"owner":          l.owner,
		"ttl_ms":         l.ttl.Milliseconds(),
		"stop_after_ms":  max(0, (l.lasts*99/100 - 2*time.Millisecond).Milliseconds()),
		"renew_after_ms": (l.lasts / 3).Milliseconds(),
	}
	if l.isSet {
		body["keys"] = keysOf(l.names)
	} else {
		body["key"] = keysOf(l.names)[0]
	}
	if l.limit > 0 {
		body["slot"], body["limit"] = l.slot, l.limit
	}
	if l.requested != nil {
		body["release_requested"] = map[string]any{"by": nil, "reason": *l.requested}
	}
	return reply{http.StatusOK, body}
}

func keysOf(names []string) []string {
	var keys []string
	for _, name := range names {
		_, key, _ := strings.Cut(name, "/")
		keys = append(keys, key)
	}
	return keys
}

// describe describes the lease to others.
func (l *lease) describe() map[string]any {
	body := map[string]any{
		"owner":         l.owner,
		"metadata":      l.metadata,
		"fencing_token": l.token,
		"held_for_ms":   time.Since(l.acquired).Milliseconds(),
		"expires_in_ms": time.Until(l.expires).Milliseconds(),
	}
	if l.isShared {
		body["mode"] = "shared"
	}
	if l.limit > 0 {
		body["slot"] = l.slot
	}
	return body
}

// status describes a lock or a semaphore.
func (g *Gateway) status(name string) map[string]any {
	body := map[string]any{"key": keysOf([]string{name})[0], "state": "free", "contended": false}
	holders, waiters := []any{}, []any{}
	for _, lease := range g.leases {
		if lease.has(name) && lease.isLive() {
			holders = append(holders, lease.describe())
			body["state"], body["limit"] = "held", lease.limit
		}
	}
	for _, lease := range g.queue {
		if lease.has(name) && lease.left.IsZero() {
			waiters = append(waiters, map[string]any{"owner": lease.owner})
		}
	}
	body["holders"], body["waiters"] = holders, waiters
	return body
}

func respond(r *http.Request, answer reply) *http.Response {
	text, err := json.Marshal(answer.body)
	if err != nil {
		panic(err) // The body has only texts and numbers.
	}
	kind := "application/json"
	if answer.status != http.StatusOK {
		kind = "application/problem+json"
	}
	return &http.Response{
		Status:        strconv.Itoa(answer.status) + " " + http.StatusText(answer.status),
		StatusCode:    answer.status,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        http.Header{"Content-Type": {kind}},
		Body:          io.NopCloser(bytes.NewReader(text)),
		ContentLength: int64(len(text)),
		Request:       r,
	}
}
