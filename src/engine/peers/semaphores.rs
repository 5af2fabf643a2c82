//! A cache of the names of the semaphores that any gateway has served. Only a lock with such a name
//! needs a read to find out whether its semaphore is held.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::wire::LockUse;
use crate::protocol::LockKey;
use crate::util::expiring_map::ExpiringMap;

/// Maximum number of names. The one that has been unused for the longest time is evicted.
const MAX_NAMES: usize = 16_384;
/// How often a gateway reminds its peers of a busy semaphore, and reads a lock that it has never
/// seen in use.
const INTERVAL: Duration = Duration::from_secs(1);

/// The semaphores, each under the key of the lock with its name.
pub(crate) struct SemaphoreNames(Mutex<ExpiringMap<LockKey, Name>>);

#[derive(Clone, Copy)]
struct Name {
    lock: LockUse,
    reported: Instant,
    /// When a read last showed that nobody holds the lock.
    found_free: Option<Instant>,
}

impl Default for SemaphoreNames {
    fn default() -> Self {
        Self(Mutex::new(ExpiringMap::new(MAX_NAMES, Duration::MAX)))
    }
}

impl SemaphoreNames {
    /// Adds a name, and a use of its lock. Returns whether either is new.
    pub(crate) fn add(&self, key: &LockKey, lock: LockUse) -> bool {
        let mut names = self.0.lock();
        let known = names.get(key).copied().filter(|known| lock <= known.lock);
        let new = Name {
            lock,
            reported: Instant::now(),
            found_free: None,
        };
        names.insert(key.clone(), known.unwrap_or(new));
        known.is_none()
    }

    /// Returns how a lock has been used, or `None` if no semaphore is known to have its name.
    pub(crate) fn lock_use(&self, key: &LockKey) -> Option<LockUse> {
        self.0.lock().get(key).map(|name| name.lock)
    }

    /// Returns whether the grant of a slot has to read this lock.
    pub(crate) fn needs_read(&self, key: &LockKey) -> bool {
        self.0.lock().get(key).is_none_or(|name| match name.lock {
            LockUse::Unseen => name.found_free.is_none_or(|at| at.elapsed() >= INTERVAL),
            LockUse::Exclusive => true,
            LockUse::Shared => false,
        })
    }

    pub(crate) fn note_free(&self, key: &LockKey) {
        let mut names = self.0.lock();
        if let Some(mut name) = names.get(key).copied() {
            name.found_free = Some(Instant::now());
            names.insert(key.clone(), name);
        }
    }

    /// Returns what to remind the peers of, at most once per interval.
    pub(super) fn take_reminder(&self, key: &LockKey) -> Option<LockUse> {
        let mut names = self.0.lock();
        let mut name = *names.get(key)?;
        if name.reported.elapsed() < INTERVAL {
            return None;
        }
        name.reported = Instant::now();
        names.insert(key.clone(), name);
        Some(name.lock)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_semaphore_costs_one_read_and_one_reminder_per_second() {
        let (names, key) = (SemaphoreNames::default(), LockKey::new("gpu").unwrap());
        assert_eq!(names.lock_use(&key), None);
        assert!(names.add(&key, LockUse::Unseen) && names.needs_read(&key));
        names.note_free(&key);
        assert!(!names.add(&key, LockUse::Unseen) && !names.needs_read(&key));
        assert_eq!(names.take_reminder(&key), None);
        advance(INTERVAL).await;
        assert!(names.needs_read(&key));
        assert_eq!(names.take_reminder(&key), Some(LockUse::Unseen));
        assert_eq!(names.take_reminder(&key), None);
    }

    #[tokio::test(start_paused = true)]
    async fn every_slot_reads_a_lock_with_writers_until_it_has_readers() {
        let (names, key) = (SemaphoreNames::default(), LockKey::new("gpu").unwrap());
        assert!(names.add(&key, LockUse::Exclusive));
        names.note_free(&key);
        assert!(names.needs_read(&key));
        assert!(names.add(&key, LockUse::Shared));
        assert!(!names.add(&key, LockUse::Exclusive) && !names.needs_read(&key));
    }
}
