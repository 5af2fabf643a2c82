package redlockd

import (
	"cmp"
	"net/http"
	"sync"
	"time"
)

// sharedTransport returns the transport of all clients without an HTTPClient. The first call creates it.
var sharedTransport = sync.OnceValue(newTransport)

// newTransport returns a copy of [http.DefaultTransport] that suits long polls. If the program has replaced that with another type,
// such as a wrapper for tracing, it starts from the defaults of net/http.
func newTransport() *http.Transport {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, TLSHandshakeTimeout: 10 * time.Second}
	if standard, _ := http.DefaultTransport.(*http.Transport); standard != nil {
		transport = copyWithoutLimits(standard)
	}
	transport.MaxIdleConns, transport.MaxIdleConnsPerHost = 0, 2*maxLongPolls
	transport.IdleConnTimeout = 30 * time.Second
	return transport
}

// copyWithoutLimits returns a copy of a transport that neither ends requests that wait for a lock,
// nor queues renewals and releases behind them.
func copyWithoutLimits(original *http.Transport) *http.Transport {
	transport := original.Clone()
	transport.ResponseHeaderTimeout, transport.MaxConnsPerHost = 0, 0
	// The copy offers HTTP/2 to servers if the original does, but would not always speak it.
	transport.ForceAttemptHTTP2 = original.TLSNextProto["h2"] != nil
	return transport
}

// lastCopy is the caller's transport that was last copied for one purpose, and its copy.
type lastCopy struct {
	sync.Mutex
	original, copy *http.Transport
}

var unlimitedCopy, copyForWaits, copyForPolls lastCopy

// of returns a copy of a transport without its limits. Clients with the same transport share
// it, so that a program that creates many of them does not open as many pools.
func (l *lastCopy) of(original *http.Transport) *http.Transport {
	l.Lock()
	defer l.Unlock()
	if l.original != original {
		l.original, l.copy = original, copyWithoutLimits(original)
		// The caller cannot close the idle connections of the copy.
		l.copy.IdleConnTimeout = cmp.Or(original.IdleConnTimeout, 30*time.Second)
	}
	return l.copy
}

// withOwnPool returns a client with the pool of a copy, if the transport can be copied.
func (c *Client) withOwnPool(last *lastCopy) *http.Client {
	copied := *c.http
	if transport := c.transport(); transport != nil {
		copied.Transport = last.of(transport)
	}
	return &copied
}

// leaseCounts counts the held leases by transport, because several clients can share one. Wrapped transports count as nil.
type leaseCounts struct {
	sync.Mutex
	byTransport map[*http.Transport]int
}

var heldLeases = leaseCounts{byTransport: map[*http.Transport]int{}}

func (l *leaseCounts) add(c *Client, change int) {
	l.Lock()
	defer l.Unlock()
	transport := c.transport()
	if l.byTransport[transport] += change; l.byTransport[transport] == 0 {
		delete(l.byTransport, transport)
	}
}

func (l *leaseCounts) has(c *Client) bool {
	l.Lock()
	defer l.Unlock()
	return l.byTransport[c.transport()] > 0
}

// transport returns the transport of the client's ordinary requests, or nil if that is a wrapper.
func (c *Client) transport() *http.Transport {
	transport, _ := cmp.Or(c.http.Transport, http.DefaultTransport).(*http.Transport)
	return transport
}

// clientFor chooses the pool of a request. Requests that stay open would take the connections of the other renewals, and those would
// have to connect behind all waiters. A single long poll is harmless, and needs no further connection. Nor does a
// client's only waiter while its pool serves no lease.
func (c *Client) clientFor(r request, to gateway) *http.Client {
	switch {
	case r.wait == 0 || !to.silence.usesHTTP1():
		return c.http
	case r.method == http.MethodPost && (c.waits.Load() > 1 || heldLeases.has(c)):
		return c.forWaits()
	case r.method == http.MethodPut && len(c.longPolls) > 1:
		return c.forPolls()
	}
	return c.http
}
