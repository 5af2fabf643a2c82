//! Retries releases and cancels on nodes that did not reply, until the record has expired.
//!
//! Dropping a command is safe, because every record expires. A retry only frees the lock earlier.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::ClusterSettings;
use crate::nodes::{Batcher, Call, Receiver};
use crate::ops::metrics::Metrics;
use crate::protocol::Answer;
use crate::protocol::node::{Command, Reply};

/// Maximum number of queued commands per node. On overflow the command at the front is dropped, and
/// its record is left to expire.
const MAX_WAITING: usize = 4096;
/// Maximum number of commands sent to a node per tick, so that a recovering node is not flooded.
const MAX_TRIED: usize = 256;
const TICK: Duration = Duration::from_millis(100);

/// The queue of commands to retry, for all nodes.
pub(crate) struct RetryQueue {
    nodes: Arc<[Arc<Batcher>]>,
    backlogs: Vec<Mutex<Backlog>>,
    settings: ClusterSettings,
    metrics: Arc<Metrics>,
}

/// The commands to retry on one node.
#[derive(Default)]
struct Backlog {
    waiting: VecDeque<Entry>,
    /// The number of commands in flight.
    trying: usize,
}

#[derive(Clone)]
struct Entry {
    command: Arc<Command>,
    /// When retrying stops, because the record has expired.
    give_up: Instant,
    /// Whether this is a cancel that was [forwarded](RetryQueue::forward_cancel) to the node.
    is_forwarded: bool,
}

/// A retry in flight.
struct Retry {
    queue: Arc<RetryQueue>,
    entry: Entry,
}

impl RetryQueue {
    pub(crate) fn start(
        nodes: Arc<[Arc<Batcher>]>,
        settings: ClusterSettings,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        let backlogs = nodes.iter().map(|_| Mutex::default()).collect();
        let queue = Arc::new(Self {
            nodes,
            backlogs,
            settings,
            metrics,
        });
        tokio::spawn(Arc::clone(&queue).keep_trying());
        queue
    }

    /// Retries `command` on `node` until the node replies, or until `give_up`.
    pub(crate) fn push(&self, node: usize, command: Arc<Command>, give_up: Instant) {
        let entry = Entry {
            command,
            give_up,
            is_forwarded: false,
        };
        self.enqueue(&mut self.backlogs[node].lock(), entry);
    }

    /// Forwards a cancel that `node` confirmed late to all other nodes, because a sweep may have
    /// copied the record to them in the meantime.
    fn forward_cancel(&self, node: usize, cancel: &Entry) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let entry = Entry {
                is_forwarded: true,
                ..cancel.clone()
            };
            self.enqueue(&mut self.backlogs[other].lock(), entry);
        }
    }

    fn enqueue(&self, backlog: &mut Backlog, entry: Entry) {
        if backlog.waiting.len() >= MAX_WAITING {
            backlog.waiting.pop_front();
            self.metrics.undo_dropped.inc();
            self.metrics.undo_waiting.dec();
        }
        backlog.waiting.push_back(entry);
        self.metrics.undo_waiting.inc();
    }

    /// Returns whether no retry is queued or in flight for `node`.
    pub(crate) fn is_empty(&self, node: usize) -> bool {
        let backlog = self.backlogs[node].lock();
        backlog.waiting.is_empty() && backlog.trying == 0
    }

    async fn keep_trying(self: Arc<Self>) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            self.remove_expired();
            for node in self.nodes.iter().filter(|node| node.health.is_reachable()) {
                self.send_some(node);
            }
        }
    }

    /// Drops commands for records that have expired, also for nodes that are down.
    fn remove_expired(&self) {
        let now = Instant::now();
        for node in 0..self.nodes.len() {
            let waiting = &mut self.backlogs[node].lock().waiting;
            let before = waiting.len();
            waiting.retain(|entry| now < entry.give_up);
            self.metrics
                .undo_waiting
                .sub((before - waiting.len()) as i64);
        }
    }

    fn send_some(self: &Arc<Self>, node: &Batcher) {
        let distance = node.health.distance.get().unwrap_or_default();
        let timeout = self.settings.longest_call(distance);
        for _ in 0..MAX_TRIED {
            let Some(entry) = self.begin_try(node.index) else {
                return;
            };
            let retry = Arc::new(Retry {
                queue: Arc::clone(self),
                entry: entry.clone(),
            });
            let call = Call {
                command: entry.command,
                receiver: Arc::clone(&retry) as _,
                tag: 0,
                deadline: Instant::now() + timeout,
            };
            if let Err(abstention) = node.submit(call) {
                return retry.receive(node.index, 0, Err(abstention));
            }
        }
    }

    fn begin_try(&self, node: usize) -> Option<Entry> {
        let mut backlog = self.backlogs[node].lock();
        let entry = backlog.waiting.pop_front()?;
        backlog.trying += 1;
        self.metrics.undo_waiting.dec();
        Some(entry)
    }

    fn end_try(&self, node: usize, again: Option<Entry>) {
        let mut backlog = self.backlogs[node].lock();
        backlog.trying -= 1;
        if let Some(entry) = again {
            self.enqueue(&mut backlog, entry);
        }
    }
}

impl Receiver for Retry {
    fn is_waiting(&self, _: u8) -> bool {
        true
    }

    fn receive(self: Arc<Self>, node: usize, _: u8, answer: Answer<Reply>) {
        if let Ok(Reply::Cancel { freed }) = answer
            && (freed || !self.entry.is_forwarded)
        {
            self.queue.forward_cancel(node, &self.entry);
        }
        let again = answer.is_err() && Instant::now() < self.entry.give_up;
        self.queue.end_try(node, again.then(|| self.entry.clone()));
    }
}
