//! Keeps a link to the other gateways through each node, and chooses one for each message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::MAX_GATEWAYS;
use super::wire::Notification;
use crate::cluster::{Cluster, slow_latency};
use crate::nodes::{Batcher, Fault, Mailbox, Message};
use crate::ops::metrics::Metrics;
use crate::protocol::NodeSet;
use crate::protocol::delays::CLAIMANT_RETENTION;
use crate::util::expiring_map::ExpiringMap;

/// The capacity of each link's outgoing queue, and of the shared incoming queue.
const MAX_WAITING: usize = 1024;
/// The delay before a failed link is reopened.
pub(crate) const REOPEN_AFTER: Duration = Duration::from_secs(1);
/// After this time a link counts as stable, and its next failure is logged.
const STABLE: Duration = Duration::from_secs(10);

pub(crate) struct Links {
    /// Identifies this gateway in its messages.
    pub id: u64,
    links: Vec<Link>,
    /// Set when a notification was dropped because no link could carry it.
    has_lost: AtomicBool,
    /// Notified when this gateway may have missed messages, because a link was closed.
    pub gap: Notify,
    /// The peers that report claims, each with the links through which it receives nothing.
    claimants: Mutex<ExpiringMap<u64, NodeSet>>,
    metrics: Arc<Metrics>,
}

/// A message channel to the other gateways through one node.
struct Link {
    node: Arc<Batcher>,
    outgoing: Sender<Message>,
    is_open: watch::Sender<bool>,
}

impl Link {
    fn is_open(&self) -> bool {
        *self.is_open.borrow()
    }

    /// Returns the latency of the node. A slow node gets few batches, so their average can stay far
    /// below the distance that the probes measure.
    fn latency(&self) -> Duration {
        let distance = self.node.health.distance.get();
        self.node.latency().max(distance.unwrap_or_default())
    }
}

impl Links {
    /// Opens a link through every node. Also returns the queue of what arrives through any of them.
    pub(super) fn start(cluster: &Cluster) -> (Arc<Self>, Receiver<Message>) {
        let (received, incoming) = mpsc::channel(MAX_WAITING);
        let link = |node: &Arc<Batcher>| {
            let (outgoing, to_send) = mpsc::channel(MAX_WAITING);
            let link = Link {
                node: Arc::clone(node),
                outgoing,
                is_open: watch::Sender::new(false),
            };
            let mailbox = Mailbox {
                outgoing: to_send,
                incoming: received.clone(),
                is_open: link.is_open.clone(),
                unsent: Vec::new(),
            };
            (link, mailbox)
        };
        let (links, mailboxes): (_, Vec<_>) = cluster.batchers.iter().map(link).unzip();
        let links = Arc::new(Self {
            id: Message::new_sender(),
            links,
            has_lost: AtomicBool::new(false),
            gap: Notify::new(),
            claimants: Mutex::new(ExpiringMap::new(MAX_GATEWAYS, CLAIMANT_RETENTION)),
            metrics: Arc::clone(&cluster.metrics),
        });
        for (index, mailbox) in mailboxes.into_iter().enumerate() {
            tokio::spawn(Arc::clone(&links).keep_open(index, mailbox));
        }
        (links, incoming)
    }

    pub(super) fn is_any_open(&self) -> bool {
        self.links.iter().any(Link::is_open)
    }

    /// Returns whether a link is open, and its node has responded lately.
    pub(crate) fn is_any_working(&self) -> bool {
        let is_working = |link: &Link| link.is_open() && link.node.health.is_promising();
        self.links.iter().any(is_working)
    }

    /// Returns the names of the nodes through which this gateway receives nothing now.
    pub(super) fn unreachable(&self) -> Vec<String> {
        let closed = self.links.iter().filter(|link| !link.is_open());
        closed.map(|link| link.node.name.to_string()).collect()
    }

    /// Records which nodes a peer has reported as [unreachable](Self::unreachable).
    pub(crate) fn record_unreachable(&self, peer: u64, names: &[String]) {
        let nodes = self.links.iter().map(|link| &link.node);
        let closed = nodes.filter(|node| names.iter().any(|name| name == node.name.as_str()));
        let closed = closed.map(|node| node.index).collect();
        self.claimants.lock().insert(peer, closed);
    }

