//! Sends updates and claims to the other gateways in batches, so that a busy gateway needs only a
//! few messages per second.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Engine;
use super::queue::{ANNOUNCE_EVERY, WaitQueues};

/// The longest delay of an update about a lease.
pub(crate) const GOSSIP_INTERVAL: Duration = Duration::from_millis(100);
/// How often queues are reported. Shorter waits are left out.
const QUEUE_INTERVAL: Duration = Duration::from_millis(300);
const MAX_PER_MESSAGE: usize = 256;

/// Sends the updates to the peers, until the engine is dropped.
pub(super) async fn keep_publishing(engine: Weak<Engine>) {
    let mut reported = HashMap::new();
    let (mut reported_at, mut reminded_at) = (Instant::now(), Instant::now());
    loop {
        sleep(GOSSIP_INTERVAL).await;
        let Some(engine) = engine.upgrade() else {
            return;
        };
        if reported_at.elapsed() >= QUEUE_INTERVAL {
            reported_at = Instant::now();
            let is_reminder = reminded_at.elapsed() >= ANNOUNCE_EVERY;
            if is_reminder {
                reminded_at = reported_at;
            }
            let lengths = engine.queues.lengths(QUEUE_INTERVAL);
            engine.gossip.report(&lengths, &reported, is_reminder);
            reported = lengths;
        }
        engine.publish_updates();
    }
}

/// Sends the claims of the queues to the peers, until the engine is dropped.
pub(super) async fn keep_claiming(engine: Weak<Engine>, queues: Arc<WaitQueues>) {
    loop {
        let mut reports = queues.next_reports().await;
        let Some(engine) = engine.upgrade() else {
            return;
        };
        // A gateway that can grant nothing must not keep the others waiting.
        if !reports.is_empty() && !engine.nodes.have_quorum() {
            reports.iter_mut().for_each(|report| report.waited = None);
        }
        for reports in reports.chunks(MAX_PER_MESSAGE) {
            engine.peers.publish_claims(reports.to_vec());
        }
    }
}

impl Engine {
    pub(super) fn publish_updates(&self) {
        for updates in self.gossip.take_unsent().chunks(MAX_PER_MESSAGE) {
            self.peers.publish_updates(updates.to_vec());
        }
    }
}
