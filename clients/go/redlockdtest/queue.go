package redlockdtest

import (
	"slices"
	"time"
)

// positionTTL is how long the queue position of a timed-out request is kept for its retry.
const positionTTL = 10 * time.Second

// enqueue adds a request to the queue if it may wait, or restores its position after a retry. It
// returns the requests that wait ahead of it.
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

// pause marks a request as timed out. It keeps its queue position, but blocks nobody until its
// retry.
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
