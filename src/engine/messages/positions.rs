//! Queue positions that the peers could not be told, because no node carried messages.
//!
//! A short request does not outlast an outage, and behind a load balancer its retry goes to a
//! gateway that does not know its position. So the position is sent again after the outage.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::engine::LeaseKey;
use crate::engine::waiting::queue::arrival;
use crate::util::expiring_map::ExpiringMap;

const MAX_POSITIONS: usize = 4096;
/// A little more than the longest request of our clients, which would have outlasted the outage.
const RETENTION: Duration = Duration::from_secs(60);

/// When each caller began to wait.
pub(super) struct UnsentPositions {
    arrivals: Mutex<ExpiringMap<LeaseKey, Instant>>,
    added: Notify,
}

impl Default for UnsentPositions {
    fn default() -> Self {
        Self {
            arrivals: Mutex::new(ExpiringMap::new(MAX_POSITIONS, RETENTION)),
            added: Notify::new(),
        }
    }
}

impl UnsentPositions {
    /// Keeps the position of a request that has `waited` so long, unless an earlier one is known.
    pub(super) fn add(&self, record: LeaseKey, waited: Duration) {
        let since = arrival(waited);
        let mut arrivals = self.arrivals.lock();
        let known = arrivals.remove(&record).unwrap_or(since);
        arrivals.insert(record, known.min(since));
        self.added.notify_one();
    }

    /// Waits until a position has been added since the last call.
    pub(super) async fn added(&self) {
        self.added.notified().await;
    }

    /// Removes all positions, and returns them with the oldest caller first.
    pub(super) fn take(&self) -> Vec<(LeaseKey, Instant)> {
        let mut arrivals = self.arrivals.lock();
        let records: Vec<_> = arrivals.keys().cloned().collect();
        let take = |record| arrivals.remove(&record).map(|since| (record, since));
        let mut positions: Vec<_> = records.into_iter().filter_map(take).collect();
        positions.sort_by_key(|(_, since)| *since);
        positions
    }
}
