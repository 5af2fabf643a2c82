//! The locks that peers have announced their interest in, so that no message is sent about others.

use std::hash::Hash;

use parking_lot::Mutex;

use super::wire::{Advance, ClaimReport};
use crate::protocol::delays::ANNOUNCEMENT_LIFETIME;
use crate::protocol::{KeyPrefix, LockKey};
use crate::util::expiring_map::ExpiringMap;

/// Maximum size of each set of announced keys or prefixes, in bytes.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// The estimated memory of an entry in addition to its key, in bytes.
const OVERHEAD: usize = 64;

#[derive(Default)]
pub(crate) struct Interests {
    /// The locks that a queue with a claim has taken, until their release.
    passed_on: Announced<LockKey>,
    /// The locks that are watched in other gateways.
    pub watched: Announced<LockKey>,
    /// The prefixes that are watched in other gateways.
    pub feeds: Announced<KeyPrefix>,
}

impl Interests {
    /// Notes the locks that these reports show as taken. Every gateway that hears of
    /// such a grant waits for a message about its release, even if its own claim is still on its way.
    pub(crate) fn note_holders(&self, reports: &[ClaimReport]) {
        let taken = reports
            .iter()
            .filter(|report| report.advance == Advance::TookLock);
        taken.for_each(|report| self.passed_on.add(report.key.clone()));
    }

    pub(super) fn was_passed_on(&self, key: &LockKey) -> bool {
        self.passed_on.0.lock().get(key).is_some()
    }

    /// Returns whether a lock was passed on, and forgets that.
    pub(super) fn take_passed_on(&self, key: &LockKey) -> bool {
        self.passed_on.0.lock().remove(key).is_some()
    }

    pub(super) fn is_watched(&self, key: &LockKey) -> bool {
        self.watched.0.lock().get(key).is_some()
            || self.feeds.0.lock().keys().any(|prefix| prefix.matches(key))
    }
}

/// A set of keys or prefixes, each of which expires unless it is announced again.
pub(crate) struct Announced<K>(Mutex<ExpiringMap<K, ()>>);

impl<K: Eq + Hash + AsRef<str>> Default for Announced<K> {
    fn default() -> Self {
        let size = |key: &K| key.as_ref().len() + OVERHEAD;
        let map = ExpiringMap::weighted(MAX_BYTES, ANNOUNCEMENT_LIFETIME, size);
        Self(Mutex::new(map))
    }
}

impl<K: Eq + Hash> Announced<K> {
    pub(crate) fn add(&self, key: K) {
        self.0.lock().insert(key, ());
    }
}
