//! Keeps the [lease table](super::leases) true, although other gateways extend and release its
//! leases: by their updates, and by reading the nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::leases::LeaseTable;
use crate::engine::{Engine, LeaseKey, LeaseListener};
use crate::nodes::Update;
use crate::protocol::{Ballot, LockKey};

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

/// Reads the leases on the nodes, and updates the table.
pub(super) async fn check(engine: &Engine, table: &LeaseTable, leases: Vec<(LeaseKey, Ballot)>) {
    let asked = Instant::now();
    let presences = engine.presence(&leases).await;
    for ((key, ballot), presence) in leases.iter().zip(presences) {
        table.found(key, *ballot, presence, asked);
    }
}

impl LeaseListener for Weak<LeaseTable> {
    fn receive(&self, update: Update) {
        if let Some(table) = self.upgrade() {
            table.receive(update);
        }
    }

    fn forced(&self, key: &LockKey, up_to: Ballot) {
        if let Some(table) = self.upgrade() {
            table.end_all_of(key, up_to);
        }
    }
}
