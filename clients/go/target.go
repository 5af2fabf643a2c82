package redlockd

import (
	"net/http"
	"net/url"
	"slices"
	"time"
)

// The collections of the HTTP API.
const (
	locks      = "/locks"
	semaphores = "/semaphores"
)

// target is what one lease is about: a lock, a slot or a set of locks.
type target struct {
	keys    []string
	path    string
	query   url.Values // names the locks of a set
	leaseID string
	ttl     time.Duration

	// An acquire may still arrive. It could raise the fencing token, and a release with the older one would free nothing.
	hasLostResponse bool
}

// targetKind says how a request names its locks.
type targetKind int

const (
	singleKey targetKind = iota // in the path
	keySet                      // in the query, even if the set has only one key
)

func targetOf(keys []string, kind targetKind, o options) target {
	t := target{keys: keys, path: locks, leaseID: newLeaseID(), ttl: o.ttl}
	switch {
	case kind == keySet:
		t.query = url.Values{"key": slices.Clone(keys)}
	case o.isSemaphore:
		t.path = pathOf(semaphores, keys[0])
	default:
		t.path = pathOf(locks, keys[0])
	}
	return t
}

// request returns a request about the lease. A gateway may wait before it answers.
func (t target) request(method string, options url.Values, wait, timeout time.Duration) request {
	query := url.Values{}
	for _, values := range []url.Values{t.query, options} {
		for name, texts := range values {
			query[name] = texts
		}
	}
	if wait > 0 {
		query.Set("wait", milliseconds(wait))
	}
	return request{method: method, path: t.path, query: query, leaseID: t.leaseID, wait: wait, timeout: wait + timeout}
}

func (t target) acquire(o options, wait time.Duration) request {
	return t.request(http.MethodPost, o.query, wait, responseTimeout)
}

func (t target) extend(wait, timeout time.Duration) request {
	return t.request(http.MethodPut, url.Values{"ttl": {milliseconds(t.ttl)}}, wait, timeout)
}

func (t target) release(token int64) request {
	r := t.request(http.MethodDelete, nil, 0, releaseTimeout)
	if !t.hasLostResponse {
		r.token = token
	}
	return r
}
