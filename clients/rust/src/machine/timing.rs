//! The durations and deadlines that are derived from the TTL.
//!
//! They guarantee the fault budget in the README. A renewal is due after a third of the TTL. A
//! hedged request follows within a twelfth of the TTL, and further ones at most a twelfth apart. If
//! an outage and a response together take a quarter of the TTL, the lease is renewed after three
//! quarters at the latest, and the work stops only after 0.77 of the TTL.

use std::time::Duration;

use crate::api::LeaseBody;
use crate::clock::Moment;

const SECOND: Duration = Duration::from_secs(1);
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
pub(super) const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The longest wait of one request. Many proxies end a request after a minute.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(50);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub ttl: Duration,
    /// How long before the lease expires the work is told to stop.
    pub grace: Duration,
    pub max_lifetime: Option<Duration>,
    /// A random factor around 1 for backoffs, so that many clients do not retry at the same time.
    pub jitter: f64,
}

/// The deadlines of a lease, computed from one response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Term {
    /// When the request was sent. The gateway may have executed it at once.
    pub sent: Moment,
    /// When the gateway advises to renew.
    pub renew_at: Moment,
    pub expires_at: Moment,
}

impl Term {
    pub(crate) fn new(sent: Moment, body: &LeaseBody) -> Self {
        Self {
            sent,
            renew_at: sent + body.renew_after,
            expires_at: sent + body.stop_after,
        }
    }
}

impl Timing {
    /// Returns when the work has to stop.
    pub(super) fn stop_at(&self, term: Term) -> Moment {
        term.expires_at - self.grace
    }

    /// Returns when a renewal is due. A long grace period makes it earlier, so that half of the
    /// usable time remains for retries.
    pub(super) fn renew_at(&self, term: Term) -> Moment {
        term.renew_at.min(self.stop_at(term) - self.usable() / 2)
    }

    /// Returns how long a gateway holds a renewal open to report a forced release at once, or
    /// `None` if the TTL is so short that the next renewal reports it soon enough.
    pub(super) fn long_poll(&self) -> Option<Duration> {
        (self.ttl / 6 >= SECOND).then(|| (self.ttl / 6).min(self.usable() / 4).min(MAX_WAIT))
    }

    /// Returns how late a renewal may be before a hedged request is sent.
    pub(super) fn first_hedge(&self) -> Duration {
        (self.ttl / 12).min(SECOND)
    }

    /// Returns the interval between further hedged requests. Together with
    /// [`Self::renewal_timeout`], it keeps the number of requests in flight below ten.
    pub(super) fn next_hedge(&self) -> Duration {
        self.first_hedge().max(self.ttl / 20)
    }

    pub(super) fn renewal_timeout(&self) -> Duration {
        self.ttl / 3
    }

    /// Returns the delay before a failed renewal is retried.
    pub(super) fn retry(&self) -> Duration {
        (self.ttl / 30).clamp(Duration::from_millis(5), SECOND)
    }

    fn usable(&self) -> Duration {
        self.ttl.saturating_sub(self.grace)
    }
}

/// Returns the exponential backoff after this many consecutive failed acquires or releases.
pub(super) fn backoff(failures: usize) -> Duration {
    let doublings = failures.saturating_sub(1).min(10);
    (FIRST_BACKOFF * (1 << doublings)).min(MAX_BACKOFF)
}
