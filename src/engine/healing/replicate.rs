//! Replication: copies new leases to the nodes that were not asked for them.
//!
//! A majority is enough for a grant. The other nodes get the lease after a short delay, so that it
//! survives the loss of nodes in that majority. A lease that is released within the delay is never
//! sent to them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use opentelemetry::Context;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::repair_queue::RepairQueue;
use crate::cluster::Cluster;
use crate::cluster::operation::{self, Question};
use crate::protocol::node::{Acquire, Command, Reply};
use crate::protocol::{
    Abstention, AcquireVote, Answer, Ballot, LeaseBounds, LeaseHash, LeaseKey, LockKey, Locks,
    Metadata, NodeSet, Ttl,
};

/// A granted lease that some nodes do not have yet.
pub(crate) struct Replica {
    /// The command that the other nodes accepted.
    pub acquire: Acquire,
    pub missing: NodeSet,
    pub started: Instant,
    pub ttl: Ttl,
    pub bounds: LeaseBounds,
    /// The trace of the acquire.
    pub trace_context: Context,
}

/// Minimum replication delay. Longer than a critical section that only touches memory or a
/// database.
const SHORTEST_DELAY: Duration = Duration::from_millis(10);
/// Maximum replication delay. Short compared with the minimum TTL of 100 ms.
const LONGEST_DELAY: Duration = Duration::from_millis(40);
/// Limits the delay to a quarter of the window. Nodes refuse ballots that are older than the
/// window, and the rest of it allows for clock differences.
const SHARE_OF_WINDOW: u32 = 4;
/// Leases that are due within this time are sent together.
const TICK: Duration = Duration::from_millis(2);
/// Maximum number of queued leases. Enough for 100,000 grants per second.
const MAX_WAITING: usize = 4096;

/// A delay queue of the leases that have not been replicated yet.
pub(crate) struct Replication {
    cluster: Arc<Cluster>,
    waiting: Mutex<Waiting>,
    /// Wakes the task when there is a lease to copy.
    work: Notify,
    /// The new leases that a node may have refused.
    pub refusals: Arc<RepairQueue>,
}

#[derive(Default)]
struct Waiting {
    by_lease: HashMap<LeaseKey, Replica>,
    /// When each lease is due, in grant order. The ballot distinguishes two grants with the same
    /// lease id.
    due: VecDeque<(Instant, LeaseKey, Ballot)>,
}

impl Replication {
    pub(crate) fn start(cluster: Arc<Cluster>) -> Arc<Self> {
        let replication = Arc::new(Self {
            cluster,
            waiting: Mutex::default(),
            work: Notify::new(),
            refusals: Arc::default(),
        });
        tokio::spawn(Arc::clone(&replication).send_when_due());
        replication
    }

    /// Schedules the replication of a lease. Sends it immediately if it is urgent or the queue is
    /// full.
    pub(crate) fn add(&self, replica: Replica, is_urgent: bool) {
        let lease = (replica.acquire.key.clone(), replica.acquire.lease);
        let mut waiting = self.waiting.lock();
        if is_urgent || waiting.due.len() >= MAX_WAITING {
            // An earlier grant of this lease is obsolete.
            waiting.by_lease.remove(&lease);
            drop(waiting);
            return self.copy(replica, Duration::ZERO);
        }
        // If acquires are slow, releases are slow as well.
        let delay = (3 * self.cluster.latency.get())
            .clamp(SHORTEST_DELAY, LONGEST_DELAY)
            .min(self.cluster.settings.agreement.window / SHARE_OF_WINDOW);
        let ballot = replica.acquire.ballot;
        waiting.by_lease.insert(lease.clone(), replica);
        waiting
            .due
            .push_back((Instant::now() + delay, lease, ballot));
        if waiting.due.len() == 1 {
            self.work.notify_one();
        }
    }

    /// Stops the replication of a lease with a ballot up to `up_to`. Returns the nodes that have
    /// the lease, or `None` if the copies were sent already.
    pub(crate) fn cancel(&self, locks: &Locks, lease: LeaseHash, up_to: Ballot) -> Option<NodeSet> {
        let lease = (locks.record_key(lease), lease);
        let mut waiting = self.waiting.lock();
        let replica = waiting.by_lease.get(&lease)?;
        if up_to < replica.acquire.ballot || *replica.acquire.members != *locks.members() {
            return None;
        }
        let missing = waiting.by_lease.remove(&lease)?.missing;
        Some(NodeSet::all(self.cluster.quorum()).without(missing))
    }

