//! Keeps a link to the other gateways through each node, and chooses one for each message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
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
/// Messages move to a link whose node is nearer by this time, and by a quarter.
const CLEARLY_NEARER: Duration = Duration::from_millis(1);
/// The delay before a failed link is reopened.
pub(crate) const REOPEN_AFTER: Duration = Duration::from_secs(1);
/// After this time a link counts as stable, and its next failure is logged.
const STABLE: Duration = Duration::from_secs(10);

pub(crate) struct Links {
    /// Identifies this gateway in its messages.
    pub id: u64,
    links: Vec<Link>,
    /// The index of the link that has carried the last message.
    current: AtomicUsize,
    /// Set when a notification was dropped because no link could carry it.
    has_lost: AtomicBool,
    /// Notified when this gateway may have missed messages, because a link was closed.
    pub gap: Notify,
    /// Changes whenever a notification of a release has come back to this gateway.
    echoes: watch::Sender<()>,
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

    fn distance(&self) -> Duration {
        self.node.health.distance.get().unwrap_or_default()
    }

    /// Returns the latency of the node. A slow node gets few batches, so their average can stay far
    /// below the distance that the probes measure.
    fn latency(&self) -> Duration {
        self.node.latency().max(self.distance())
    }
}

/// Shows when a node has passed on the notification of a release. The sender gets it too.
pub(crate) struct Echo {
    /// The index of that node.
    pub node: usize,
    echoes: watch::Receiver<()>,
    timeout: Duration,
}

impl Echo {
    /// Waits for the echo, but no longer than a call to its node usually takes. The echo of another
    /// release may end the wait early.
    pub(crate) async fn arrival(mut self) {
        let _ = timeout(self.timeout, self.echoes.changed()).await;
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
            current: AtomicUsize::new(0),
            has_lost: AtomicBool::new(false),
            gap: Notify::new(),
            echoes: watch::Sender::new(()),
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

    /// Publishes the notification of a release, and returns its echo.
    pub(super) fn publish_with_echo(&self, notification: &Notification) -> Echo {
        let echoes = self.echoes.subscribe();
        self.publish(notification);
        let node = &self.current().node;
        Echo {
            node: node.index,
            echoes,
            timeout: node.latency(),
        }
    }

    pub(crate) fn note_echo(&self) {
        self.echoes.send_replace(());
    }

    /// Returns how long a message takes, if that is much more than its handling. Otherwise zero.
    pub(crate) fn travel_time(&self) -> Duration {
        let link = self.current();
        if link.node.health.distance.is_far() {
            link.distance()
        } else {
            Duration::ZERO
        }
    }

    fn current(&self) -> &Link {
        &self.links[self.current.load(Ordering::Relaxed)]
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

    /// Sends a message over one link. That is enough, because every gateway listens on all nodes. If
    /// no link is open yet, as at startup, queues the message for the first healthy node.
    fn send(&self, message: Message) {
        let is_healthy = |link: &&Link| link.node.health.is_promising();
        let link = self.choose().or_else(|| self.links.iter().find(is_healthy));
        if link.is_none_or(|link| link.outgoing.try_send(message).is_err()) {
            self.has_lost.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the working link that the most peers reach. Among those it avoids slow nodes, and takes
    /// a near one. Each change of the link can reorder messages, so the current one stays until
    /// another is clearly better.
    fn choose(&self) -> Option<&Link> {
        let slow = slow_latency(self.links.iter().map(|link| &link.node));
        let current = self.current.load(Ordering::Relaxed);
        let open = self.links.iter().filter(|link| link.is_open());
        let chosen = open.min_by_key(|link| {
            let (distance, cut_off) = (link.distance(), self.peers_cut_off_from(link));
            // A link stays open for a while after its node has fallen silent.
            let is_silent = !link.node.health.is_responding();
            if link.node.index == current {
                (is_silent, cut_off, link.latency() > 2 * slow, distance)
            } else {
                let margin = CLEARLY_NEARER.max(distance / 4);
                (is_silent, cut_off, link.latency() > slow, distance + margin)
            }
        })?;
        self.current.store(chosen.node.index, Ordering::Relaxed);
        Some(chosen)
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
    /// open. Claims are always dropped, because an old one would replace a later report. Their
    /// outbox renews claims, and repeats withdrawals.
    fn send_elsewhere(&self, mailbox: &mut Mailbox) {
        while let Ok(message) = mailbox.outgoing.try_recv() {
            mailbox.unsent.push(message);
        }
        let has_other = self.is_any_open();
        let is_claim = |message: &Message| {
            let notification = Notification::parse(&message.text);
            matches!(notification, Some(Notification::Claims { .. }))
        };
        mailbox.unsent.retain(|message| !is_claim(message));
        for message in mailbox.unsent.drain(..) {
            if has_other {
                self.send(message);
            } else {
                self.has_lost.store(true, Ordering::Relaxed);
            }
        }
    }
}
