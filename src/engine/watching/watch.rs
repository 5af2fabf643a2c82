//! Watches single locks. One task per watched lock inspects it and broadcasts its state to all
//! watchers.
//!
//! Change notifications, from this gateway or a peer, only trigger an inspection. Without them, the
//! lock is inspected every second, and when its holder's lease ends. The minimum interval between
//! inspections grows with the number of watchers, because each state is sent to all watchers of the
//! lock.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::feed::{Feeds, SHORTEST_INTERVAL};
use crate::cluster::Cluster;
use crate::engine::peers::Peers;
use crate::engine::peers::wire::Change;
use crate::protocol::delays::{ANNOUNCE_EVERY, EXPIRY_MARGIN};
use crate::protocol::{LockKey, LockStatus, Locks, QuorumError};

/// The locks that are watched through this gateway.
pub struct Watchers {
    cluster: Arc<Cluster>,
    peers: Arc<Peers>,
    by_lock: Mutex<HashMap<LockKey, Arc<Watched>>>,
    /// Counts the watchers: every [`Watch`] holds a clone.
    counted: Arc<()>,
    pub(crate) feeds: Arc<Feeds>,
}

type View = Result<LockStatus, QuorumError>;

#[derive(Default)]
struct Watched {
    changed: Notify,
    /// The result of the latest inspection, and when that inspection started.
    view: watch::Sender<Option<(Instant, View)>>,
}

/// A subscription to the state of a lock. Dropping it unsubscribes.
pub struct Watch {
    since: Instant,
    views: watch::Receiver<Option<(Instant, View)>>,
    _counted: Arc<()>,
}

/// How often a lock is inspected without a notification.
const INTERVAL: Duration = Duration::from_secs(1);
/// Each watcher's contribution to the minimum interval, which takes effect above 100 watchers.
/// Limits the states sent to all watchers together to 10,000 per second.
const INTERVAL_PER_WATCHER: Duration = Duration::from_micros(100);

impl Watchers {
    pub(crate) fn new(cluster: &Arc<Cluster>, peers: &Arc<Peers>) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            peers: Arc::clone(peers),
            by_lock: Mutex::default(),
            counted: Arc::default(),
            feeds: Feeds::new(cluster, peers),
        })
    }

    /// Starts to watch a lock. The first view comes with the next inspection.
    pub fn watch(self: &Arc<Self>, key: &LockKey) -> Watch {
        let since = Instant::now();
        let mut by_lock = self.by_lock.lock();
        let views = match by_lock.entry(key.clone()) {
            Entry::Occupied(watched) => {
                watched.get().changed.notify_one();
                watched.get().view.subscribe()
            }
            Entry::Vacant(new) => {
                let watched = Arc::clone(new.insert(Arc::default()));
                let views = watched.view.subscribe();
                tokio::spawn(Arc::clone(self).poll_lock(key.clone(), watched));
                views
            }
        };
        Watch {
            since,
            views,
            _counted: Arc::clone(&self.counted),
        }
    }

    /// Inspects a lock whenever it may have changed, for as long as it is watched.
    async fn poll_lock(self: Arc<Self>, key: LockKey, watched: Arc<Watched>) {
        let mut announced: Option<Instant> = None;
        loop {
            if announced.is_none_or(|time| time.elapsed() >= ANNOUNCE_EVERY) {
                announced = Some(Instant::now());
                self.peers.announce_watcher(&key);
            }
            let asked = Instant::now();
            let view = self.cluster.inspect(&key).await;
            let end = view.as_ref().ok().and_then(LockStatus::first_end);
            watched.view.send_replace(Some((asked, view)));
            tokio::select! {
                () = watched.view.closed() => {
                    if self.forget(&key) {
                        return;
                    }
                }
                () = wait_for_next_inspection(&watched.changed, end, self.shortest_interval()) => {}
            }
        }
    }

    /// Notifies the watchers of the locks, here and in other gateways.
    pub fn notify_changed(&self, locks: &Locks, change: Change) {
        for key in locks.keys() {
            self.notify(key, Some(change));
            self.peers.notify_changed(key, change);
        }
    }

    /// Makes all watchers read the locks. They report only what they then find changed.
    pub(crate) fn request_recheck(&self, locks: &Locks) {
        for key in locks.keys() {
            self.notify(key, None);
            self.peers.request_recheck(key);
        }
    }

    /// Removes a lock from the map, unless it has a new watcher. Returns whether it was removed.
    fn forget(&self, key: &LockKey) -> bool {
        let mut by_lock = self.by_lock.lock();
        let is_watched = |watched: &Arc<Watched>| watched.view.receiver_count() > 0;
        if by_lock.get(key).is_some_and(is_watched) {
            return false;
        }
        by_lock.remove(key);
        true
    }

    /// Returns the number of clients that watch single locks.
    fn count(&self) -> usize {
        Arc::strong_count(&self.counted) - 1
    }

    fn shortest_interval(&self) -> Duration {
        SHORTEST_INTERVAL.max(INTERVAL_PER_WATCHER * self.count() as u32)
    }

    /// Triggers an inspection. `change` is `None` if the lock only may have changed.
    pub(crate) fn notify(&self, key: &LockKey, change: Option<Change>) {
        self.feeds.notify(key, change);
        // Check the count first, to avoid the mutex when there are no watchers.
        if self.count() > 0
            && let Some(watched) = self.by_lock.lock().get(key)
        {
            watched.changed.notify_one();
        }
    }
}

/// Waits until a lock should be inspected again. `end` is the time until the first lease ends.
async fn wait_for_next_inspection(changed: &Notify, end: Option<Duration>, shortest: Duration) {
    let inspected_at = Instant::now();
    sleep(shortest).await;
    // If the lease is already due to have ended, fall back to the regular interval.
    let end = end.filter(|end| !end.is_zero());
    let pause = end.map_or(INTERVAL, |end| INTERVAL.min(end + EXPIRY_MARGIN));
    tokio::select! {
        () = changed.notified() => {}
        () = sleep_until(inspected_at + pause) => {}
    }
}

impl Watch {
    /// Waits for the next view of the lock. The first one is not older than this watch.
    pub async fn next(&mut self) -> View {
        loop {
            // Cannot fail: the sender outlives this receiver.
            let _ = self.views.changed().await;
            if let Some((asked, view)) = &*self.views.borrow_and_update()
                && self.since <= *asked
            {
                return view.clone();
            }
        }
    }
}
