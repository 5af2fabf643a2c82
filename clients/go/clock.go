package redlockd

import "time"

// instant is a point in time on two clocks. Go's monotonic clock stops while the machine is
// suspended, but leases still expire then.
type instant struct {
	monotonic time.Time
	boot      time.Duration
}

func now() instant {
	return instant{time.Now(), sinceBoot()}
}

// elapsed returns the time since the instant. If the clocks disagree, it returns the longer time.
func (i instant) elapsed() time.Duration {
	return max(time.Since(i.monotonic), sinceBoot()-i.boot)
}
