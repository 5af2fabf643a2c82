//! Limits how many TLS connections a gateway closes because it cannot serve their clients.
//!
//! Closing lets a load balancer lead the client to another gateway, at the price of a handshake. If
//! no gateway has a quorum, the client comes back and is refused again, and these handshakes would
//! take the whole processor. A gateway cannot tell the two cases apart. So it closes each connection
//! from before the outage, of which there are only so many, and limits the rate for all others.

use std::time::Duration;

use tokio::time::Instant;

/// 20 closes a second cost a tenth of a slow core, which needs 5 ms for an RSA handshake.
const INTERVAL: Duration = Duration::from_millis(50);
/// The handshakes of a burst take that core half a second, so no request times out behind them.
const BURST: u32 = 100;

/// The request whose refusal closes a connection. Extends have their own share of the budget, so
/// that other requests cannot keep holders at a gateway without a quorum.
#[derive(Clone, Copy)]
pub(crate) enum Refused {
    Extend,
    Other,
}

/// A token bucket for each kind of [`Refused`] request. An outage lasts until both are full again.
pub(super) struct CloseBudget {
    buckets: [Bucket; 2],
    outage_began: Instant,
}

#[derive(Clone, Copy)]
struct Bucket {
    full_at: Instant,
    /// One more close for each connection from before the outage, because the balancer may lead its
    /// client back here. With two gateways that happens once on average: 1/2 + 1/4 + 1/8 and so on.
    spare: usize,
}

impl Default for CloseBudget {
    fn default() -> Self {
        let now = Instant::now();
        let full = Bucket {
            full_at: now,
            spare: 0,
        };
        Self {
            buckets: [full; 2],
            outage_began: now,
        }
    }
}

impl CloseBudget {
    /// Returns whether a connection may be closed, and counts it if so. `first_served` is when it
    /// first had a response other than 503.
    pub(super) fn try_spend(&mut self, refused: Refused, first_served: Option<Instant>) -> bool {
        let now = Instant::now();
        if self.buckets.iter().all(|bucket| bucket.full_at <= now) {
            *self = Self::default();
        }
        let bucket = &mut self.buckets[refused as usize];
        let has_token = bucket.take_token();
        if first_served.is_some_and(|served| served < self.outage_began) {
            // Its client may come back with either kind of request.
            self.buckets.iter_mut().for_each(|bucket| bucket.spare += 1);
            return true;
        }
        has_token || bucket.take_spare()
    }
}

impl Bucket {
    fn take_token(&mut self) -> bool {
        let now = Instant::now();
        let full_at = self.full_at.max(now) + INTERVAL;
        let has_token = full_at <= now + BURST * INTERVAL;
        if has_token {
            self.full_at = full_at;
        }
        has_token
    }

    fn take_spare(&mut self) -> bool {
        let has_spare = self.spare > 0;
        self.spare = self.spare.saturating_sub(1);
        has_spare
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn closed(budget: &mut CloseBudget, refused: usize, first_served: Option<Instant>) -> usize {
        (0..refused)
            .filter(|_| budget.try_spend(Refused::Other, first_served))
            .count()
    }

    #[tokio::test(start_paused = true)]
    async fn connections_from_within_an_outage_are_closed_at_a_limited_rate_until_the_next_one() {
        let budget = &mut CloseBudget::default();
        assert_eq!(closed(budget, 1000, None), 100);
        let served = Some(Instant::now() + SECOND / 2);
        for _ in 0..60 {
            sleep(SECOND).await;
            assert_eq!(closed(budget, 1000, served), 20);
        }
        sleep(5 * SECOND).await;
        assert_eq!(closed(budget, 1000, served), 1000);
    }

    #[tokio::test(start_paused = true)]
    async fn all_connections_from_before_an_outage_are_closed_and_as_many_again() {
        let (budget, served) = (&mut CloseBudget::default(), Some(Instant::now()));
        sleep(SECOND).await;
        assert_eq!(closed(budget, 1000, served), 1000);
        assert_eq!(closed(budget, 5000, None), 1000);
        let extends = (0..5000).filter(|_| budget.try_spend(Refused::Extend, None));
        assert_eq!(extends.count(), 1100);
    }
}
