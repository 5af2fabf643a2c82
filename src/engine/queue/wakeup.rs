//! Wakes the next request that waits for a free lock, in this gateway or in another one.

use std::sync::Arc;

use super::WaitQueues;
use crate::engine::peers::{Echo, Peers};
use crate::protocol::{LeaseHash, LockKey, Locks};

/// A wakeup in progress.
pub(crate) enum Wakeup {
    /// For each lock, the grant count of its wait queue at the start of the release.
    Locks(Vec<u64>),
    /// The queue knows which slot the release frees.
    Slot(u16),
}

#[derive(Clone)]
pub(crate) struct Wakeups {
    pub queues: Arc<WaitQueues>,
    pub peers: Arc<Peers>,
}

impl Wakeups {
    /// Tells the peers that a release is about to be sent. A message takes longer to reach them than
    /// the release to reach the nodes, so their attempt follows right behind it.
    ///
    /// A slot is not announced, because it may pass to a request here.
    pub(crate) fn announce(&self, locks: &Locks) -> Option<Echo> {
        let mut last_echo = None;
        for key in locks.keys() {
            if !key.is_semaphore() && self.may_be_next_elsewhere(key) {
                let is_claimed = self.queues.is_claimed(key);
                last_echo = self.peers.notify_releasing(key, is_claimed).or(last_echo);
            }
        }
        last_echo
    }

    /// Works like [`Self::begin`] for a `release` that is sent when it is dropped. If a request here
    /// is next, it does so just before its attempt, so that the nodes sync once for both.
    pub(crate) fn hand_over(
        &self,
        locks: &Locks,
        lease: Option<LeaseHash>,
        release: impl Send + 'static,
    ) -> Wakeup {
        let next = self.queues.hold_release(locks, release);
        let wakeup = self.begin(locks, lease);
        if let Some(next) = next {
            next.wake.notify_one();
        }
        wakeup
    }

    /// Wakes the next request for each lock as soon as a release has been sent.
    pub(crate) fn begin(&self, locks: &Locks, lease: Option<LeaseHash>) -> Wakeup {
        if let ([key], Some(lease)) = (locks.keys(), lease)
            && let Some(slot) = self.queues.pass_slot(key, lease)
        {
            return Wakeup::Slot(slot);
        }
        let keys = locks.keys().iter();
        Wakeup::Locks(keys.map(|key| self.queues.notify_free(key)).collect())
    }

    /// Wakes the waiters again once the release is complete, because their first attempt may have
    /// reached the nodes before it.
    pub(crate) fn complete(&self, locks: &Locks, wakeup: Wakeup) {
        match wakeup {
            Wakeup::Locks(counts) => {
                for (key, granted) in locks.keys().iter().zip(counts) {
                    self.queues.notify_free_since(key, granted);
                    self.notify_peers(key);
                }
            }
            Wakeup::Slot(slot) => {
                let key = &locks.keys()[0];
                if !self.queues.is_slot_taken_here(key, slot) {
                    self.queues.notify_free(key);
                    self.notify_released(key);
                }
            }
        }
    }

    /// Wakes the next request for each lock, here or in another gateway.
    pub(crate) fn notify_waiters(&self, locks: &Locks) {
        for key in locks.keys() {
            self.queues.notify_free(key);
            self.notify_peers(key);
        }
    }

    fn notify_peers(&self, key: &LockKey) {
        if self.may_be_next_elsewhere(key) {
            self.notify_released(key);
        }
    }

    /// Returns false if a request here is next, and leaves the peers no room.
    fn may_be_next_elsewhere(&self, key: &LockKey) -> bool {
        !self.queues.is_next_here(key) || self.queues.is_reader_first(key)
    }

    fn notify_released(&self, key: &LockKey) {
        self.peers.notify_released(key, self.queues.is_claimed(key));
    }
}
