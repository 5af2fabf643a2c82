//! A table of the leases that this gateway granted, for metrics and per-caller limits. Only the
//! nodes decide whether a lock is held.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::history::{EarlierLease, History};
use crate::auth::CallerId;
use crate::engine::{Change, LeaseKey};
use crate::expiring_map::ExpiringMap;
use crate::ops::metrics::Metrics;
use crate::protocol::{Ballot, LeaseBounds, LeaseHash, LeaseId, LockKey, Locks, OwnerLabel};

/// How long the gateway retains the reason why a lease ended.
pub(super) const ENDING_RETENTION: Duration = Duration::from_secs(60);
/// Maximum number of retained endings, at about 100 bytes each. The oldest are evicted first.
const MAX_ENDINGS: usize = 50_000;

/// The granted leases that have not ended, as far as this gateway knows. An entry can be stale,
/// because a lease may be released through another gateway.
pub(crate) struct LeaseTable {
    /// The maximum number of locks of one caller.
    max_locks: usize,
    state: Mutex<State>,
    pub history: History,
    /// How recent leases have ended, for holders that ask late or retry.
    endings: Mutex<ExpiringMap<LeaseHash, Change>>,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct State {
    leases: HashMap<LeaseKey, Entry>,
    /// The number of locks that each caller holds, or that are reserved after its leases.
    locks: HashMap<CallerId, usize>,
    /// The number of locks per caller that stay reserved after a lease, keyed by the end of the
    /// reservation.
    reserved: BTreeMap<Instant, Vec<(CallerId, usize)>>,
    /// When expired leases were last removed.
    cleaned: Option<Instant>,
}

/// The properties of a lease at the time of its grant.
#[derive(Clone)]
pub(crate) struct LeaseTerms {
    /// When the lease ends, unless it is extended.
    pub until: Instant,
    pub bounds: LeaseBounds,
    pub caller: CallerId,
    pub owner: Option<OwnerLabel>,
    /// The ballot of the grant, if the gateway generated the lease id. In that case there can be no
    /// other grant of this lease.
    pub ballot: Option<Ballot>,
}

struct Entry {
    since: Instant,
    /// The number of locks.
    locks: usize,
    terms: LeaseTerms,
}

/// Maximum number of tracked leases, at about 200 bytes each. Further leases are not counted.
const MAX_LEASES: usize = 100_000;
/// Minimum interval between the scans for expired leases that acquires trigger. A scan blocks all
/// other acquires.
const CLEAN_EVERY: Duration = Duration::from_secs(1);

impl LeaseTable {
    pub(crate) fn new(max_locks: usize, metrics: Arc<Metrics>) -> Self {
        Self {
            max_locks,
            state: Mutex::default(),
            history: History::default(),
            endings: Mutex::new(ExpiringMap::new(MAX_ENDINGS, ENDING_RETENTION)),
            metrics,
        }
    }

    /// Checks that the locks fit within the caller's limit. On failure, returns that limit.
    pub(crate) fn check(
        &self,
        caller: &CallerId,
        locks: &Locks,
        lease: Option<&LeaseId>,
    ) -> Result<(), usize> {
        let more = locks.keys().len();
        let mut state = self.state.lock();
        // A retry gets its existing lease, so it adds no locks.
        let earlier = lease.and_then(|lease| state.leases.get(&key(locks, lease)));
        if earlier
            .is_some_and(|earlier| more <= earlier.locks && Instant::now() < earlier.terms.until)
        {
            return Ok(());
        }
        let has_room = |state: &State| {
            let held = state.locks.get(caller).copied().unwrap_or_default();
            held + more <= self.max_locks
        };
        if has_room(&state) {
            return Ok(());
        }
        self.clean(&mut state);
        has_room(&state).then_some(()).ok_or(self.max_locks)
    }

    /// Records a granted lease.
    pub(crate) fn begin(&self, locks: &Locks, lease: &LeaseId, mut terms: LeaseTerms) {
        let now = Instant::now();
        let mut since = now;
        let mut state = self.state.lock();
        if state.leases.len() >= MAX_LEASES {
            self.clean(&mut state);
            if state.leases.len() >= MAX_LEASES {
                return;
            }
        }
        let key = key(locks, lease);
        if let Some(earlier) = state.leases.remove(&key) {
            state.return_locks_at(&earlier, now);
            if now < earlier.terms.until {
                // A retried acquire changes nothing on the nodes.
                since = earlier.since;
                terms.until = terms.until.max(earlier.terms.until);
                terms.bounds = earlier.terms.bounds;
            } else {
                self.metrics.leases_expired.inc();
            }
        }
        let locks = locks.keys().len();
        *state.locks.entry(terms.caller.clone()).or_default() += locks;
        let new = Entry {
            since,
            locks,
            terms,
        };
        state.leases.insert(key, new);
    }

    pub(crate) fn extend(&self, locks: &Locks, lease: &LeaseId, until: Instant) {
        if let Some(entry) = self.state.lock().leases.get_mut(&key(locks, lease)) {
            entry.terms.until = until;
        }
    }

