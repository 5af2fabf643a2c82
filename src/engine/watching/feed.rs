//! Feeds: streams of events for all locks under a prefix.
//!
//! Notifications from this gateway and its peers name the locks that changed. One task inspects
//! those locks and broadcasts their state to all clients that watch the prefix. While there is no
//! feed, no changes are collected.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};
use tokio::time::{Instant, interval, sleep};

use super::Snapshot;
use crate::cluster::Cluster;
use crate::engine::peers::Peers;
use crate::engine::peers::wire::Change;
use crate::protocol::delays::EXPIRY_MARGIN;
use crate::protocol::ending::{LeaseEnd, Verdict};
use crate::protocol::{KeyPrefix, LockKey, LockStatus, QuorumError};

/// The prefixes that are watched through this gateway.
pub(crate) struct Feeds {
    cluster: Arc<Cluster>,
    peers: Arc<Peers>,
    is_open: AtomicBool,
    by_prefix: Mutex<HashMap<KeyPrefix, Watched>>,
    changed: Notify,
}

struct Watched {
    events: broadcast::Sender<FeedEvent>,
    /// The locks that are waiting to be inspected.
    changes: HashMap<LockKey, Pending>,
    /// The held locks, as they were last seen.
    snapshots: HashMap<LockKey, Snapshot>,
    /// The number of holders in `snapshots`.
    holders: usize,
    has_missed: bool,
}

/// What gateways have reported about a lock since its last inspection.
#[derive(Clone, Copy, Default)]
struct Pending {
    /// The change that names the event.
    change: Option<Change>,
    /// The latest end of a lease. Notifications do not say which lease that was.
    end: Option<LeaseEnd>,
}

impl Pending {
    fn add(&mut self, change: Change) {
        match change {
            Change::Released => self.end = Some(LeaseEnd::Released),
            Change::Forced => self.end = Some(LeaseEnd::Forced),
            // Waiters and the renewals of other holders must not hide who came or left.
            Change::Awaited if self.change.is_some() => return,
            Change::Extended if self.change.is_some_and(|last| last != Change::Awaited) => return,
            Change::Acquired | Change::Extended | Change::Expired | Change::Awaited => {}
        }
        self.change = Some(change);
    }

    /// Returns the end of a lease that no notification accounts for.
    fn unreported_end(self, before: &Snapshot, after: &Snapshot) -> Option<Change> {
        let mut endings = after.endings(before, |_| None);
        if !endings.contains(&Verdict::Early) {
            // The reported end may be that of a lease whose deadline has passed since.
            endings = after.endings(before, |_| self.end);
        }
        if endings.contains(&Verdict::Known(LeaseEnd::Expired)) {
            return Some(Change::Expired);
        }
        (self.change.is_none() && !endings.is_empty()).then_some(Change::Released)
    }
}

/// A subscription to the events of the locks under one prefix. Dropping it unsubscribes.
pub(crate) struct Feed(broadcast::Receiver<FeedEvent>);

#[derive(Clone, Debug)]
pub(crate) enum FeedEvent {
    /// A change of a lock, with the lock's state shortly after the change.
    Changed(LockKey, Change, LockStatus),
    /// Some changes may not have been reported.
    Missed,
}

/// Minimum interval between inspections of a watched lock, however often it changes.
pub(super) const SHORTEST_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of pending changes, and of locks whose expiries are tracked, for each prefix.
const MAX_LOCKS: usize = 4096;
/// Maximum number of holders of these locks, at about 70 bytes each.
const MAX_HOLDERS: usize = 16_384;
/// The number of changed locks under one prefix that are inspected concurrently.
const CONCURRENT_INSPECTIONS: usize = 8;
/// The number of events that are buffered for the slowest client. A client that lags further misses
/// events. An event for a lock with many holders takes up to 100 KiB.
const MAX_EVENTS: usize = 64;
/// How often feeds are announced to peers and checked for expired leases.
const TICK: Duration = Duration::from_secs(1);

impl Default for Watched {
    fn default() -> Self {
        Self {
            events: broadcast::Sender::new(MAX_EVENTS),
            changes: HashMap::new(),
            snapshots: HashMap::new(),
            holders: 0,
            has_missed: false,
        }
    }
}

impl Feeds {
    pub(super) fn new(cluster: &Arc<Cluster>, peers: &Arc<Peers>) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            peers: Arc::clone(peers),
            is_open: AtomicBool::new(false),
            by_prefix: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// Subscribes to the events of all locks, or semaphores, under a prefix.
    pub(crate) fn subscribe(self: &Arc<Self>, prefix: KeyPrefix) -> Feed {
        let mut by_prefix = self.by_prefix.lock();
        let events = by_prefix
            .entry(prefix.clone())
            .or_default()
            .events
            .subscribe();
        self.peers.announce_feed(&prefix);
        if !self.is_open.swap(true, Ordering::Relaxed) {
            tokio::spawn(Arc::clone(self).publish_changes());
        }
        Feed(events)
    }

