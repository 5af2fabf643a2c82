//! Latency estimates for a node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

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
