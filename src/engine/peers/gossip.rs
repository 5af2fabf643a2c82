//! Collects [`Update`]s for the other gateways, so that a busy gateway needs only a few messages per
//! second. Keeps what the others report about their queues.

use std::collections::HashMap;
use std::sync::OnceLock;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::MAX_GATEWAYS;
use super::wire::{Notice, Update};
use crate::protocol::LockKey;
use crate::protocol::delays::ANNOUNCEMENT_LIFETIME;
use crate::util::expiring_map::ExpiringMap;

const MAX_UNSENT: usize = 16_384;
const MAX_QUEUES: usize = 16_384;

/// The receiver of what the engine learns about leases.
pub(crate) trait LeaseListener: Send + Sync {
    /// A gateway has reported the end of a lease.
    fn receive(&self, update: Update);
    /// This gateway or a peer has taken a lock from its holders up to a ballot.
    fn receive_forced(&self, key: &LockKey, notice: &Notice);
}

pub(crate) struct Gossip {
    unsent: Mutex<Vec<Update>>,
    queues: Mutex<ExpiringMap<LockKey, Vec<RemoteQueue>>>,
    pub listener: OnceLock<Box<dyn LeaseListener>>,
}

struct RemoteQueue {
    gateway: u64,
    length: usize,
    reported: Instant,
}

impl Default for Gossip {
    fn default() -> Self {
        Self {
            unsent: Mutex::default(),
            queues: Mutex::new(ExpiringMap::new(MAX_QUEUES, ANNOUNCEMENT_LIFETIME)),
            listener: OnceLock::new(),
        }
    }
}

impl Gossip {
    /// Queues an update for the peers. Drops it if too much is unsent.
    pub(crate) fn send(&self, update: Update) {
        let mut unsent = self.unsent.lock();
        if unsent.len() < MAX_UNSENT {
            unsent.push(update);
        }
    }

    /// Passes an update to this gateway's listener, and queues it for the peers.
    pub(crate) fn broadcast(&self, update: Update) {
        self.send(update.clone());
        if let Some(listener) = self.listener.get() {
            listener.receive(update);
        }
    }

    /// Tells the listener about a notice, if it ends leases.
    pub(crate) fn note(&self, key: &LockKey, notice: &Notice) {
        if let Some(listener) = self.listener.get().filter(|_| notice.is_forced) {
            listener.receive_forced(key, notice);
        }
    }

    pub(super) fn take_unsent(&self) -> Vec<Update> {
        std::mem::take(&mut self.unsent.lock())
    }

    /// Takes an update from a peer. Returns the lock whose number of waiters has changed, if any.
    pub(crate) fn receive(&self, gateway: u64, update: Update) -> Option<LockKey> {
        let Update::Queue { key, length } = update else {
            self.listener.get()?.receive(update);
            return None;
        };
        let before = self.waiters_elsewhere(&key);
        let mut by_lock = self.queues.lock();
        let mut queues = by_lock.remove(&key).unwrap_or_default();
        queues.retain(|queue| queue.gateway != gateway && queue.is_current());
        if length > 0 && queues.len() < MAX_GATEWAYS {
            queues.push(RemoteQueue {
                gateway,
                length,
                reported: Instant::now(),
            });
        }
        by_lock.insert(key.clone(), queues);
        drop(by_lock);
        (before != self.waiters_elsewhere(&key)).then_some(key)
    }

    /// Returns how many requests wait for a lock in other gateways.
    pub(crate) fn waiters_elsewhere(&self, key: &LockKey) -> usize {
        let by_lock = self.queues.lock();
        let queues = by_lock.get(key).into_iter().flatten();
        let current = queues.filter(|queue| queue.is_current());
        current.map(|queue| queue.length).sum()
    }

    /// Reports the queues whose length differs from the one in `reported`, or all of them.
    pub(crate) fn report(
        &self,
        lengths: &HashMap<LockKey, usize>,
        reported: &HashMap<LockKey, usize>,
        is_reminder: bool,
    ) {
        let ended = reported.keys().filter(|key| !lengths.contains_key(key));
        for (key, &length) in lengths.iter().chain(ended.map(|key| (key, &0))) {
            if is_reminder || reported.get(key) != Some(&length) {
                let key = key.clone();
                self.send(Update::Queue { key, length });
            }
        }
    }
}

impl RemoteQueue {
    fn is_current(&self) -> bool {
        self.reported.elapsed() < ANNOUNCEMENT_LIFETIME
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waiters_add_up_over_gateways_until_one_falls_silent() {
        let (gossip, key) = (Gossip::default(), LockKey::new("a").unwrap());
        let changes = |gateway, length| {
            let key = key.clone();
            gossip
                .receive(gateway, Update::Queue { key, length })
                .is_some()
        };
        assert!(changes(1, 2) && changes(2, 3) && changes(3, 1) && changes(3, 0));
        advance(ANNOUNCEMENT_LIFETIME / 2).await;
        assert!(!changes(2, 3));
        assert_eq!(gossip.waiters_elsewhere(&key), 5);
        advance(ANNOUNCEMENT_LIFETIME / 2).await;
        assert_eq!(gossip.waiters_elsewhere(&key), 3);
    }
}
