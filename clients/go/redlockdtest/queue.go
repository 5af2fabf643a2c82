package redlockdtest

import (
	"slices"
	"time"
)

// positionTTL is how long a request keeps its place in the queue, if it ends and is repeated.
const positionTTL = 10 * time.Second

// enqueue returns the requests that come before this one. If it waits, it joins the queue.
func (g *Gateway) enqueue(wanted *lease) []*lease {
	g.queue = slices.DeleteFunc(g.queue, func(l *lease) bool { return !l.left.IsZero() && positionTTL < time.Since(l.left) })
	position := slices.IndexFunc(g.queue, func(l *lease) bool { return l.leaseID == wanted.leaseID })
	if position < 0 {
		position = len(g.queue)
		if wanted.wait > 0 {
			g.queue = append(g.queue, wanted)
		}
	} else {
		g.queue[position].left = time.Time{}
	}
	return slices.DeleteFunc(slices.Clone(g.queue[:position]), func(l *lease) bool { return !l.left.IsZero() })
}

// pause lets others pass a request that may come back.
func (g *Gateway) pause(leaseID string) {
	for _, waiting := range g.queue {
		if waiting.leaseID == leaseID {
			waiting.left = time.Now()
			g.notify()
		}
	}
}

// leave removes a request from the queue.
func (g *Gateway) leave(leaseID string) {
	before := len(g.queue)
	g.queue = slices.DeleteFunc(g.queue, func(l *lease) bool { return l.leaseID == leaseID })
	if len(g.queue) < before {
		g.notify()
	}
}
