//! Queues leases that a voting node may lack, and repairs them in the background.
//!
//! One queue is for new leases. The other is for leases that an extension has found missing on a
//! node, or under another ballot, and has failed to repair.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Healer;
use super::sweep::ripe_after;
use crate::nodes::{MAX_VIEWED, PROBE_INTERVAL};
use crate::protocol::node::Agreement;
use crate::protocol::{InspectVote, LeaseHash, LeaseKey, LockKey};

/// Maximum number of leases in a queue. Any others are repaired when they are extended.
const MAX_QUEUED: usize = 4096;

/// A delay queue of leases, with the time at which to check each.
#[derive(Default)]
pub(crate) struct RepairQueue(Mutex<BTreeMap<LeaseKey, Instant>>);

impl RepairQueue {
    /// Queues a lease until even a new grant of it is old enough to be repaired.
    pub(crate) fn add(&self, key: LockKey, lease: LeaseHash, agreement: &Agreement) {
        let mut queue = self.0.lock();
        if queue.len() < MAX_QUEUED {
            queue.insert((key, lease), Instant::now() + ripe_after(agreement));
        }
    }

    /// Queues a lease that is old enough already. One that is queued keeps its time, so frequent
    /// extensions neither postpone a repair nor shorten the pause after a failed one.
    pub(crate) fn add_ripe(&self, key: LockKey, lease: LeaseHash) {
        let mut queue = self.0.lock();
        if queue.len() < MAX_QUEUED {
            queue.entry((key, lease)).or_insert_with(Instant::now);
        }
    }

    fn take_due(&self) -> Vec<LeaseKey> {
        let now = Instant::now();
        let mut queue = self.0.lock();
        let due = queue.extract_if(.., |_, due| *due <= now);
        due.map(|(lease, _)| lease).collect()
    }
}

/// Periodically repairs the leases of a queue, until the healer is dropped.
pub(crate) async fn keep_repairing(healer: Weak<Healer>, queue: Arc<RepairQueue>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(healer) = healer.upgrade() else {
            return;
        };
        healer.repair_due(&queue).await;
    }
}

impl Healer {
    async fn repair_due(&self, queue: &RepairQueue) {
        let now_us = self.cluster.clock.estimate_us();
        for due in queue.take_due().chunks(MAX_VIEWED) {
            let is_wanted = |lease @ (_, hash): &LeaseKey| {
                due.contains(lease) || due.contains(&(LockKey::of_set(*hash), *hash))
            };
            for keys in self.keys_of(due).await.chunks(MAX_VIEWED) {
                let left = self.repair_locks(keys, now_us, is_wanted).await;
                for (key, lease) in left.unwrap_or_else(|_| due.to_vec()) {
                    queue.add(key, lease, &self.cluster.settings.agreement);
                }
            }
        }
    }

    /// Returns the keys to read for these leases, each once. They include the locks of a set,
    /// because its record does not show what blocks them.
    async fn keys_of(&self, leases: &[LeaseKey]) -> Vec<LockKey> {
        let mut keys: BTreeSet<_> = leases.iter().map(|(key, _)| key.clone()).collect();
        let sets: Vec<_> = keys.iter().filter(|key| key.is_set()).cloned().collect();
        for view in self.cluster.all_views(&sets).await.into_iter().flatten() {
            if let InspectVote::Held { members, .. } = view {
                keys.extend(members.iter().cloned());
            }
        }
        keys.into_iter().collect()
    }
}
