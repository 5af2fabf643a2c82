//! A node's storage: the records of its locks, change tracking, and removal of expired entries.

use std::collections::BTreeSet;
use std::fmt;

use super::{Batch, Change, Fence, HolderRecord, LockRecord, Marker, SharedRecord, State};
use crate::protocol::{LockKey, Mode};

/// The holder or the holders of a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    Exclusive(LockRecord),
    Shared(SharedRecord),
}

impl Record {
    /// Parses a record. Returns `None` if another program wrote it.
    pub fn parse(text: &str) -> Option<Self> {
        if text.starts_with(SharedRecord::PREFIX) {
            SharedRecord::parse(text).map(Self::Shared)
        } else {
            LockRecord::parse(text).map(Self::Exclusive)
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exclusive(record) => record.fmt(f),
            Self::Shared(shared) => shared.fmt(f),
        }
    }
}

/// The maximum number of expired records that a batch removes. It is more than a batch can add.
const SWEEP: usize = 256;

impl State {
    /// Returns what changed since the last call, so that it can be written to disk.
    pub fn take_changes(&mut self) -> BTreeSet<Change> {
        std::mem::take(&mut self.changes)
    }

    pub fn marker(&self) -> Option<&Marker> {
        self.marker.as_ref()
    }

    pub fn high_water_us(&self) -> u64 {
        self.high_water_us
    }

    /// Returns the record of a lock and its expiry, even if it has expired.
    pub fn lock(&self, key: &LockKey) -> Option<(&Record, u64)> {
        let (record, expires_ms) = self.locks.get(key)?;
        Some((record, *expires_ms))
    }

    /// Returns the fence of a lock and its expiry, even if it has expired.
    pub fn fence(&self, key: &LockKey) -> Option<(Fence, u64)> {
        self.fences.get(key).copied()
    }

    /// Returns the keys of all records of locks, even if they have expired.
    pub(crate) fn locks(&self) -> impl Iterator<Item = &LockKey> {
        self.locks.keys()
    }

    /// Returns whether any lock is held at this time.
    pub(crate) fn has_locks(&self, now_us: u64) -> bool {
        let mut expiries = self.locks.values().map(|(_, expires_ms)| *expires_ms);
        expiries.any(|expires_ms| now_us / 1000 <= expires_ms)
    }

    /// Returns when the last lock expires, or `None` if there is none.
    pub(crate) fn last_lock_expiry_ms(&self) -> Option<u64> {
        self.locks.values().map(|(_, expires_ms)| *expires_ms).max()
    }

    /// Returns whether every lock, fence and quarantine has ended before the high-water mark. A clock
    /// that resumes at this mark is then as good as one that resumes later.
    pub(crate) fn is_at_rest(&self) -> bool {
        let last_expiry_ms = self.expiries.last().map(|(expires_ms, _)| *expires_ms);
        let ready_at_ms = self.marker.as_ref().map(|marker| marker.ready_at_ms);
        last_expiry_ms.max(ready_at_ms) < Some(self.high_water_us / 1000)
    }

    /// Loads the marker and the high-water mark from disk.
    pub fn load_marker(&mut self, marker: Option<Marker>, high_water_us: u64) {
        self.marker = marker;
        self.high_water_us = high_water_us;
    }

    /// Loads a lock from disk.
    pub fn load_lock(&mut self, key: LockKey, record: Record, expires_ms: u64) {
        self.expiries
            .insert((expires_ms, Change::Lock(key.clone())));
        self.locks.insert(key, (record, expires_ms));
    }

    /// Loads a fence from disk.
    pub fn load_fence(&mut self, key: LockKey, fence: Fence, expires_ms: u64) {
        self.expiries
            .insert((expires_ms, Change::Fence(key.clone())));
        self.fences.insert(key, (fence, expires_ms));
    }

    /// Returns the live record of a lock and its expiry. Expired holders of a shared lock are left
    /// out.
    pub(super) fn record(&self, batch: &Batch, key: &LockKey) -> Option<(Record, u64)> {
        let now_ms = batch.now_ms();
        let held = self.locks.get(key).filter(|held| now_ms <= held.1);
        let (mut record, expires_ms) = held?.clone();
        if let Record::Shared(shared) = &mut record {
            shared
                .holders
                .retain(|_, holder| now_ms <= holder.expires_ms);
        }
        Some((record, expires_ms))
    }

    /// Replaces the record of a lease that holds the lock.
    pub(super) fn update_holder(&mut self, batch: &Batch, key: &LockKey, holder: HolderRecord) {
        if let Some((Record::Shared(mut shared), _)) = self.record(batch, key) {
            shared.put(holder);
            self.set_shared(batch, key, shared);
        } else {
            self.set_lock(key, Record::Exclusive(holder.record), holder.expires_ms);
        }
    }

    /// Writes the record of a lease, replacing any previous record of the same lease.
    pub(super) fn put(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        mode: Mode,
        record: LockRecord,
        expires_ms: u64,
    ) {
        if mode == Mode::Exclusive {
            return self.set_lock(key, Record::Exclusive(record), expires_ms);
        }
        let mut shared = match self.record(batch, key) {
            Some((Record::Shared(shared), _)) => shared,
            _ => SharedRecord::default(),
        };
        shared.limit = mode.limit();
        shared.put(HolderRecord {
            expires_ms,
            slot: mode.slot(),
            record,
        });
        self.set_shared(batch, key, shared);
    }

