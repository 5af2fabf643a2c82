//! Tells the peers about the queues: their claims at once, and their lengths from time to time.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::WaitQueues;
use crate::cluster::Cluster;
use crate::engine::peers::Peers;
use crate::protocol::delays::{ANNOUNCE_EVERY, GOSSIP_INTERVAL};

/// How often queues are reported. Shorter waits are left out.
const QUEUE_INTERVAL: Duration = Duration::from_millis(300);

/// The tasks that report. They end when it is dropped.
pub(crate) struct Reporter {
    cluster: Arc<Cluster>,
    queues: Arc<WaitQueues>,
    peers: Arc<Peers>,
}

impl Reporter {
    pub(crate) fn start(
        cluster: &Arc<Cluster>,
        queues: &Arc<WaitQueues>,
        peers: &Arc<Peers>,
    ) -> Arc<Self> {
        let reporter = Arc::new(Self {
            cluster: Arc::clone(cluster),
            queues: Arc::clone(queues),
            peers: Arc::clone(peers),
        });
        if cluster.is_shared() {
            tokio::spawn(keep_claiming(Arc::downgrade(&reporter), Arc::clone(queues)));
        }
        tokio::spawn(keep_publishing(Arc::downgrade(&reporter)));
        reporter
    }

    /// Sends the claims that are due.
    pub(crate) fn send_claims(&self) {
        self.queues.send_due_reports(|mut reports| {
            // A gateway that can grant nothing must not keep the others waiting.
            if !reports.is_empty() && !self.cluster.has_quorum() {
                reports.iter_mut().for_each(|report| report.waited = None);
            }
            self.peers.publish_claims(&reports);
        });
    }
}

/// Sends the claims of the queues to the peers.
async fn keep_claiming(reporter: Weak<Reporter>, queues: Arc<WaitQueues>) {
    loop {
        queues.until_reports_are_due().await;
        let Some(reporter) = reporter.upgrade() else {
            return;
        };
        reporter.send_claims();
    }
}

/// Sends the updates to the peers in batches, with the lengths of the queues.
async fn keep_publishing(reporter: Weak<Reporter>) {
    let mut reported = HashMap::new();
    let (mut reported_at, mut reminded_at) = (Instant::now(), Instant::now());
    loop {
        sleep(GOSSIP_INTERVAL).await;
        let Some(reporter) = reporter.upgrade() else {
            return;
        };
        if reported_at.elapsed() >= QUEUE_INTERVAL {
            reported_at = Instant::now();
            let is_reminder = reminded_at.elapsed() >= ANNOUNCE_EVERY;
            if is_reminder {
                reminded_at = reported_at;
            }
            let lengths = reporter.queues.lengths(QUEUE_INTERVAL);
            reporter
                .peers
                .gossip
                .report(&lengths, &reported, is_reminder);
            reported = lengths;
        }
        reporter.peers.publish_updates();
    }
}