    /// Returns the only ballot under which the lease can be held, if it is known.
    pub(crate) fn ballot(&self, locks: &Locks, lease: &LeaseId) -> Option<Ballot> {
        let state = self.state.lock();
        state.leases.get(&key(locks, lease))?.terms.ballot
    }

    /// Returns when a lease was granted, unless it has been removed.
    pub(crate) fn began(&self, locks: &Locks, lease: &LeaseId) -> Option<Instant> {
        let state = self.state.lock();
        Some(state.leases.get(&key(locks, lease))?.since)
    }

    /// Returns how a lease ended, if it ended recently.
    pub(crate) fn ending(&self, locks: &Locks, lease: &LeaseId) -> Option<Change> {
        let state = self.state.lock();
        let entry = state.leases.get(&key(locks, lease));
        if entry.is_some_and(|entry| entry.terms.until <= Instant::now()) {
            return Some(Change::Expired);
        }
        self.endings.lock().get(&lease.hash()).copied()
    }

    /// Records that a lease was released.
    pub(crate) fn end(&self, locks: &Locks, lease: &LeaseId) {
        self.endings.lock().insert(lease.hash(), Change::Released);
        let mut state = self.state.lock();
        if let Some(entry) = state.leases.remove(&key(locks, lease)) {
            state.return_locks_at(&entry, entry.since + entry.terms.bounds.min_hold);
            drop(state);
            self.count(locks.keys(), entry, Change::Released);
        }
    }

    /// Records that a forced release ended all leases of the lock, except those that are known to
    /// be above the ballot `up_to`.
    pub(crate) fn end_all_of(&self, key: &LockKey, up_to: Option<Ballot>) {
        let is_ended = |entry: &Entry| up_to.is_none() || entry.terms.ballot <= up_to;
        let mut state = self.state.lock();
        for ((_, lease), entry) in state.take(|of, entry| of == key && is_ended(entry)) {
            self.endings.lock().insert(lease, Change::Forced);
            state.return_locks_at(&entry, Instant::now());
            self.count(std::slice::from_ref(key), entry, Change::Forced);
        }
    }

    /// Adds a released lease to the metrics and the history. A lease that was released after its
    /// TTL counts as expired.
    fn count(&self, locks: &[LockKey], entry: Entry, end: Change) {
        let ended = Instant::now();
        if ended < entry.terms.until {
            let held = ended - entry.since;
            self.metrics.hold_seconds.observe(held.as_secs_f64());
            let earlier = EarlierLease {
                owner: entry.terms.owner,
                held,
                ended,
                end,
            };
            for key in locks {
                self.history.add(key, earlier.clone());
            }
        } else {
            self.metrics.leases_expired.inc();
        }
    }

    /// Updates the metric with the number of leases.
    pub(crate) fn update_metrics(&self) {
        let mut state = self.state.lock();
        self.remove_expired(&mut state, Instant::now());
        self.metrics.leases_held.set(state.leases.len() as i64);
    }

    /// Removes expired leases, at most once per [`CLEAN_EVERY`].
    fn clean(&self, state: &mut State) {
        let now = Instant::now();
        if state.cleaned.is_none_or(|at| at + CLEAN_EVERY <= now) {
            self.remove_expired(state, now);
        }
    }

    fn remove_expired(&self, state: &mut State, now: Instant) {
        state.cleaned = Some(now);
        for ((_, lease), entry) in state.take(|_, entry| entry.terms.until <= now) {
            self.endings.lock().insert(lease, Change::Expired);
            state.return_locks_at(&entry, entry.terms.until + entry.terms.bounds.lock_delay);
            self.metrics.leases_expired.inc();
        }
        while let Some(reserved) = state.reserved.first_entry()
            && *reserved.key() <= now
        {
            for (caller, locks) in reserved.remove() {
                state.return_locks(&caller, locks);
            }
        }
    }
}

impl State {
    /// Removes the leases that `is_ended` selects, and returns them.
    fn take(&mut self, is_ended: impl Fn(&LockKey, &Entry) -> bool) -> Vec<(LeaseKey, Entry)> {
        let ended = self
            .leases
            .extract_if(|(key, _), entry| is_ended(key, entry));
        ended.collect()
    }

    /// Credits the locks of an ended lease back to its caller at `time`, when their reservation
    /// ends.
    fn return_locks_at(&mut self, entry: &Entry, time: Instant) {
        let caller = &entry.terms.caller;
        if time <= Instant::now() {
            self.return_locks(caller, entry.locks);
        } else {
            let reserved = self.reserved.entry(time).or_default();
            reserved.push((caller.clone(), entry.locks));
        }
    }

