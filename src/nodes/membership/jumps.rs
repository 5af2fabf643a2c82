//! Notices when the clock of a node jumps forward, and tells that from a sleep of the gateway.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::clock_step::has_jumped;

/// A shorter sleep of the gateway's machine is too short to look like a jump.
const SHORTEST_SLEEP: Duration = Duration::from_millis(100);

/// Compares each reading of one node's clock with the previous one.
#[derive(Debug)]
pub(super) struct JumpDetector {
    /// How long the gateway's machine has slept, and when the last sleep was noticed.
    asleep: Duration,
    woke: Instant,
    /// The greatest offset that the last reply allows, and when that was requested.
    last: Option<(i64, Instant)>,
}

impl JumpDetector {
    pub(super) fn new(asleep: Duration) -> Self {
        Self {
            asleep,
            woke: Instant::now(),
            last: None,
        }
    }

    /// Records the possible offsets, in microseconds, that the reply to a request from `sent` shows.
    /// Returns whether the clock has jumped since the previous reply.
    pub(super) fn observe(
        &mut self,
        offsets: RangeInclusive<i64>,
        sent: Instant,
        asleep: Duration,
    ) -> bool {
        // The offsets are from the monotonic clock, so a sleep adds its length to all of them.
        if asleep.abs_diff(self.asleep) > SHORTEST_SLEEP {
            (self.asleep, self.woke, self.last) = (asleep, Instant::now(), None);
            return false;
        }
        // The node may have read its clock before that sleep.
        if sent < self.woke {
            return false;
        }
        let last = self.last.replace((*offsets.end(), sent));
        last.is_some_and(|(greatest, at)| has_jumped(greatest, *offsets.start(), at.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const HOUR_US: i64 = HOUR.as_micros() as i64;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reply_is_no_jump() {
        let mut detector = JumpDetector::new(HOUR);
        let mut observe = |offsets| detector.observe(offsets, Instant::now(), HOUR);
        assert!(!observe(-HOUR_US..=0) && !observe(0..=HOUR_US) && !observe(0..=0));
        assert!(observe(HOUR_US..=HOUR_US));
    }

    #[tokio::test(start_paused = true)]
    async fn replies_that_were_in_flight_during_a_sleep_do_not_make_it_a_jump() {
        let (mut detector, sent) = (JumpDetector::new(Duration::ZERO), Instant::now());
        assert!(!detector.observe(0..=0, sent, Duration::ZERO));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!detector.observe(0..=0, sent, HOUR) && !detector.observe(0..=0, sent, HOUR));
        let mut observe = |offset| detector.observe(offset..=offset, Instant::now(), HOUR);
        assert!(!observe(HOUR_US));
        assert!(observe(2 * HOUR_US));
    }
}
