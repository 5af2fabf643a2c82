//! Sends notifications to the other gateways: which locks are awaited or watched here, and how
//! those of the peers change.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

use super::gossip::Gossip;
use super::interests::Interests;
use super::links::{Echo, Links};
use super::wire::{Audience, Change, ClaimReport, Notice, Notification};
use crate::cluster::Cluster;
use crate::nodes::Message;
use crate::protocol::delays::ANNOUNCE_EVERY;
use crate::protocol::{KeyPrefix, LeaseKey, LockKey, WaiterId};

/// Maximum number of updates or claims in one message.
const MAX_PER_MESSAGE: usize = 256;
/// The allowance for differences between two gateways' estimates of the cluster clock. A client may
/// reuse its lease id right after a release, and the release must not count for that new request.
pub(crate) const CLOCK_ERROR_US: u64 = 2_000;
/// The other gateways on the same nodes.
pub(crate) struct Peers {
    pub links: Arc<Links>,
    pub interests: Interests,
    pub gossip: Arc<Gossip>,
    /// When this gateway last reported claims.
    claimed_at: Mutex<Option<Instant>>,
    /// When it last published the list of unreachable nodes on every reachable node.
    broadcast_at: Mutex<Option<Instant>>,
}

impl Peers {
    /// Opens the links. Also returns the queue of the messages that arrive.
    pub(crate) fn start(cluster: &Cluster) -> (Arc<Self>, Receiver<Message>) {
        let (links, incoming) = Links::start(cluster);
        let peers = Self {
            links,
            interests: Interests::default(),
            gossip: Arc::default(),
            claimed_at: Mutex::default(),
            broadcast_at: Mutex::default(),
        };
        (Arc::new(peers), incoming)
    }

    /// Returns whether this gateway has reported claims within the interval of announcements.
    pub(crate) fn has_reported_lately(&self) -> bool {
        self.claimed_at
            .lock()
            .is_some_and(|time| time.elapsed() < ANNOUNCE_EVERY)
    }

    pub(crate) fn publish_claims(&self, reports: &[ClaimReport]) {
        self.interests.note_holders(reports);
        for reports in reports.chunks(MAX_PER_MESSAGE) {
            self.report(reports.to_vec());
        }
    }

    /// Sends one message with reports of claims, and says which links are closed.
    fn report(&self, reports: Vec<ClaimReport>) {
        *self.claimed_at.lock() = Some(Instant::now());
        let unreachable = self.links.unreachable();
        self.broadcast_unreachable_nodes(&unreachable);
        self.links.publish(&Notification::Claims {
            unreachable,
            reports,
        });
    }

    /// Publishes the list of unreachable nodes on every reachable node, at most once every two
    /// seconds. Otherwise two gateways could each keep sending through a node that the other lacks.
    fn broadcast_unreachable_nodes(&self, unreachable: &[String]) {
        let mut last = self.broadcast_at.lock();
        if unreachable.is_empty() || last.is_some_and(|time| time.elapsed() < ANNOUNCE_EVERY) {
            return;
        }
        *last = Some(Instant::now());
        // If a link's queue is full, the next interval makes up for it.
        self.links.publish_on_all(&Notification::Claims {
            unreachable: unreachable.to_vec(),
            reports: Vec::new(),
        });
    }

    /// Tells the peers that waiting readers may pass the writers for a moment.
    pub(crate) fn admit_readers(&self, key: &LockKey) {
        self.links.publish(&Notification::AdmitReaders(key.clone()));
    }

    /// Tells the peers that a lock was released, if it `is_claimed`, or was taken from a queue.
    pub(crate) fn notify_released(&self, key: &LockKey, is_claimed: bool) {
        if self.interests.take_passed_on(key) || is_claimed {
            self.links.publish(&Notification::Free(key.clone()));
        }
    }

    /// Works like [`Self::notify_released`] for a release that begins now.
    pub(crate) fn notify_releasing(&self, key: &LockKey, is_claimed: bool) -> Option<Echo> {
        (is_claimed || self.interests.was_passed_on(key)).then(|| {
            self.links
                .publish_with_echo(&Notification::Free(key.clone()))
        })
    }

    /// Tells the peers that a lease id was released while it held no lock, so that they cancel any
    /// request that still waits with that lease id.
    pub(crate) fn notify_given_up(&self, (key, lease): LeaseKey, up_to_us: u64) {
        self.links.publish(&Notification::GivenUp {
            key,
            lease,
            up_to_us: up_to_us.saturating_sub(CLOCK_ERROR_US),
        });
    }

    /// Tells the peers how long a request waited before it ended without the lock, so that a retry
    /// through a peer keeps its queue position.
    pub(crate) fn notify_waited(&self, id: WaiterId, waited: Duration) {
        self.links.publish(&Notification::Waited { id, waited });
    }

    /// Forwards a notice for the holders of a lock to the peers.
    pub(crate) fn notify_holders(&self, key: &LockKey, audience: Audience, notice: &Notice) {
        let (key, notice) = (key.clone(), notice.clone());
        self.links.publish(&match audience {
            Audience::Lock => Notification::Notice(key, notice),
            Audience::Holder(ballot) => Notification::HolderNotice(key, ballot, notice),
        });
    }

    /// Tells the peers that a lock is watched in this gateway.
    pub(crate) fn announce_watcher(&self, key: &LockKey) {
        self.links.publish(&Notification::Watching(key.clone()));
    }

    /// Tells the peers that all locks under a prefix are watched in this gateway.
    pub(crate) fn announce_feed(&self, prefix: &KeyPrefix) {
        self.links
            .publish(&Notification::WatchingPrefix(prefix.clone()));
    }

    /// Tells the peers that a lock changed, if one of them watches it.
    pub(crate) fn notify_changed(&self, key: &LockKey, change: Change) {
        if self.interests.is_watched(key) {
            self.links
                .publish(&Notification::Changed(key.clone(), change));
        }
    }

    /// Asks the peers to read a lock, if one of them watches it.
    pub(crate) fn request_recheck(&self, key: &LockKey) {
        if self.interests.is_watched(key) {
            self.links.publish(&Notification::Recheck(key.clone()));
        }
    }

    /// Sends the collected updates if a link is open. Feeds do not depend on them, so their loss is
    /// not reported.
    pub(crate) fn publish_updates(&self) {
        for updates in self.gossip.take_unsent().chunks(MAX_PER_MESSAGE) {
            if self.links.is_any_open() {
                self.links.publish(&Notification::Updates(updates.to_vec()));
            }
        }
    }
}