    /// Replicates a lease immediately, if it is still queued. The copies last at least `ttl`, and
    /// carry `metadata` if it is given.
    pub(crate) fn send_now(
        &self,
        key: &LockKey,
        lease: LeaseHash,
        ttl: Duration,
        metadata: Option<&Metadata>,
    ) {
        let replica = self.waiting.lock().by_lease.remove(&(key.clone(), lease));
        if let Some(mut replica) = replica {
            if let Some(metadata) = metadata {
                replica.acquire.labels.metadata = metadata.clone();
            }
            self.copy(replica, ttl);
        }
    }

    /// Replicates all queued leases immediately, ahead of any command that is sent afterwards.
    pub(crate) fn send_all(&self) {
        let replicas: Vec<_> = self.waiting.lock().by_lease.drain().collect();
        for (_, replica) in replicas {
            self.copy(replica, Duration::ZERO);
        }
    }

    /// Returns the time within which healthy nodes have the copies of what any gateway has granted
    /// so far. It allows for a late timer, and for a call that is ahead of the copies.
    pub(crate) fn copy_time(&self) -> Duration {
        2 * LONGEST_DELAY + self.cluster.latency.get()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.lock().by_lease.is_empty()
    }

    async fn send_when_due(self: Arc<Self>) {
        loop {
            let first = self.waiting.lock().due.front().map(|(due, ..)| *due);
            match first {
                Some(due) => sleep_until(due.max(Instant::now() + TICK)).await,
                None => self.work.notified().await,
            }
            while let Some(replica) = self.take_due() {
                self.copy(replica, Duration::ZERO);
            }
        }
    }

    fn take_due(&self) -> Option<Replica> {
        let mut waiting = self.waiting.lock();
        let now = Instant::now();
        while waiting.due.front().is_some_and(|(due, ..)| *due <= now) {
            let (_, lease, ballot) = waiting.due.pop_front()?;
            let replica = waiting.by_lease.get(&lease);
            if replica.is_some_and(|replica| replica.acquire.ballot == ballot) {
                return waiting.by_lease.remove(&lease);
            }
        }
        None
    }

    /// Sends the lease to the nodes that lack it, with its remaining time but at least `ttl`.
    fn copy(&self, replica: Replica, ttl: Duration) {
        let elapsed = replica.started.elapsed();
        let ends = (replica.ttl.get().max(elapsed + ttl))
            .min(replica.bounds.max_lifetime.unwrap_or(Duration::MAX));
        // Apply the same limit that a node applies to an extend.
        let max_ttl = self.cluster.settings.agreement.max_ttl;
        let longest = max_ttl.saturating_sub(replica.bounds.lock_delay);
        let left = ends.saturating_sub(elapsed).min(longest);
        if left.as_millis() == 0 {
            return;
        }
        let (key, lease) = (replica.acquire.key.clone(), replica.acquire.lease);
        let command = Command::Acquire(Acquire {
            ttl: left + replica.bounds.lock_delay,
            ..replica.acquire
        });
        let cluster = Arc::clone(&self.cluster);
        let refusals = Arc::clone(&self.refusals);
        let mut replies = 0;
        let missing = replica.missing.len();
        let count = move |_, answer: Answer<Reply>, _| {
            if answer != Ok(Reply::Acquire(AcquireVote::Accepted)) {
                cluster.metrics.replications_refused.inc();
                let is_down = answer == Err(Abstention::Unreachable);
                if !is_down {
                    refusals.add(key.clone(), lease, &cluster.settings.agreement);
                }
            }
            replies += 1;
            (replies == missing).then_some(())
        };
        let timeout = self.cluster.call_timeout(replica.ttl.get());
        let _in_trace = replica.trace_context.attach();
        let copy = Question::new(&self.cluster, command, timeout, count).only(replica.missing);
        // The result is not needed: the lease is valid without these nodes.
        drop(operation::start(&self.cluster, copy));
    }
}
