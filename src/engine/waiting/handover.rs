//! Passes a free lock to the next request that waits for it, in this gateway or in another one.

use crate::engine::Engine;
use crate::protocol::{LockKey, Locks};

/// A handover in progress. For each lock, holds the grant count of its wait queue at the start of
/// the release.
pub(crate) struct Handover(Vec<u64>);

impl Engine {
    /// Wakes the next request for each lock as soon as a release has been sent.
    pub(crate) fn begin_handover(&self, locks: &Locks) -> Handover {
        Handover(
            locks
                .keys()
                .iter()
                .map(|key| self.queues.notify_free(key))
                .collect(),
        )
    }

    /// Wakes the waiters again once the release is complete, because their first attempt may have
    /// reached the nodes before it.
    pub(crate) fn complete_handover(&self, locks: &Locks, handover: Handover) {
        for (key, granted) in locks.keys().iter().zip(handover.0) {
            self.queues.notify_free_since(key, granted);
            self.notify_peers(key);
        }
    }

    /// Wakes the next request for each lock, here or in another gateway.
    pub(crate) fn notify_waiters(&self, locks: &Locks) {
        for key in locks.keys() {
            self.queues.notify_free(key);
            self.notify_peers(key);
        }
    }

    /// Tells the peers about a free lock, unless a request here is next and leaves them no room.
    fn notify_peers(&self, key: &LockKey) {
        if !self.queues.is_next_here(key) || self.queues.is_reader_first(key) {
            self.peers.notify_released(key);
        }
    }
}