    pub(super) fn publish(&self, notification: &Notification) {
        self.send(self.message(notification));
        self.metrics.peer_messages_sent.inc();
    }

    /// Publishes through every open link whose queue has room.
    pub(super) fn publish_on_all(&self, notification: &Notification) {
        for link in self.links.iter().filter(|link| link.is_open()) {
            let _ = link.outgoing.try_send(self.message(notification));
            self.metrics.peer_messages_sent.inc();
        }
    }

    fn message(&self, notification: &Notification) -> Message {
        Message {
            sender: self.id,
            text: notification.to_string(),
        }
    }

    /// Sends a message over the open link that the most peers reach, and among those avoids slow
    /// nodes. One is enough, because every gateway listens on all nodes. If no link is open yet, as
    /// at startup, queues the message for the first healthy node.
    fn send(&self, message: Message) {
        let mut links = self.links.iter();
        let is_open = |link: &&Link| link.is_open();
        let is_healthy = |link: &&Link| link.node.health.is_promising();
        // Not the fastest link, because each change of the link can reorder messages.
        let slow = slow_latency(links.clone().map(|link| &link.node));
        let link = links
            .clone()
            .filter(is_open)
            .min_by_key(|link| (self.peers_cut_off_from(link), link.latency() > slow))
            .or_else(|| links.find(is_healthy));
        if link.is_none_or(|link| link.outgoing.try_send(message).is_err()) {
            self.has_lost.store(true, Ordering::Relaxed);
        }
    }

    fn peers_cut_off_from(&self, link: &Link) -> usize {
        let claimants = self.claimants.lock();
        let closed = claimants.keys().filter_map(|peer| claimants.get(peer));
        // A peer without a majority cannot use a lock, so it does not need the messages.
        closed
            .filter(|closed| {
                closed.contains(link.node.index) && 2 * closed.len() < self.links.len()
            })
            .count()
    }

    /// Exchanges messages through a node, reconnecting after failures, until the gateway stops.
    async fn keep_open(self: Arc<Self>, index: usize, mut mailbox: Mailbox) {
        let Link { node, is_open, .. } = &self.links[index];
        let mut is_first = true;
        let mut was_refused = false;
        loop {
            let begun = Instant::now();
            let mut opened = is_open.subscribe();
            let fault = {
                let mut exchange = node.node().exchange_messages(&mut mailbox);
                loop {
                    tokio::select! {
                        biased;
                        fault = &mut exchange => break fault,
                        Ok(()) = opened.changed() => {
                            node.health.set_link(None);
                            if !is_first {
                                self.gap.notify_one();
                            }
                            if self.has_lost.swap(false, Ordering::Relaxed) {
                                self.publish(&Notification::Missed);
                            }
                        }
                    }
                }
            };
            if is_open.send_replace(false) {
                self.gap.notify_one();
            }
            // The probes report a node that is down, but not one that refuses only messages.
            let is_refused = matches!(fault, Fault::Refused(_)) && node.health.is_reachable();
            if is_refused && (!was_refused || begun.elapsed() >= STABLE) {
                warn!(node = %node.name, reason = %fault, "cannot exchange notifications with other gateways over this node: if no other node carries them, requests that wait in other gateways may never be served");
            } else {
                debug!(node = %node.name, reason = %fault, "the link to other gateways is down");
            }
            was_refused = is_refused;
            node.health.set_link(Some(fault));
            is_first = false;
            self.send_elsewhere(&mut mailbox);
            sleep(REOPEN_AFTER).await;
            self.send_elsewhere(&mut mailbox);
        }
    }

    /// Resends the unsent messages of a closed link over another link, or drops them if none is
    /// open.
    fn send_elsewhere(&self, mailbox: &mut Mailbox) {
        while let Ok(message) = mailbox.outgoing.try_recv() {
            mailbox.unsent.push(message);
        }
        let has_other = self.is_any_open();
        for message in mailbox.unsent.drain(..) {
            if has_other {
                self.send(message);
            } else {
                self.has_lost.store(true, Ordering::Relaxed);
            }
        }
    }
}
