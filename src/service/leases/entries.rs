//! The entries of the table, with an index by deadline, so that a periodic check visits only those
//! that are due.

use std::collections::{BTreeSet, HashMap};

use tokio::time::Instant;

use super::entry::Entry;
use crate::protocol::{LeaseKey, LockKey};

#[derive(Default)]
pub(super) struct Entries {
    by_key: HashMap<LeaseKey, Entry>,
    by_deadline: BTreeSet<(Instant, LeaseKey)>,
}

impl Entries {
    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn get(&self, key: &LeaseKey) -> Option<&Entry> {
        self.by_key.get(key)
    }

    /// Returns the entry under which a lease holds a lock, with its key: that lock's, or its set's.
    pub(super) fn find(&self, key @ (lock, lease): &LeaseKey) -> Option<(LeaseKey, &Entry)> {
        if let Some(entry) = self.get(key) {
            return Some((key.clone(), entry));
        }
        let set = (LockKey::of_set(*lease), *lease);
        let entry = self.get(&set)?;
        entry.locks.members().contains(lock).then_some((set, entry))
    }

    /// Returns the keys of all entries that hold this lock. It visits every entry.
    pub(super) fn holding(&self, lock: &LockKey) -> Vec<LeaseKey> {
        let holding = self
            .by_key
            .iter()
            .filter(|(_, entry)| entry.locks.keys().contains(lock));
        holding.map(|(key, _)| key.clone()).collect()
    }

    /// Iterates over the entries whose deadline is not after `time`, the earliest first.
    pub(super) fn due_by(&self, time: Instant) -> impl Iterator<Item = (&LeaseKey, &Entry)> {
        let due = self
            .by_deadline
            .iter()
            .take_while(move |(deadline, _)| *deadline <= time);
        due.map(|(_, key)| (key, &self.by_key[key]))
    }

    /// Adds an entry under a key that has none.
    pub(super) fn insert(&mut self, key: LeaseKey, entry: Entry) {
        self.by_deadline.insert((entry.terms.until, key.clone()));
        let replaced = self.by_key.insert(key, entry);
        debug_assert!(replaced.is_none());
    }

    pub(super) fn remove(&mut self, key: &LeaseKey) -> Option<Entry> {
        let (key, entry) = self.by_key.remove_entry(key)?;
        self.by_deadline.remove(&(entry.terms.until, key));
        Some(entry)
    }

    /// Changes an entry, if there is one, and keeps the index up to date.
    pub(super) fn update(&mut self, key: &LeaseKey, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.by_key.get_mut(key) else {
            return;
        };
        let before = entry.terms.until;
        change(entry);
        if entry.terms.until != before
            && let Some((_, key)) = self.by_deadline.take(&(before, key.clone()))
        {
            self.by_deadline.insert((entry.terms.until, key));
        }
    }
}
