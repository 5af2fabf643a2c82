//! Delivers the messages of other gateways. No other code passes one to the queues or the watchers.

use std::sync::Arc;

use tokio::sync::mpsc::Receiver;

use super::notices::Notices;
use super::peers::Peers;
use super::peers::wire::{Audience, Change, Notification, Update};
use super::queue::{WaitQueues, arrival};
use super::requests::Requests;
use super::watching::Watchers;
use crate::cluster::Cluster;
use crate::nodes::Message;

/// The parts of the gateway that a message can reach.
pub(super) struct Inbox {
    pub cluster: Arc<Cluster>,
    pub peers: Arc<Peers>,
    pub queues: Arc<WaitQueues>,
    pub requests: Arc<Requests>,
    pub notices: Arc<Notices>,
    pub watchers: Arc<Watchers>,
}

impl Inbox {
    pub(super) async fn run(self, mut incoming: Receiver<Message>) {
        let links = &self.peers.links;
        loop {
            tokio::select! {
                biased;
                () = links.gap.notified() => self.watchers.feeds.notify_missed(),
                Some(message) = incoming.recv() => self.receive(message).await,
            }
        }
    }

    async fn receive(&self, Message { sender, text }: Message) {
        let links = &self.peers.links;
        if sender == links.id {
            if Notification::is_free(&text) {
                links.note_echo();
            }
        } else if let Some(notification) = Notification::parse(&text) {
            self.deliver(sender, notification).await;
            self.cluster.metrics.peer_messages_received.inc();
        }
    }

    async fn deliver(&self, sender: u64, notification: Notification) {
        let Self {
            peers,
            queues,
            watchers,
            notices,
            ..
        } = self;
        match notification {
            Notification::Watching(key) => peers.interests.watched.add(key),
            Notification::WatchingPrefix(prefix) => peers.interests.feeds.add(prefix),
            Notification::Claims {
                unreachable,
                reports,
            } => {
                peers.links.record_unreachable(sender, &unreachable);
                peers.interests.note_holders(&reports);
                queues.receive_claims(sender, reports, peers.links.travel_time());
            }
            Notification::AdmitReaders(key) => queues.admit_readers(&key),
            Notification::Free(key) => queues.notify_free_elsewhere(&key),
            Notification::Waited { id, waited } => {
                queues.arrivals().keep_position(id, arrival(waited))
            }
            Notification::GivenUp {
                key,
                lease,
                up_to_us,
            } => {
                self.requests.end(&(key, lease), up_to_us).await;
            }
            Notification::Changed(key, change) => watchers.notify(&key, Some(change)),
            Notification::Recheck(key) => watchers.notify(&key, None),
            Notification::Missed => watchers.feeds.notify_missed(),
            Notification::Notice(key, notice) => notices.add(key, Audience::Lock, notice),
            Notification::HolderNotice(key, ballot, notice) => {
                notices.add(key, Audience::Holder(ballot), notice);
            }
            Notification::Updates(updates) => {
                for update in updates {
                    self.deliver_update(sender, update);
                }
            }
        }
    }

    fn deliver_update(&self, sender: u64, update: Update) {
        match update {
            Update::Served(id) => self.queues.arrivals().note_served(&id),
            Update::Reserves { id, stretch } => self.queues.arrivals().keep_stretch(id, stretch),
            Update::Reversed { id, direction } => {
                self.queues.arrivals().keep_reversal(id, direction)
            }
            update => {
                if let Some(key) = self.peers.gossip.receive(sender, update) {
                    self.watchers.feeds.notify(&key, Some(Change::Awaited));
                }
            }
        }
    }
}
