//! Generates ballots.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::nodes::ClusterClock;
use crate::protocol::Ballot;

/// Maximum time by which a ballot may lead the clock. Releases can wait for that long.
const LONGEST_LEAD: Duration = Duration::from_millis(125);
/// Limits a lead to a quarter of the window. The rest of it allows for clock differences.
const SHARE_OF_WINDOW: u64 = 4;

/// A generator of increasing ballots, based on the median clock of the nodes. It persists nothing:
/// after a restart it starts from the clock again.
pub(crate) struct Ballots {
    clock: Arc<ClusterClock>,
    window_us: u64,
    last: AtomicU64,
}

impl Ballots {
    pub(crate) fn new(clock: Arc<ClusterClock>, window: Duration) -> Self {
        Self {
            clock,
            window_us: window.as_micros() as u64,
            last: AtomicU64::new(0),
        }
    }

    pub(crate) fn draw(&self) -> Ballot {
        self.draw_above(Ballot::default())
    }

    /// Returns a ballot that is at least `lead` ahead of the clock, within the limits of a lead.
    ///
    /// The lead counts from the clock and not from the last ballot, so leads never add up. Later
    /// ballots do not follow it, or this gateway's own callers would overtake it at once.
    pub(crate) fn draw_ahead(&self, lead: Duration) -> Ballot {
        let lead_us =
            (lead.min(LONGEST_LEAD).as_micros() as u64).min(self.window_us / SHARE_OF_WINDOW);
        let ahead = Ballot::from_micros(self.clock.estimate_us() + lead_us);
        self.draw().max(ahead)
    }

    /// Returns a new ballot above `floor`. Ignores a floor that is too far ahead for any node,
    /// because otherwise a single wrong clock could move this gateway's ballots out of the window.
    pub(crate) fn draw_above(&self, floor: Ballot) -> Ballot {
        let estimate = self.clock.estimate_us();
        let floor = if floor.micros() <= estimate + self.window_us {
            floor.micros() + 1
        } else {
            0
        };
        // If the previous ballot is far ahead, it came from a wrong clock. Ignoring it is safe,
        // because the nodes enforce the order of grants.
        let after = |last: u64| {
            if last <= estimate + 2 * self.window_us {
                last + 1
            } else {
                0
            }
        };
        let next = |last: u64| after(last).max(estimate).max(floor);
        let last = self
            .last
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
                Some(next(last))
            });
        Ballot::from_micros(next(last.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Quorum;

    #[tokio::test(start_paused = true)]
    async fn ballots_grow_and_are_above_floors_within_the_window() {
        let clock = Arc::new(ClusterClock::new(Quorum::of(1)));
        let ballots = Ballots::new(Arc::clone(&clock), Duration::from_millis(500));
        let now = clock.estimate_us();
        assert_eq!(ballots.draw().micros(), now);
        assert_eq!(ballots.draw().micros(), now + 1);
        assert_eq!(
            ballots
                .draw_above(Ballot::from_micros(now + 500_000))
                .micros(),
            now + 500_001
        );
        assert_eq!(
            ballots
                .draw_above(Ballot::from_micros(now + 500_001))
                .micros(),
            now + 500_002
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_lead_counts_from_the_clock_and_not_from_the_last_ballot() {
        let clock = Arc::new(ClusterClock::new(Quorum::of(1)));
        let ballots = Ballots::new(Arc::clone(&clock), Duration::from_millis(500));
        let now = clock.estimate_us();
        ballots.draw_above(Ballot::from_micros(now + 20_000));
        let ahead = ballots.draw_ahead(Duration::from_millis(50));
        assert_eq!(ahead.micros(), now + 50_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_ballot_from_a_wrong_clock_is_forgotten() {
        let clock = Arc::new(ClusterClock::new(Quorum::of(1)));
        let ballots = Ballots::new(Arc::clone(&clock), Duration::from_millis(500));
        let wrong = ballots.draw().micros();
        let right = wrong - 3_600_000_000;
        clock.sample(0, right, tokio::time::Instant::now());
        assert_eq!(ballots.draw().micros(), right);
    }
}
