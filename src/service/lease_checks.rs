//! Keeps the [lease table](super::leases) true, although other gateways extend and release its
//! leases: by their updates, and by reading the nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::leases::LeaseTable;
use crate::cluster::{GrantId, Presence};
use crate::engine::{Engine, LeaseListener, Notice, Update};
use crate::protocol::{Ballot, LeaseKey, LockKey};

const INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of leases that are read per interval. The end of any others stays unknown.
const MAX_CHECKS: usize = 1024;

/// Checks the leases that are about to expire, until the engine is dropped.
pub(super) async fn keep_checking(engine: Weak<Engine>, table: Arc<LeaseTable>) {
    loop {
        sleep(INTERVAL).await;
        let Some(engine) = engine.upgrade() else {
            return;
        };
        check(&engine, &table, table.in_doubt(MAX_CHECKS)).await;
        table.remove_ended();
    }
}

/// Reads the locks of these leases on the nodes, each once, and updates the table. Returns the cost:
/// the number of locks and holders that were read.
pub(super) async fn check(
    engine: &Engine,
    table: &LeaseTable,
    leases: Vec<(LeaseKey, Ballot)>,
) -> usize {
    let mut by_lock = BTreeMap::<LockKey, Vec<GrantId>>::new();
    for ((key, lease), ballot) in leases {
        by_lock.entry(key).or_default().push((lease, ballot));
    }
    let keys: Vec<_> = by_lock.keys().cloned().collect();
    let (mut unread, mut cost) = (&keys[..], keys.len());
    while !unread.is_empty() {
        let asked = Instant::now();
        let locks = engine.cluster.read_presence(unread).await;
        for (key, lock) in unread.iter().zip(&locks) {
            cost += lock.grants().len();
            // The reply also has the deadlines of the other holders, which saves their own reads.
            let others = lock
                .grants()
                .filter(|grant| lock.get(*grant) != Presence::Gone);
            for grant @ (lease, ballot) in others.chain(by_lock[key].iter().copied()) {
                table.record_presence(&(key.clone(), lease), ballot, lock.get(grant), asked);
            }
        }
        unread = unread.get(locks.len()..).unwrap_or_default();
    }
    cost
}

impl LeaseListener for Weak<LeaseTable> {
    fn receive(&self, update: Update) {
        if let Some(table) = self.upgrade() {
            table.receive(update);
        }
    }

    fn receive_forced(&self, key: &LockKey, notice: &Notice) {
        if let Some(table) = self.upgrade() {
            table.presume_forced(key, notice);
        }
    }
}
