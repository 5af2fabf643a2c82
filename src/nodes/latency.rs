//! Latency estimates for a node.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A moving average of latencies.
#[derive(Debug, Default)]
pub(crate) struct LatencyAverage {
    micros: AtomicU64,
}

/// The inverse weight of the newest sample in the moving average.
const LATENCY_WEIGHT: u64 = 16;

impl LatencyAverage {
    /// Adds a latency. If two are added at the same time, one of them may be lost.
    pub(crate) fn observe(&self, latency: Duration) {
        let average = self.micros.load(Ordering::Relaxed);
        let sum = average * (LATENCY_WEIGHT - 1) + latency.as_micros() as u64;
        self.micros.store(sum / LATENCY_WEIGHT, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }
}

/// The latest round trip to a node. Unlike an average, it shows at once that the node has become
/// slow, or fast again.
#[derive(Debug, Default)]
pub(crate) struct LatestRoundTrip {
    micros: AtomicU64,
}

impl LatestRoundTrip {
    pub(crate) fn observe(&self, round_trip: Duration) {
        let micros = round_trip.as_micros() as u64;
        self.micros.store(micros, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }
}

/// Whether a node's writes are slow, through its distance and the sync of its disk. The fastest
/// recent write decides. Unlike an average, it hardly grows while a processor is busy.
#[derive(Debug, Default)]
pub(crate) struct WriteSpeed {
    is_slow: AtomicBool,
    fast_at: Mutex<Option<Instant>>,
}

impl WriteSpeed {
    /// A call that takes this long mostly waits, and costs little processor time in comparison.
    const SLOW: Duration = Duration::from_millis(2);
    /// How long a fast write counts.
    const RETENTION: Duration = Duration::from_secs(10);

    /// Adds the time of a call that has written one lock.
    pub(crate) fn observe(&self, took: Duration) {
        let mut fast_at = self.fast_at.lock();
        if took < Self::SLOW {
            *fast_at = Some(Instant::now());
        }
        let is_slow = fast_at.is_none_or(|time| time.elapsed() > Self::RETENTION);
        self.is_slow.store(is_slow, Ordering::Relaxed);
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }
}

const HIGH_LATENCY: Duration = Duration::from_millis(5);

/// An estimate of the network latency to a node: the shortest recent round trip. Unlike an average,
/// it hardly grows while the node is busy.
#[derive(Debug, Default)]
pub(crate) struct Distance {
    micros: AtomicU64,
}

impl Distance {
    /// Adds a sample. The estimate falls at once, but grows by at most an eighth per sample.
    pub(crate) fn observe(&self, round_trip: Duration) {
        let measured = (round_trip.as_micros() as u64).max(1);
        let distance = match self.micros.load(Ordering::Relaxed) {
            0 => measured,
            known => measured.min(known + known.div_ceil(8)),
        };
        self.micros.store(distance, Ordering::Relaxed);
    }

    /// Returns the estimate, or `None` before the first sample.
    pub(crate) fn get(&self) -> Option<Duration> {
        let micros = self.micros.load(Ordering::Relaxed);
        (micros > 0).then(|| Duration::from_micros(micros))
    }

    /// Returns whether this is a high-latency node: one whose round trip exceeds 5 ms, so that it
    /// is busy for only a small part of each call.
    pub(crate) fn is_far(&self) -> bool {
        self.get().is_some_and(|distance| distance > HIGH_LATENCY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writes_are_slow_only_if_no_recent_one_was_fast() {
        let writes = WriteSpeed::default();
        assert!(!writes.is_slow());
        for (after_s, took_ms, is_slow) in
            [(0, 2, true), (0, 1, false), (9, 50, false), (2, 2, true)]
        {
            tokio::time::advance(Duration::from_secs(after_s)).await;
            writes.observe(Duration::from_millis(took_ms));
            assert_eq!(writes.is_slow(), is_slow);
        }
    }

    #[test]
    fn a_busy_node_does_not_look_far_away() {
        const MS: Duration = Duration::from_millis(1);
        let distance = Distance::default();
        assert_eq!(distance.get(), None);
        for (measured, expected) in [(8, 8), (400, 9), (2, 2), (2, 2)] {
            distance.observe(measured * MS);
            assert_eq!(distance.get(), Some(expected * MS));
        }
    }
}
