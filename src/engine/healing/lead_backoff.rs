//! Exponential backoff for locks on which a lead does not help, as with a very distant node. Their
//! repairs would otherwise keep delaying the releases of all locks.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::protocol::LockKey;
use crate::util::expiring_map::ExpiringMap;

/// Shorter than the pause between two repairs of a queued lease, so bad luck delays nothing.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of locks that are remembered.
const MAX_LOCKS: usize = 4096;

/// The beginning and length of each lock's last pause.
pub(crate) struct LeadBackoff(Mutex<ExpiringMap<LockKey, (Instant, Duration)>>);

impl Default for LeadBackoff {
    fn default() -> Self {
        Self(Mutex::new(ExpiringMap::new(MAX_LOCKS, 2 * LONGEST_PAUSE)))
    }
}

impl LeadBackoff {
    pub(super) fn is_paused(&self, key: &LockKey) -> bool {
        let pauses = self.0.lock();
        pauses
            .get(key)
            .is_some_and(|(since, pause)| since.elapsed() < *pause)
    }

    pub(super) fn record_success(&self, key: &LockKey) {
        self.0.lock().remove(key);
    }

    pub(super) fn record_failure(&self, key: &LockKey) {
        let mut pauses = self.0.lock();
        let pause = pauses.get(key).map_or(FIRST_PAUSE, |(_, last)| 2 * *last);
        pauses.insert(key.clone(), (Instant::now(), pause.min(LONGEST_PAUSE)));
    }
}
