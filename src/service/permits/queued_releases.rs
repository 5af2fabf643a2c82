//! Keeps an acquire behind an earlier release of the same lease that had to wait for its permit.
//!
//! A client may send a release, hang up, and acquire again with the same lease id. If that acquire
//! ran first, the release would free the lock under its holder.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::protocol::{AcquireRequest, LeaseId, LeaseKey, Locks};

/// A channel for each lease, with one receiver for each of its queued releases.
#[derive(Default)]
pub(crate) struct QueuedReleases(Mutex<HashMap<LeaseKey, watch::Sender<()>>>);

/// A guard that counts a release as unfinished until it is dropped.
pub(crate) struct QueuedRelease<'a> {
    releases: &'a QueuedReleases,
    record: LeaseKey,
    receiver: Option<watch::Receiver<()>>,
}

fn record(locks: &Locks, lease: &LeaseId) -> LeaseKey {
    let lease = lease.hash();
    (locks.record_key(lease), lease)
}

impl QueuedReleases {
    pub(crate) fn add(&self, locks: &Locks, lease: &LeaseId) -> QueuedRelease<'_> {
        let record = record(locks, lease);
        let receiver = self.0.lock().entry(record.clone()).or_default().subscribe();
        QueuedRelease {
            releases: self,
            record,
            receiver: Some(receiver),
        }
    }

    /// Waits until no release of the request's lease is unfinished.
    pub(crate) async fn wait_for(&self, request: &AcquireRequest) {
        let lease = request.lease.as_ref().filter(|_| !self.0.lock().is_empty());
        let record = lease.map(|lease| record(&request.locks, lease));
        if let Some(releases) = record.and_then(|record| self.0.lock().get(&record).cloned()) {
            releases.closed().await;
        }
    }
}

impl Drop for QueuedRelease<'_> {
    fn drop(&mut self) {
        let mut releases = self.releases.0.lock();
        drop(self.receiver.take());
        if releases
            .get(&self.record)
            .is_some_and(watch::Sender::is_closed)
        {
            releases.remove(&self.record);
        }
    }
}
