package redlockd

import "time"

// term is the time that one request has given to a lease.
type term struct {
	sent       instant // counts from here, because the gateway may have granted it at once
	lasts      time.Duration
	renewAfter time.Duration
}

// shortestLongPoll is the shortest time that is worth a request. With a short TTL, the next renewal is early enough to bring the news.
const shortestLongPoll = time.Second

// timing has the durations that follow from the TTL.
type timing struct {
	margin   time.Duration // from the end of the work's context to the end of the lease
	timeout  time.Duration // for the answer to a renewal
	hedge    time.Duration // how late that answer may be before another request is sent
	retry    time.Duration // between two attempts to renew
	longPoll time.Duration // how long a renewal waits for news, or 0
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