    /// Inspects changed locks and publishes their state. Returns when no feed is left.
    async fn publish_changes(self: Arc<Self>) {
        let mut tick = interval(TICK);
        loop {
            tokio::select! {
                biased;
                _ = tick.tick() => {
                    let mut by_prefix = self.by_prefix.lock();
                    by_prefix.retain(|_, watched| watched.events.receiver_count() > 0);
                    if by_prefix.is_empty() {
                        self.is_open.store(false, Ordering::Relaxed);
                        return;
                    }
                    for (prefix, watched) in &mut *by_prefix {
                        self.peers.announce_feed(prefix);
                        watched.queue_expiries();
                    }
                }
                () = self.changed.notified() => {}
            }
            // Take only a few locks per prefix, so that a busy prefix does not delay the others.
            for (prefix, changes) in self.take_changes() {
                let inspections = changes.iter().map(|(key, _)| self.cluster.inspect(key));
                let states = join_all(inspections).await;
                if let Some(watched) = self.by_prefix.lock().get_mut(&prefix) {
                    for ((key, pending), status) in changes.into_iter().zip(states) {
                        watched.publish(key, pending, status);
                    }
                }
            }
            sleep(SHORTEST_INTERVAL).await;
        }
    }

    /// Queues a changed lock for inspection in every feed whose prefix matches it.
    pub(crate) fn notify(&self, key: &LockKey, change: Option<Change>) {
        if !self.is_open.load(Ordering::Relaxed) {
            return;
        }
        for (prefix, watched) in &mut *self.by_prefix.lock() {
            if !prefix.matches(key) {
                continue;
            }
            if watched.changes.len() < MAX_LOCKS {
                let pending = watched.changes.entry(key.clone()).or_default();
                if let Some(change) = change {
                    pending.add(change);
                }
            } else {
                watched.has_missed = true;
            }
            self.changed.notify_one();
        }
    }

    /// Records when the leases of listed locks expire, so that feeds can report the expiry.
    pub(crate) fn record_listed(&self, locks: &[(LockKey, LockStatus)]) {
        if !self.is_open.load(Ordering::Relaxed) {
            return;
        }
        for (prefix, watched) in &mut *self.by_prefix.lock() {
            for (key, status) in locks.iter().filter(|(key, _)| prefix.matches(key)) {
                watched.remember(key, Snapshot::new(status));
            }
        }
    }

    /// Tells all feeds that notifications may have been lost.
    pub(crate) fn notify_missed(&self) {
        for watched in self.by_prefix.lock().values_mut() {
            watched.has_missed = true;
        }
        self.changed.notify_one();
    }

    /// Removes and returns a few pending changes of each prefix.
    fn take_changes(&self) -> Vec<(KeyPrefix, Vec<(LockKey, Pending)>)> {
        let mut taken = Vec::new();
        for (prefix, watched) in &mut *self.by_prefix.lock() {
            if std::mem::take(&mut watched.has_missed) {
                watched.send(FeedEvent::Missed);
            }
            let changes = watched.changes.extract_if(|_, _| true);
            let changes: Vec<_> = changes.take(CONCURRENT_INSPECTIONS).collect();
            if !watched.changes.is_empty() {
                self.changed.notify_one();
            }
            if !changes.is_empty() {
                taken.push((prefix.clone(), changes));
            }
        }
        taken
    }
}

impl Watched {
    fn publish(&mut self, key: LockKey, pending: Pending, status: Result<LockStatus, QuorumError>) {
        let Ok(status) = status else {
            self.forget(&key);
            self.send(FeedEvent::Missed);
            return;
        };
        let mut unreported = None;
        // While no majority agrees on a holder, the last snapshot stands, unless a lease has ended.
        if status != LockStatus::Contended || pending.end.is_some() {
            let after = Snapshot::new(&status);
            if let Some(before) = self.forget(&key) {
                unreported = pending.unreported_end(&before, &after);
            }
            self.remember(&key, after);
        }
        if let Some(change) = unreported {
            self.send(FeedEvent::Changed(key.clone(), change, status.clone()));
        }
        if let Some(change) = pending.change {
            self.send(FeedEvent::Changed(key, change, status));
        }
    }

    fn send(&self, event: FeedEvent) {
        // Sending fails only if the last subscriber has just left.
        let _ = self.events.send(event);
    }

    /// Keeps the snapshot of a held lock, unless there is one whose changes are still unreported.
    fn remember(&mut self, key: &LockKey, snapshot: Snapshot) {
        let has_room = self.snapshots.len() < MAX_LOCKS && self.holders < MAX_HOLDERS;
        if has_room && snapshot.first_deadline().is_some() && !self.snapshots.contains_key(key) {
            self.holders += snapshot.len();
            self.snapshots.insert(key.clone(), snapshot);
        }
    }

    fn forget(&mut self, key: &LockKey) -> Option<Snapshot> {
        let snapshot = self.snapshots.remove(key)?;
        self.holders -= snapshot.len();
        Some(snapshot)
    }

    /// Queues the locks whose leases are due to have expired for inspection.
    fn queue_expiries(&mut self) {
        let now = Instant::now();
        for (key, snapshot) in &self.snapshots {
            if snapshot
                .first_deadline()
                .is_some_and(|deadline| deadline + EXPIRY_MARGIN <= now)
            {
                self.changes.entry(key.clone()).or_default();
            }
        }
    }
}

impl Feed {
    pub(crate) async fn next(&mut self) -> FeedEvent {
        let event = self.0.recv().await;
        // An error means that the client lagged behind and missed events.
        event.unwrap_or(FeedEvent::Missed)
    }
}
