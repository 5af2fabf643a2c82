//! Lets a node in quarantine learn the locks that are held, and vote again early.

use std::time::Duration;

use super::{Agreement, Batch, Change, State, micros, millis};
use crate::protocol::{Ballot, LearnedLease, LockKey};

impl Agreement {
    /// Returns how much of a quarantine a rejoin can skip. The rest must elapse, so that the window
    /// refuses every ballot that the node may have forgotten.
    pub fn saved_by_rejoin(&self) -> Duration {
        self.quarantine() - self.vote_lifetime()
    }

    /// Returns the newest ballot that a node can have accepted before its quarantine. Its clock was
    /// then at most `2W + B` ahead of what it showed when the quarantine began.
    pub(crate) fn newest_before(&self, quarantine_ms: u64) -> Ballot {
        let ahead = 3 * self.window + Self::STEP_BACK;
        Ballot::from_micros(1000 * quarantine_ms + micros(ahead))
    }
}

impl State {
    /// Replaces the node's record of a lock with `leases`. Returns false if the node is not in the
    /// quarantine that would last until `ready_at_ms`.
    pub(super) fn learn(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        ready_at_ms: u64,
        leases: &[LearnedLease],
    ) -> bool {
        if !self.is_in_quarantine(batch, ready_at_ms) {
            return false;
        }
        self.replace(batch, key, leases);
        true
    }

    /// Replaces the node's record of a lock with `leases`.
    pub(super) fn replace(&mut self, batch: &Batch, key: &LockKey, leases: &[LearnedLease]) {
        self.remove_lock(key);
        for (lease, copy) in leases {
            let expires_ms = batch.now_ms() + millis(copy.left);
            self.put(batch, key, copy.mode, copy.record(*lease), expires_ms);
            // As after an acquire, a delayed request must not bring back a released lease.
            self.raise_fence_for(batch, key, copy.mode, copy.ballot);
        }
    }

    /// Ends the quarantine that would last until `ready_at_ms`, after the node has learned its
    /// locks. Returns false if the node is not in that quarantine, or if it is too early to end it.
    pub(super) fn rejoin(&mut self, batch: &Batch, ready_at_ms: u64) -> bool {
        let saved = millis(batch.agreement.saved_by_rejoin());
        let is_early = batch.now_ms() + saved < ready_at_ms;
        if is_early || !self.is_in_quarantine(batch, ready_at_ms) {
            return false;
        }
        if let Some(marker) = &mut self.marker {
            marker.ready_at_ms = batch.now_ms();
        }
        self.changes.insert(Change::Marker);
        true
    }

    /// Returns whether the node is in the quarantine that would last until `ready_at_ms`.
    pub(super) fn is_in_quarantine(&self, batch: &Batch, ready_at_ms: u64) -> bool {
        // Just after a quarantine, the clock may step back into it unnoticed. The node must not
        // learn anything then.
        let unnoticed_ms = millis(Agreement::STEP_BACK + Agreement::HIGH_WATER_LAG);
        let marker = self.marker.as_ref();
        batch.now_ms() + unnoticed_ms < ready_at_ms
            && marker.is_some_and(|marker| marker.ready_at_ms == ready_at_ms)
    }
}