    /// Writes the record of a shared lock, or removes it if it has expired.
    pub(super) fn set_shared(&mut self, batch: &Batch, key: &LockKey, shared: SharedRecord) {
        let expires_ms = shared.expires_ms();
        if expires_ms <= batch.now_ms() {
            self.remove_lock(key);
        } else {
            self.set_lock(key, Record::Shared(shared), expires_ms);
        }
    }

    pub(super) fn set_lock(&mut self, key: &LockKey, record: Record, expires_ms: u64) {
        self.remove_lock(key);
        self.load_lock(key.clone(), record, expires_ms);
    }

    pub(super) fn remove_lock(&mut self, key: &LockKey) {
        let change = Change::Lock(key.clone());
        if let Some((_, expires_ms)) = self.locks.remove(key) {
            self.expiries.remove(&(expires_ms, change.clone()));
        }
        self.changes.insert(change);
    }

    pub(super) fn set_high_water(&mut self, now_us: u64) {
        self.high_water_us = now_us;
        self.changes.insert(Change::HighWater);
    }

    /// Removes up to [`SWEEP`] expired records. Nothing else removes them, so a clock that runs
    /// ahead and comes back between two batches removes nothing.
    pub(super) fn sweep(&mut self, now_us: u64) {
        for _ in 0..SWEEP {
            let Some((expires_ms, expired)) = self.expiries.first().cloned() else {
                return;
            };
            if now_us / 1000 <= expires_ms {
                return;
            }
            self.expiries.pop_first();
            match &expired {
                Change::Lock(key) => drop(self.locks.remove(key)),
                Change::Fence(key) => drop(self.fences.remove(key)),
                Change::Marker | Change::HighWater => {}
            }
            self.changes.insert(expired);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::node::{Agreement, ClusterHash};
    use crate::protocol::{AttemptId, Ballot, HolderLabels, LeaseHash, Lifetime};

    #[test]
    fn expired_records_do_not_count_before_they_are_removed() {
        let record = Record::parse("1795000000000123 - 0123456789abcdef0123456789abcdef ").unwrap();
        let key = |n: usize| LockKey::new(&format!("{n:04}")).unwrap();
        let mut state = State::default();
        for n in 0..=SWEEP {
            state.load_lock(key(n), record.clone(), 1000);
        }
        let at = |now_us| Batch {
            now_us,
            latest_us: now_us,
            agreement: Agreement {
                generation: 1,
                max_ttl: Duration::from_secs(300),
                window: Duration::from_millis(500),
                cluster: ClusterHash::of(["n1"], ""),
            },
            refusal: None,
        };
        state.sweep(1_000_999);
        assert!(state.record(&at(1_000_999), &key(0)).is_some());
        state.sweep(1_001_000);
        assert!(state.lock(&key(0)).is_none());
        assert!(state.lock(&key(SWEEP)).is_some());
        assert!(state.record(&at(1_001_000), &key(SWEEP)).is_none());
    }

    #[test]
    fn a_record_reads_back_what_it_wrote() {
        let text = "1795000000000123 000000000000beef 0123456789abcdef0123456789abcdef worker 7\t7 0 5\na b\nc/d";
        let record = LockRecord {
            ballot: Ballot::from_micros(1_795_000_000_000_123),
            attempt: Some(AttemptId(0xbeef)),
            lease: LeaseHash::parse("0123456789abcdef0123456789abcdef").unwrap(),
            labels: HolderLabels::parse("worker 7"),
            lifetime: Lifetime {
                ends_ms: 7,
                min_hold_until_ms: 0,
                delay_ms: 5,
            },
            members: ["a b", "c/d"]
                .map(|name| LockKey::new(name).unwrap())
                .into(),
        };
        assert_eq!(record.to_string(), text);
        assert_eq!(Record::parse(text), Some(Record::Exclusive(record)));
        for text in [
            "1795000000000123 - 0123456789abcdef0123456789abcdef ",
            "1795000000000123 - 0123456789abcdef0123456789abcdef me\na b",
            "1795000000000123 - 0123456789abcdef0123456789abcdef \t7 0 5\na b",
            "shared 5 0\n1795000000500 3 1795000000000123 000000000000beef 0123456789abcdef0123456789abcdef worker 7\n1795000000400 1 1795000000000124 - 0123456789abcdef0123456789abcdff \n",
            "shared 0 17\n",
        ] {
            assert_eq!(Record::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_record_of_another_program_is_not_parsed() {
        for foreign in [
            "",
            "f3a1c0de",
            "17 x",
            "17 - 0123456789abcdef0123456789abcdef ",
            "1795000000000123 beef 0123456789abcdef0123456789abcdef ",
            "1795000000000123 zz 0123456789abcdef0123456789abcdef ",
            "1795000000000123 - short ",
            "1795000000000123 - 0123456789abcdef0123456789abcdef \na//b",
            "1795000000000123 - 0123456789abcdef0123456789abcdef me\t1 2",
            "shared secret",
            "shared 0 0\nno sharer\n",
        ] {
            assert_eq!(Record::parse(foreign), None, "{foreign:?}");
        }
    }
}
