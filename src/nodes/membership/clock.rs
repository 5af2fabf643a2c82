//! The time of the cluster: the median of the node clocks.
//!
//! Gateways need no NTP. They use their own clock only until the first reply, and to measure the
//! time since the latest reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::jumps::JumpDetector;
use super::uptime::{SystemUptime, Uptime};
use crate::protocol::{Ballot, Quorum, clock_step};

/// The offsets of the node clocks from this gateway's monotonic clock, in microseconds.
#[derive(Debug)]
pub struct ClusterClock {
    quorum: Quorum,
    uptime: Arc<dyn Uptime>,
    /// The system clock when the gateway started. Later steps of the system clock have no effect.
    started_us: i64,
    offsets: Vec<AtomicI64>,
    /// Locked for a whole sample, so that the sample that sees a jump also moves the offset.
    jumps: Vec<Mutex<JumpDetector>>,
    /// When the last lease ends that this gateway has granted or extended, by its own clock.
    leased_until_us: AtomicI64,
    /// The latest steps of the median. The median can take one for each node that jumps.
    steps: Mutex<Vec<Step>>,
}

/// A step forward of the cluster's time.
#[derive(Debug)]
struct Step {
    noticed: Instant,
    /// The time of the cluster then, had it not stepped.
    from: Ballot,
    length: Duration,
    /// How long the leases of this gateway were still valid then.
    leased_for: Duration,
}

/// The longest round trip whose sample replaces an offset outright. The error of a sample is half
/// its round trip, and the smallest clock window is ten times this round trip.
const LONGEST_ROUND_TRIP: Duration = Duration::from_millis(1);
/// The offset of a node that has not replied yet. No real clock is 292,000 years off.
const UNKNOWN: i64 = i64::MIN;

impl ClusterClock {
    pub fn new(quorum: Quorum) -> Self {
        Self::with_uptime(quorum, Arc::new(SystemUptime::start()))
    }

    pub fn with_uptime(quorum: Quorum, uptime: Arc<dyn Uptime>) -> Self {
        let since_1970 = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Self {
            quorum,
            started_us: since_1970.as_micros() as i64 - uptime.awake().as_micros() as i64,
            offsets: (0..quorum.nodes())
                .map(|_| AtomicI64::new(UNKNOWN))
                .collect(),
            jumps: (0..quorum.nodes())
                .map(|_| Mutex::new(JumpDetector::new(uptime.asleep())))
                .collect(),
            leased_until_us: AtomicI64::new(0),
            steps: Mutex::default(),
            uptime,
        }
    }

    /// Updates a node's offset from a reply that has just arrived. The request was sent at `sent`,
    /// and the node's clock showed `node_us`.
    ///
    /// The node read its clock during the round trip, so the offset is known within half of it. A
    /// slow reply moves a known offset only as far as these bounds require.
    ///
    /// Returns how far this clock was ahead of the median, in microseconds.
    pub fn sample(&self, node: usize, node_us: u64, sent: Instant) -> i64 {
        let mut jumps = self.jumps[node].lock();
        // In this order, a pause of the thread makes the bounds wider instead of wrong.
        let least = node_us as i64 - self.local_us();
        let round_trip = sent.elapsed();
        let half = round_trip.as_micros() as i64 / 2;
        let measured = least + half;
        let known = self.offsets[node].load(Ordering::Relaxed);
        let offset = if round_trip <= LONGEST_ROUND_TRIP || known == UNKNOWN {
            measured
        } else {
            known.clamp(measured - half, measured + half)
        };
        let possible = least..=measured + half;
        // The median also moves when it passes to another node, so this one must have jumped.
        let has_jumped = jumps.observe(possible, sent, self.uptime.asleep());
        // Held until the step is recorded, so that no grant sees the new time without the pause.
        let before = has_jumped.then(|| (self.steps.lock(), self.median()));
        self.offsets[node].store(offset, Ordering::Relaxed);
        let median = self.median().unwrap_or(offset);
        if let Some((mut steps, Some(before))) = before
            && let Some(length) = clock_step::step(median - before)
        {
            self.record_step(&mut steps, before, length);
        }
        offset - median
    }

    fn record_step(&self, steps: &mut Vec<Step>, old_offset: i64, length: Duration) {
        warn!(
            step_s = length.as_secs_f64(),
            "the clocks of most nodes were set forward, which ends leases early: new grants pause for at most this long, so that their holders can stop"
        );
        if steps.len() == self.quorum.nodes() {
            steps.remove(0);
        }
        let leased_for_us = self.leased_until_us.load(Ordering::Relaxed) - self.local_us();
        steps.push(Step {
            noticed: Instant::now(),
            from: Ballot::from_micros(self.now_us(Some(old_offset))),
            length,
            leased_for: Duration::from_micros(leased_for_us.max(0) as u64),
        });
    }

    /// Notes that a holder may rely on a lease for this long from now.
    pub(crate) fn note_lease(&self, valid_for: Duration) {
        let until_us = self.local_us() + valid_for.as_micros() as i64;
        self.leased_until_us.fetch_max(until_us, Ordering::Relaxed);
    }

    /// Returns for how long no new lease may be granted, because the clocks were set forward. A
    /// lease that was `granted` before the step may be granted again.
    pub(crate) fn pause_left(
        &self,
        max_ttl: Duration,
        granted: Option<Ballot>,
    ) -> Option<Duration> {
        let left = |step: &Step| {
            clock_step::pause(step.length, step.leased_for, max_ttl)
                .checked_sub(step.noticed.elapsed())
        };
        let applies = |step: &&Step| granted.is_none_or(|ballot| step.from < ballot);
        self.steps
            .lock()
            .iter()
            .filter(applies)
            .filter_map(left)
            .max()
    }

