//! Notices to the holders of a lock: an operator asks them to release it, or has released it by
//! force.
//!
//! A notice never ends a lease. It only prompts the holder to extend immediately, and the nodes
//! decide whether the lease still exists.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::peers::Peers;
use super::peers::wire::{Audience, Notice};
use crate::protocol::{Ballot, LockKey, Locks};
use crate::util::expiring_map::ExpiringMap;

/// A notice with its arrival time.
type Received = (Instant, Arc<Notice>);

/// A bounded cache of the latest notice for each lock and audience. Entries do not expire, because
/// a holder may ask for them for as long as its lease lasts.
pub(crate) struct Notices {
    peers: Arc<Peers>,
    by_lock: Mutex<ExpiringMap<(LockKey, Audience), Received>>,
    added: watch::Sender<()>,
}

const MAX_NOTICES: usize = 1024;
/// How long a request outlasts its connection. If a load balancer has closed that, the operator asks
/// again. A holder that renewed in between would count on a whole TTL, and lose its lock earlier.
const WITHDRAWAL_DELAY: Duration = Duration::from_secs(1);

impl Notices {
    pub(super) fn new(peers: &Arc<Peers>) -> Arc<Self> {
        Arc::new(Self {
            peers: Arc::clone(peers),
            by_lock: Mutex::new(ExpiringMap::new(MAX_NOTICES, Duration::MAX)),
            added: watch::Sender::new(()),
        })
    }

    /// Asks the holders to release a lock, for as long as the result is kept.
    pub(super) fn ask_holders(
        self: &Arc<Self>,
        key: &LockKey,
        audience: Audience,
        notice: Notice,
    ) -> ReleaseRequest {
        self.send(key, audience, notice.clone());
        ReleaseRequest {
            notices: Arc::clone(self),
            key: key.clone(),
            audience,
            notice: self
                .latest(key, audience)
                .filter(|latest| **latest == notice),
        }
    }

    /// Sends a notice to the holders of a lock, including those that use other gateways.
    pub(super) fn send(&self, key: &LockKey, audience: Audience, notice: Notice) {
        self.peers.notify_holders(key, audience, &notice);
        self.add(key.clone(), audience, notice);
    }

    /// Passes a notice to the holders that use this gateway.
    pub(super) fn add(&self, key: LockKey, audience: Audience, notice: Notice) {
        if audience == Audience::Lock {
            self.peers.gossip.note(&key, &notice);
        }
        let received = (Instant::now(), Arc::new(notice));
        self.by_lock.lock().insert((key, audience), received);
        self.added.send_replace(());
    }

    /// Returns the latest notice to the holder that has these locks under this ballot.
    pub(crate) fn for_holder(&self, locks: &Locks, ballot: Ballot) -> Option<Received> {
        let by_lock = self.by_lock.lock();
        let audiences = [Audience::Lock, Audience::Holder(ballot)];
        locks
            .keys()
            .iter()
            .flat_map(|key| audiences.map(|audience| by_lock.get(&(key.clone(), audience))))
            .flatten()
            .filter(|(_, notice)| ballot <= notice.up_to)
            .max_by_key(|(arrived, _)| *arrived)
            .cloned()
    }

    fn latest(&self, key: &LockKey, audience: Audience) -> Option<Arc<Notice>> {
        self.by_lock
            .lock()
            .get(&(key.clone(), audience))
            .map(|(_, notice)| Arc::clone(notice))
    }

    /// Returns a receiver that is woken by every notice, for any lock.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.added.subscribe()
    }
}

/// An operator's request to release a lock. Dropping it withdraws the request: otherwise an
/// interrupted one would stop every command of a holder that keeps its lease for hours.
pub(crate) struct ReleaseRequest {
    notices: Arc<Notices>,
    key: LockKey,
    audience: Audience,
    /// The cached notice. That of a repeated request is equal, but another allocation.
    notice: Option<Arc<Notice>>,
}

impl Drop for ReleaseRequest {
    fn drop(&mut self) {
        let (Some(notice), Ok(runtime)) = (self.notice.take(), Handle::try_current()) else {
            return;
        };
        let (notices, key, audience) = (Arc::clone(&self.notices), self.key.clone(), self.audience);
        runtime.spawn(async move {
            sleep(WITHDRAWAL_DELAY).await;
            if notices
                .latest(&key, audience)
                .is_some_and(|latest| Arc::ptr_eq(&latest, &notice))
            {
                // A notice for no holder replaces it.
                let (up_to, notice) = (Ballot::default(), Arc::unwrap_or_clone(notice));
                notices.send(&key, audience, Notice { up_to, ..notice });
            }
        });
    }
}
