//! Tells the peers the position of a request that has ended without its lock, because the client
//! may retry through one of them.
//!
//! A short request does not outlast an outage, and behind a load balancer its retry goes to a
//! gateway that does not know its position. So the position is sent again after the outage.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::WaitQueues;
use super::arrivals::arrival;
use crate::engine::peers::{Peers, REOPEN_AFTER};
use crate::protocol::WaiterId;
use crate::util::expiring_map::ExpiringMap;

const MAX_UNSENT: usize = 4096;
/// A little more than the longest request of our clients, which would have outlasted the outage.
const RETENTION: Duration = Duration::from_secs(60);
/// How often a gateway with unsent positions checks whether a link works again.
const LINK_CHECK_EVERY: Duration = Duration::from_millis(20);
/// So many of them are sent together. All at once, they would fill the links' queues.
const RESEND_BATCH: usize = 64;
const RESEND_PAUSE: Duration = Duration::from_millis(10);

pub(crate) struct PositionSender {
    queues: Arc<WaitQueues>,
    peers: Arc<Peers>,
    /// When each caller began to wait whose position no node could carry.
    unsent: Mutex<ExpiringMap<WaiterId, Instant>>,
    added: Notify,
}

impl PositionSender {
    pub(crate) fn start(queues: &Arc<WaitQueues>, peers: &Arc<Peers>) -> Arc<Self> {
        let sender = Arc::new(Self {
            queues: Arc::clone(queues),
            peers: Arc::clone(peers),
            unsent: Mutex::new(ExpiringMap::new(MAX_UNSENT, RETENTION)),
            added: Notify::new(),
        });
        tokio::spawn(Arc::clone(&sender).keep_resending());
        sender
    }

    /// Sends the position of a request that has `waited` so long.
    pub(crate) fn send(&self, id: WaiterId, waited: Duration) {
        if !self.peers.links.is_any_working() {
            self.keep_unsent(id.clone(), arrival(waited));
        }
        self.peers.notify_waited(id, waited);
    }

    /// Keeps a position, unless an earlier one is known.
    fn keep_unsent(&self, id: WaiterId, since: Instant) {
        let mut unsent = self.unsent.lock();
        let known = unsent.remove(&id).unwrap_or(since);
        unsent.insert(id, known.min(since));
        self.added.notify_one();
    }

    /// Removes all unsent positions, and returns them with the oldest caller first.
    fn take_unsent(&self) -> Vec<(WaiterId, Instant)> {
        let mut unsent = self.unsent.lock();
        let ids: Vec<_> = unsent.keys().cloned().collect();
        let take = |id| unsent.remove(&id).map(|since| (id, since));
        let mut positions: Vec<_> = ids.into_iter().filter_map(take).collect();
        positions.sort_by_key(|(_, since)| *since);
        positions
    }

    /// Sends the positions of requests that have ended in an outage, whenever one is over.
    async fn keep_resending(self: Arc<Self>) {
        loop {
            self.added.notified().await;
            while !self.peers.links.is_any_working() {
                sleep(LINK_CHECK_EVERY).await;
            }
            let positions = self.take_unsent();
            self.resend(&positions).await;
            // The lock may be free already, but some peers reopen their links only within this time.
            sleep(REOPEN_AFTER).await;
            self.resend(&positions).await;
        }
    }

    async fn resend(&self, positions: &[(WaiterId, Instant)]) {
        for batch in positions.chunks(RESEND_BATCH) {
            for (id, since) in batch {
                // The caller may have come back here in the meantime.
                self.queues.arrivals().keep_position(id.clone(), *since);
                self.send(id.clone(), since.elapsed());
            }
            sleep(RESEND_PAUSE).await;
        }
    }
}