    /// Returns the time of the cluster in microseconds since 1970.
    ///
    /// While some clocks are unknown, it is never ahead of all correct clocks.
    pub fn estimate_us(&self) -> u64 {
        self.now_us(self.median())
    }

    /// Returns the reference time against which a handshake checks a node's clock.
    ///
    /// While some clocks are unknown, it is never behind all correct clocks. Otherwise a node whose
    /// clock is behind could look right, and its quarantine, which its own clock counts, would end
    /// as soon as that clock is corrected.
    pub fn reference_us(&self) -> u64 {
        let offsets = self.known_offsets();
        let minority = self.quorum.nodes() - self.quorum.required();
        let rank = |last: usize| (last / 2).max(minority).min(last);
        self.now_us(offsets.len().checked_sub(1).map(|last| offsets[rank(last)]))
    }

    /// Returns whether enough nodes have replied for the median to be meaningful.
    pub fn is_settled(&self) -> bool {
        self.known_offsets().len() >= self.quorum.required()
    }

    /// Returns how far a node's clock is ahead of the median, in microseconds.
    pub(crate) fn offset_us(&self, node: usize) -> Option<i64> {
        let offset = self.offsets[node].load(Ordering::Relaxed);
        let median = self.median().filter(|_| offset != UNKNOWN)?;
        Some(offset - median)
    }

    /// Returns the median offset. While some clocks are unknown it is lower, so that a minority of
    /// wrong clocks cannot push it ahead.
    fn median(&self) -> Option<i64> {
        let offsets = self.known_offsets();
        let minority = self.quorum.nodes() - self.quorum.required();
        let last = offsets.len().checked_sub(1)?;
        Some(offsets[(last / 2).min(last.saturating_sub(minority))])
    }

    fn known_offsets(&self) -> Vec<i64> {
        let offsets = self
            .offsets
            .iter()
            .map(|offset| offset.load(Ordering::Relaxed));
        let mut known: Vec<i64> = offsets.filter(|offset| *offset != UNKNOWN).collect();
        known.sort_unstable();
        known
    }

    fn now_us(&self, offset: Option<i64>) -> u64 {
        (self.local_us() + offset.unwrap_or(0)).max(0) as u64
    }

    fn local_us(&self) -> i64 {
        self.started_us + self.uptime.awake().as_micros() as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_median_ignores_a_minority_of_wrong_clocks() {
        let clock = ClusterClock::new(Quorum::of(3));
        let now = clock.estimate_us();
        assert!(!clock.is_settled());
        clock.sample(0, now + 1, Instant::now());
        assert_eq!((clock.offset_us(0), clock.offset_us(1)), (Some(0), None));
        for (node, skew) in [(0, 0), (1, 3_600_000_000), (2, 40)] {
            clock.sample(node, now + skew, Instant::now());
        }
        assert!(clock.is_settled());
        assert_eq!(clock.estimate_us(), now + 40);
        assert_eq!(clock.offset_us(1), Some(3_599_999_960));
    }

    #[tokio::test(start_paused = true)]
    async fn two_wrong_clocks_of_five_do_not_move_the_estimate_ahead_even_if_they_answer_first() {
        let clock = ClusterClock::new(Quorum::of(5));
        let now = clock.estimate_us();
        for (node, skew, seen) in [
            (0, 3_600_000_000, 3_600_000_000),
            (1, 3_600_000_000, 3_600_000_000),
            (2, 7, 7),
            (3, 5, 7),
            (4, 9, 9),
        ] {
            clock.sample(node, now + skew, Instant::now());
            if node >= 2 {
                assert!(clock.is_settled());
                assert_eq!(clock.estimate_us(), now + seen, "after node {node}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn while_a_node_is_down_a_wrong_clock_moves_neither_the_estimate_ahead_nor_the_reference_behind()
     {
        for (skew, estimate, reference) in [
            (3_600_000_000, 7, 3_600_000_000),
            (-3_600_000_000, -3_600_000_000, 7),
        ] {
            let clock = ClusterClock::new(Quorum::of(3));
            let now = clock.estimate_us();
            let off = |us: u64| us as i64 - now as i64;
            let seen = || (off(clock.estimate_us()), off(clock.reference_us()));
            clock.sample(0, now.wrapping_add_signed(skew), Instant::now());
            clock.sample(1, now + 7, Instant::now());
            assert_eq!(seen(), (estimate, reference));
            clock.sample(2, now + 9, Instant::now());
            let median = if skew < 0 { 7 } else { 9 };
            assert_eq!(seen(), (median, median));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reply_does_not_move_a_known_clock() {
        let clock = ClusterClock::new(Quorum::of(1));
        clock.sample(0, clock.estimate_us(), Instant::now());
        let (sent, read_us) = (Instant::now(), clock.estimate_us());
        tokio::time::advance(Duration::from_millis(100)).await;
        clock.sample(0, read_us, sent);
        assert_eq!(clock.estimate_us() - read_us, 100_000);
        // A difference of an hour is outside the bounds of the round trip.
        clock.sample(0, read_us + 3_600_000_000, sent);
        assert_eq!(clock.estimate_us() - read_us, 3_600_000_000);
    }
}
