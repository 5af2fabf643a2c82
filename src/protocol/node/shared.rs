//! The record of a shared lock or a semaphore, with its holders.

use std::collections::BTreeMap;
use std::fmt;

use super::HolderRecord;
use crate::protocol::{Holder, LeaseHash, Mode};

/// The holders of a shared lock or a semaphore, stored as `shared LIMIT CLOSED_UNTIL` followed by a
/// line for each holder.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SharedRecord {
    /// The number of slots of a semaphore, 0 for a shared lock.
    pub limit: u16,
    /// New holders are refused until this time, in milliseconds since 1970, because an exclusive
    /// request waits.
    pub closed_until_ms: u64,
    pub holders: BTreeMap<LeaseHash, HolderRecord>,
}

impl SharedRecord {
    pub(super) const PREFIX: &str = "shared ";

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix(Self::PREFIX)?.split_terminator('\n');
        let (limit, closed_until_ms) = lines.next()?.split_once(' ')?;
        Some(Self {
            limit: limit.parse().ok()?,
            closed_until_ms: closed_until_ms.parse().ok()?,
            holders: lines
                .map(|line| HolderRecord::parse(line).map(|holder| (holder.record.lease, holder)))
                .collect::<Option<_>>()?,
        })
    }

    /// Returns the holder whose record lasts longest. Ties go to the greatest lease hash.
    pub(crate) fn longest(&self, now_ms: u64) -> Holder {
        let longest = self.holders.values().max_by_key(|holder| holder.expires_ms);
        longest.map_or_else(Holder::default, |holder| holder.holder(now_ms))
    }

    /// Returns whether no more callers may share the lock. A semaphore is bounded by its slots
    /// instead.
    pub(crate) fn is_full(&self) -> bool {
        self.limit == 0 && self.holders.len() >= usize::from(Mode::MAX_HOLDERS)
    }

    /// Adds a holder, replacing any previous entry of the same lease.
    pub fn put(&mut self, holder: HolderRecord) {
        self.holders.insert(holder.record.lease, holder);
    }

    /// Returns the expiry of the whole record: that of its last holder, or `closed_until_ms` if
    /// later.
    pub(crate) fn expires_ms(&self) -> u64 {
        let expiries = self.holders.values().map(|holder| holder.expires_ms);
        expiries.fold(self.closed_until_ms, u64::max)
    }
}

impl fmt::Display for SharedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}{} {}", Self::PREFIX, self.limit, self.closed_until_ms)?;
        self.holders.values().try_for_each(|holder| {
            writeln!(f, "{} {} {}", holder.expires_ms, holder.slot, holder.record)
        })
    }
}