    fn return_locks(&mut self, caller: &CallerId, locks: usize) {
        if let Some(held) = self.locks.get_mut(caller) {
            *held -= locks;
            if *held == 0 {
                self.locks.remove(caller);
            }
        }
    }
}

fn key(locks: &Locks, lease: &LeaseId) -> LeaseKey {
    let lease = lease.hash();
    (locks.record_key(lease), lease)
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the terms of a lease of caller 1 that ends after `ttl`.
    fn lasting(ttl: Duration) -> LeaseTerms {
        LeaseTerms {
            until: Instant::now() + ttl,
            bounds: LeaseBounds::default(),
            caller: caller(1),
            owner: None,
            ballot: None,
        }
    }

    fn caller(last: u8) -> CallerId {
        CallerId::Address([10, 0, 0, last].into())
    }

    fn table() -> (LeaseTable, Arc<Metrics>) {
        let metrics = Arc::new(Metrics::new().unwrap());
        (LeaseTable::new(3, Arc::clone(&metrics)), metrics)
    }

    fn lock(name: &str) -> Locks {
        LockKey::new(name).unwrap().into()
    }

    fn lease(number: usize) -> LeaseId {
        LeaseId::new(&format!("{number:022}")).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_counts_until_it_is_released_or_expires() {
        let (table, metrics) = table();
        for n in 0..3 {
            table.begin(&lock("a"), &lease(n), lasting(10 * SECOND));
        }
        advance(4 * SECOND).await;
        table.extend(&lock("a"), &lease(1), Instant::now() + 10 * SECOND);
        table.end(&lock("a"), &lease(2));
        table.end(&lock("a"), &lease(2));
        table.update_metrics();
        assert_eq!(metrics.leases_held.get(), 2);
        assert_eq!(metrics.hold_seconds.get_sample_count(), 1);
        assert_eq!(metrics.hold_seconds.get_sample_sum(), 4.0);
        assert_eq!(metrics.leases_expired.get(), 0);
        advance(6 * SECOND).await;
        // This release comes too late.
        table.end(&lock("a"), &lease(0));
        table.update_metrics();
        assert_eq!(metrics.leases_held.get(), 1);
        assert_eq!(metrics.leases_expired.get(), 1);
        assert_eq!(metrics.hold_seconds.get_sample_count(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_forced_release_ends_all_leases_of_the_lock() {
        let (table, metrics) = table();
        for name in ["forced", "other"] {
            table.begin(&lock(name), &lease(0), lasting(SECOND));
        }
        table.end_all_of(&LockKey::new("forced").unwrap(), None);
        assert_eq!(table.state.lock().locks[&caller(1)], 1);
        table.update_metrics();
        assert_eq!(metrics.leases_held.get(), 1);
        assert_eq!(metrics.hold_seconds.get_sample_count(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_locks_of_one_caller_is_bounded() {
        let (table, _) = table();
        let set = Locks::of_set(["a", "b"].map(|name| LockKey::new(name).unwrap()).into());
        let begin = |locks, lease: &LeaseId, ttl| table.begin(locks, lease, lasting(ttl));
        begin(&set, &lease(0), 10 * SECOND);
        let other = lock("d");
        let check = |last, locks| table.check(&caller(last), locks, None);
        assert_eq!(check(1, &other), Ok(()));
        assert_eq!(check(1, &set), Err(3));
        assert_eq!(table.check(&caller(1), &set, Some(&lease(0))), Ok(()));
        assert_eq!(check(2, &set), Ok(()));
        // A retry gets the same lease.
        begin(&set, &lease(0), SECOND);
        begin(&lock("c"), &lease(1), 2 * SECOND);
        assert_eq!(check(1, &other), Err(3));
        advance(2 * SECOND).await;
        assert_eq!(check(1, &other), Ok(()));
        table.end(&set, &lease(0));
        assert!(table.state.lock().locks.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn reserved_locks_count_until_they_are_free() {
        let (table, _) = table();
        let bounds = LeaseBounds {
            min_hold: 2 * SECOND,
            lock_delay: 3 * SECOND,
            ..LeaseBounds::default()
        };
        let held = || {
            table.update_metrics();
            table.state.lock().locks.get(&caller(1)).copied()
        };
        for n in 0..2 {
            let terms = LeaseTerms {
                bounds,
                ..lasting(4 * SECOND)
            };
            table.begin(&lock("a"), &lease(n), terms);
        }
        table.end(&lock("a"), &lease(0));
        assert_eq!(held(), Some(2));
        advance(2 * SECOND).await;
        assert_eq!(held(), Some(1));
        advance(4 * SECOND).await;
        assert_eq!(held(), Some(1));
        advance(SECOND).await;
        assert_eq!(held(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_leases_is_bounded_and_expired_ones_make_room() {
        let (table, _) = table();
        for n in 0..=MAX_LEASES {
            table.begin(&lock("a"), &lease(n), lasting(SECOND));
        }
        assert_eq!(table.state.lock().leases.len(), MAX_LEASES);
        advance(SECOND).await;
        table.begin(&lock("a"), &lease(0), lasting(SECOND));
        assert_eq!(table.state.lock().leases.len(), 1);
    }
}
