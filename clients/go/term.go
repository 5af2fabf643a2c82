package redlockd

import "time"

// term is the validity of a lease according to one response.
type term struct {
	sent       instant // the durations count from here, because the gateway may have granted at once
	lasts      time.Duration
	renewAfter time.Duration
}

// shortestLongPoll is the minimum wait of a long-polling extend. A shorter wait only adds requests:
// with a short TTL, the next renewal reports a forced release soon enough.
const shortestLongPoll = time.Second

// timing has the durations that follow from the TTL.
type timing struct {
	margin   time.Duration // from the end of the work's context to the end of the lease
	timeout  time.Duration // for the response to a renewal
	hedge    time.Duration // how late that response may be before another request is sent
	retry    time.Duration // between two attempts to renew
	longPoll time.Duration // the wait of a long-polling extend, or 0 for no long polls
}

func timingOf(ttl time.Duration) timing {
	t := timing{
		margin:  min(ttl/6, 5*time.Second),
		timeout: max(ttl/3, 50*time.Millisecond),
		hedge:   min(ttl/12, time.Second),
		retry:   min(max(ttl/30, 10*time.Millisecond), time.Second),
	}
	if shortestLongPoll <= ttl/6 {
		t.longPoll = min(ttl/6, longestWait)
	}
	return t
}

// left returns how long the work may go on.
func (t term) left(margin time.Duration) time.Duration {
	return t.lasts - margin - t.sent.elapsed()
}
