//! A cache of how recent leases have ended, for holders that ask late or retry.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::protocol::ending::LeaseEnd;
use crate::protocol::{Ballot, LeaseHash, LeaseKey, Locks};
use crate::util::expiring_map::ExpiringMap;

const RETENTION: Duration = Duration::from_secs(60);
/// The size of the cache: about 45,000 leases with short keys. The oldest are evicted first.
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// The estimated memory of an entry in addition to its key, in bytes.
const OVERHEAD: usize = 160;
const MAX_FORCED: usize = 2048;

/// The end of a lease.
#[derive(Clone)]
pub(crate) struct RecentEnd {
    pub end: LeaseEnd,
    /// It ends a grant up to this ballot. The lease id may have been used again since.
    pub up_to: Ballot,
    /// The operator's reason for a forced release.
    pub reason: Option<Arc<str>>,
}

impl RecentEnd {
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

/// The latest end for each lock and lease.
pub(crate) struct RecentEnds {
    ordinary: Mutex<ExpiringMap<LeaseKey, RecentEnd>>,
    /// Kept apart, so that the releases of a busy gateway do not evict them.
    forced: Mutex<ExpiringMap<LeaseKey, RecentEnd>>,
}

impl RecentEnds {
    /// A forced release is kept for `max_ttl`, because the rest of a set can stay held that long.
    pub(super) fn new(max_ttl: Duration) -> Self {
        let size = |(key, _): &LeaseKey| key.as_str().len() + OVERHEAD;
        Self {
            ordinary: Mutex::new(ExpiringMap::weighted(MAX_BYTES, RETENTION, size)),
            forced: Mutex::new(ExpiringMap::new(MAX_FORCED, RETENTION.max(max_ttl))),
        }
    }

    /// Adds a report, unless there is one about the same grant or a later one.
    pub(super) fn add(&self, key: LeaseKey, ending: RecentEnd) {
        let mut recent_ends = match ending.end {
            LeaseEnd::Forced => self.forced.lock(),
            LeaseEnd::Released | LeaseEnd::Expired => self.ordinary.lock(),
        };
        if recent_ends
            .get(&key)
            .is_none_or(|known| known.up_to < ending.up_to)
        {
            recent_ends.insert(key, ending);
        }
    }

    /// Removes the ends of grants before this ballot.
    pub(super) fn forget_before(&self, key: &LeaseKey, ballot: Ballot) {
        for recent_ends in [&self.ordinary, &self.forced] {
            let mut recent_ends = recent_ends.lock();
            if recent_ends
                .get(key)
                .is_some_and(|known| known.up_to < ballot)
            {
                recent_ends.remove(key);
            }
        }
    }

    /// Returns the report about the latest grant. A set has been forced if one of its locks has.
    pub(crate) fn get(&self, locks: &Locks, lease: LeaseHash) -> Option<RecentEnd> {
        let (ordinary, forced) = (self.ordinary.lock(), self.forced.lock());
        let keys = locks
            .members()
            .iter()
            .cloned()
            .chain([locks.record_key(lease)]);
        keys.map(|key| (key, lease))
            .flat_map(|key| [ordinary.get(&key), forced.get(&key)])
            .flatten()
            .max_by_key(|ending| {
                (
                    ending.up_to,
                    ending.end == LeaseEnd::Forced,
                    ending.reason.is_some(),
                )
            })
            .cloned()
    }
}
