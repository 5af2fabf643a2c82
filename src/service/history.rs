//! A history of recent hold times, so that users can see whether a lock is held for unusually long.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::engine::Change;
use crate::protocol::{Ballot, FencingToken, LockKey, OwnerLabel};

/// A bounded cache of the most recent leases of each lock, among those that ended while this gateway ran.
#[derive(Default)]
pub(crate) struct History(Mutex<HashMap<LockKey, VecDeque<EarlierLease>>>);

/// A lease that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EarlierLease {
    pub owner: Option<OwnerLabel>,
    pub held: Duration,
    pub ended: Instant,
    /// How the lease ended: released, expired or forced.
    pub end: Change,
    pub fencing_token: FencingToken,
}

impl EarlierLease {
    pub(super) fn new(
        ballot: Ballot,
        owner: Option<OwnerLabel>,
        held: Duration,
        ended: Instant,
        end: Change,
    ) -> Self {
        Self {
            owner,
            held,
            ended,
            end,
            fencing_token: FencingToken::of(ballot),
        }
    }
}

/// Minimum hold time of a recorded lease. Shorter leases are numerous, and users do not inspect
/// those locks.
const SHORTEST: Duration = Duration::from_secs(1);
const MAX_FOR_LOCK: usize = 8;
/// Maximum number of locks with a history, at about 1 KiB each.
const MAX_LOCKS: usize = 4096;

impl History {
    /// Returns whether a lease that was held for this long is recorded.
    pub(crate) fn records(held: Duration) -> bool {
        held >= SHORTEST
    }

    pub(crate) fn add(&self, key: &LockKey, lease: EarlierLease) {
        if !Self::records(lease.held) {
            return;
        }
        let mut by_lock = self.0.lock();
        if by_lock.len() >= MAX_LOCKS && !by_lock.contains_key(key) {
            forget_half(&mut by_lock);
        }
        let leases = by_lock.entry(key.clone()).or_default();
        // An expiry is noticed late, possibly after the end of the next lease.
        let newer = leases.iter().take_while(|other| {
            other.ended > lease.ended && other.fencing_token > lease.fencing_token
        });
        leases.insert(newer.count(), lease);
        leases.truncate(MAX_FOR_LOCK);
    }

    /// Returns the recent leases of a lock, newest first.
    pub(crate) fn get(&self, key: &LockKey) -> Vec<EarlierLease> {
        let by_lock = self.0.lock();
        by_lock.get(key).into_iter().flatten().cloned().collect()
    }
}

/// Evicts at least half of the locks: those whose latest lease was the shortest.
fn forget_half(by_lock: &mut HashMap<LockKey, VecDeque<EarlierLease>>) {
    let held = |leases: &VecDeque<EarlierLease>| leases.front().map(|lease| lease.held);
    let mut all: Vec<_> = by_lock.values().map(held).collect();
    let middle = all.len() / 2;
    let (_, median, _) = all.select_nth_unstable(middle);
    let median = *median;
    by_lock.retain(|_, leases| median < held(leases));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> LockKey {
        LockKey::new(name).unwrap()
    }

    fn lasted(seconds: u64) -> EarlierLease {
        let held = Duration::from_secs(seconds);
        EarlierLease::new(
            Ballot::default(),
            None,
            held,
            Instant::now(),
            Change::Released,
        )
    }

    fn seconds(history: &History, name: &str) -> Vec<u64> {
        let leases = history.get(&key(name));
        leases.iter().map(|lease| lease.held.as_secs()).collect()
    }

    #[test]
    fn the_last_leases_of_a_lock_are_remembered() {
        let history = History::default();
        assert_eq!(seconds(&history, "a"), [0; 0]);
        (0..=9).for_each(|n| history.add(&key("a"), lasted(n)));
        assert_eq!(seconds(&history, "a"), [9, 8, 7, 6, 5, 4, 3, 2]);
    }

    #[test]
    fn locks_with_short_leases_make_room_for_others() {
        let history = History::default();
        history.add(&key("nightly"), lasted(600));
        for n in 0..3 * MAX_LOCKS {
            history.add(&key(&format!("orders/{n}")), lasted(2));
        }
        assert_eq!(seconds(&history, "nightly"), [600]);
        assert!(history.0.lock().len() <= MAX_LOCKS);
    }
}
