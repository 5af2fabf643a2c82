//! A cache of how recent leases have ended, for holders that ask late or retry.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::engine::LeaseKey;
use crate::expiring_map::ExpiringMap;
use crate::nodes::LeaseEnd;
use crate::protocol::{Ballot, LeaseHash, LockKey, Locks};

const RETENTION: Duration = Duration::from_secs(60);
/// The size of the cache: about 45,000 leases with short keys. The oldest are evicted first.
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// The estimated memory of an entry in addition to its key, in bytes.
const OVERHEAD: usize = 160;
const MAX_FORCED: usize = 2048;

/// The end of a lease.
#[derive(Clone)]
pub(crate) struct Report {
    pub end: LeaseEnd,
    /// The report is about a grant up to this ballot. The lease id may have been used again since.
    pub up_to: Ballot,
    /// The operator's reason for a forced release.
    pub reason: Option<Arc<str>>,
}

impl Report {
    pub(super) fn new(end: LeaseEnd, up_to: Ballot) -> Self {
        Self {
            end,
            up_to,
            reason: None,
        }
    }

    pub(super) fn forced(up_to: Ballot, reason: &str) -> Self {
        Self {
            end: LeaseEnd::Forced,
            up_to,
            reason: Some(reason.into()),
        }
    }
}

/// The latest report for each lock and lease.
pub(crate) struct Reports {
    ordinary: Mutex<ExpiringMap<LeaseKey, Report>>,
    /// Kept apart, so that the releases of a busy gateway do not evict them.
    forced: Mutex<ExpiringMap<LeaseKey, Report>>,
    /// The locks whose forced leases a gateway has just named. Its notice follows at once.
    named: Mutex<ExpiringMap<LockKey, ()>>,
    /// The latest forced release of each lock through a gateway before 0.4.0, which names no lease.
    unnamed: Mutex<ExpiringMap<LockKey, Report>>,
}

impl Default for Reports {
    fn default() -> Self {
        let size = |(key, _): &LeaseKey| key.as_str().len() + OVERHEAD;
        Self {
            ordinary: Mutex::new(ExpiringMap::weighted(MAX_BYTES, RETENTION, size)),
            forced: Mutex::new(ExpiringMap::new(MAX_FORCED, RETENTION)),
            named: Mutex::new(ExpiringMap::new(MAX_FORCED, RETENTION)),
            unnamed: Mutex::new(ExpiringMap::new(MAX_FORCED, RETENTION)),
        }
    }
}

impl Reports {
    /// Adds a report, unless there is one about the same grant or a later one.
    pub(super) fn add(&self, key: LeaseKey, report: Report) {
        let mut reports = match report.end {
            LeaseEnd::Forced => self.forced.lock(),
            LeaseEnd::Released | LeaseEnd::Expired => self.ordinary.lock(),
        };
        if reports
            .get(&key)
            .is_none_or(|known| known.up_to < report.up_to)
        {
            reports.insert(key, report);
        }
    }

    /// Adds the report of a forced release that names its lease.
    pub(super) fn add_named(&self, key: LeaseKey, report: Report) {
        self.named.lock().insert(key.0.clone(), ());
        self.add(key, report);
    }

    /// Adds the notice of a forced release, unless its leases have been named.
    pub(super) fn add_notice(&self, lock: &LockKey, report: Report) {
        if self.named.lock().remove(lock).is_none() {
            self.unnamed.lock().insert(lock.clone(), report);
        }
    }

    /// Returns a recent forced release of one of these locks, of which the leases are unknown.
    pub(super) fn unnamed(&self, locks: &Locks) -> Option<Report> {
        let unnamed = self.unnamed.lock();
        locks
            .keys()
            .iter()
            .find_map(|key| unnamed.get(key))
            .cloned()
    }

    /// Removes the reports about grants before this ballot.
    pub(super) fn forget_before(&self, key: &LeaseKey, ballot: Ballot) {
        for reports in [&self.ordinary, &self.forced] {
            let mut reports = reports.lock();
            if reports.get(key).is_some_and(|known| known.up_to < ballot) {
                reports.remove(key);
            }
        }
    }

    /// Returns the report about the latest grant. A set has been forced if one of its locks has.
    pub(crate) fn get(&self, locks: &Locks, lease: LeaseHash) -> Option<Report> {
        let (ordinary, forced) = (self.ordinary.lock(), self.forced.lock());
        let keys = locks
            .members()
            .iter()
            .cloned()
            .chain([locks.record_key(lease)]);
        keys.map(|key| (key, lease))
            .flat_map(|key| [ordinary.get(&key), forced.get(&key)])
            .flatten()
            .max_by_key(|report| {
                (
                    report.up_to,
                    report.end == LeaseEnd::Forced,
                    report.reason.is_some(),
                )
            })
            .cloned()
    }
}
