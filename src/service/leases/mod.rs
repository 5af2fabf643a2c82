//! A table of the leases that this gateway granted, for metrics and per-caller limits. Only the
//! nodes decide whether a lock is held.
//!
//! Other gateways may extend and release these leases. So a lease counts as expired only if it was
//! held shortly before its deadline, is gone afterwards, and no gateway has reported its release.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::audit_entry::Expiry;
use super::history::{EarlierLease, History};
use super::quota::Quota;
use crate::auth::CallerId;
use crate::engine::{Change, GOSSIP_INTERVAL, Gossip, LeaseKey, Presence};
use crate::expiring_map::ExpiringMap;
use crate::nodes::{LeaseEnd, Update};
use crate::ops::metrics::Metrics;
use crate::protocol::{Ballot, LeaseBounds, LeaseHash, LeaseId, LockKey, Locks, OwnerLabel};

/// How long the gateway retains the reason why a lease ended.
pub(super) const ENDING_RETENTION: Duration = Duration::from_secs(60);
/// Maximum number of retained endings, at about 100 bytes each. The oldest are evicted first.
const MAX_ENDINGS: usize = 50_000;
/// Maximum number of tracked leases, at about 300 bytes each. Further leases are not counted.
const MAX_LEASES: usize = 100_000;
/// How shortly before its deadline a lease must have been held to count as expired.
const LAST_MOMENT: Duration = Duration::from_millis(750);
/// How long an ended lease waits for the update that reports its release.
const GRACE: Duration = GOSSIP_INTERVAL.saturating_mul(3);
/// The allowance for differences between two gateways' estimates of the cluster clock.
const CLOCK_ERROR_US: u64 = 2_000;

/// The granted leases that have not ended, as far as this gateway knows.
pub(crate) struct LeaseTable {
    entries: Mutex<Entries>,
    quota: Arc<Quota>,
    pub history: History,
    /// How recent leases have ended, for holders that ask late or retry.
    endings: Mutex<ExpiringMap<LeaseHash, Change>>,
    /// `None` on an embedded node, which has no other gateway.
    peers: Option<Arc<Gossip>>,
    metrics: Arc<Metrics>,
}

type Entries = HashMap<LeaseKey, Entry>;

/// The properties of a lease at the time of its grant.
pub(crate) struct LeaseTerms {
    pub since: Instant,
    /// When the lease ends, unless it is extended.
    pub until: Instant,
    pub bounds: LeaseBounds,
    pub caller: CallerId,
    pub owner: Option<OwnerLabel>,
    pub ballot: Ballot,
    /// Whether the gateway generated the lease id. Then there can be no other grant of this lease.
    pub is_only_grant: bool,
    /// What the audit log needs for an expiry, if that log is on.
    pub expiry: Option<Box<Expiry>>,
}

struct Entry {
    locks: Locks,
    terms: LeaseTerms,
    seen: Seen,
}

/// The latest evidence about a lease.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Seen {
    HeldAt(Instant),
    /// It was held at the last moment, and is gone.
    Expired,
    /// It is gone, and may have been released through another gateway.
    Gone,
}

impl LeaseTable {
    pub(super) fn new(
        quota: Arc<Quota>,
        peers: Option<Arc<Gossip>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            quota,
            entries: Mutex::default(),
            history: History::default(),
            endings: Mutex::new(ExpiringMap::new(MAX_ENDINGS, ENDING_RETENTION)),
            peers,
            metrics,
        }
    }

    /// Returns whether the lease holds at least as many locks as these.
    pub(crate) fn is_held(&self, locks: &Locks, lease: &LeaseId) -> bool {
        let entries = self.entries.lock();
        entries
            .get(&key(locks, lease))
            .is_some_and(|entry| entry.is_held() && entry.locks.keys().len() >= locks.keys().len())
    }

    /// Records a granted lease. A replayed one is left to the gateway that granted it.
    pub(crate) fn begin(&self, locks: &Locks, lease: &LeaseId, terms: LeaseTerms, is_new: bool) {
        let key = key(locks, lease);
        let mut entries = self.entries.lock();
        if let Some(earlier) = entries.get_mut(&key) {
            if earlier.terms.ballot == terms.ballot {
                // A retried acquire changes nothing on the nodes.
                return;
            }
            let seen = self.absent(earlier);
            let at = earlier.terms.until.min(Instant::now());
            self.remove(&mut entries, &key, seen.end(), at);
        }
        if !is_new || entries.len() >= MAX_LEASES {
            return;
        }
        self.quota.charge(
            terms.caller.clone(),
            key.clone(),
            terms.ballot,
            locks.keys().len(),
        );
        let entry = Entry {
            locks: locks.clone(),
            terms,
            seen: Seen::HeldAt(Instant::now()),
        };
        entries.insert(key, entry);
    }

    pub(crate) fn extend(&self, locks: &Locks, lease: &LeaseId, until: Instant) {
        if let Some(entry) = self.entries.lock().get_mut(&key(locks, lease)) {
            entry.confirm(Instant::now(), until);
        }
    }

    /// Returns something about a lease, unless another gateway granted it or it has been removed.
    pub(crate) fn read<T>(
        &self,
        locks: &Locks,
        lease: &LeaseId,
        read: impl FnOnce(&LeaseTerms) -> T,
    ) -> Option<T> {
        let entries = self.entries.lock();
        let entry = entries.get(&key(locks, lease))?;
        Some(read(&entry.terms))
    }

    /// Returns how a lease that is gone from the nodes ended, if that is known.
    pub(crate) fn ending(&self, locks: &Locks, lease: &LeaseId) -> Option<Change> {
        match self.entries.lock().get(&key(locks, lease)) {
            Some(entry) => self.absent(entry).end().map(change),
            None => self.endings.lock().get(&lease.hash()).copied(),
        }
    }

    /// Records that this gateway has released a lease, beginning at the cluster time `at_us`.
    pub(crate) fn end(&self, locks: &Locks, lease: &LeaseId, at_us: u64) {
        let key = key(locks, lease);
        let end = Some(LeaseEnd::Released);
        if !self.remove(&mut self.entries.lock(), &key, end, Instant::now()) {
            let (key, lease) = key;
            self.endings.lock().insert(lease, Change::Released);
            self.send(Update::Released { key, lease, at_us });
        }
    }

    /// Records that a forced release ended the leases of a lock up to a ballot.
    pub(crate) fn end_all_of(&self, lock: &LockKey, up_to: Ballot) {
        self.remove_all(|(of, _), entry| {
            let is_ended = of == lock && entry.terms.ballot <= up_to && entry.seen != Seen::Expired;
            is_ended.then(|| (Some(LeaseEnd::Forced), Instant::now()))
        });
    }

    /// Takes an update from another gateway.
    pub(crate) fn receive(&self, update: Update) {
        match update {
            Update::Released { key, lease, at_us } => {
                let (key, mut entries) = ((key, lease), self.entries.lock());
                let Some(entry) = entries.get(&key) else {
                    // An earlier lease with this id may have ended in another way.
                    self.endings.lock().remove(&lease);
                    return;
                };
                // The lease id may have been used again since that release.
                let granted_us = entry.terms.ballot.micros();
                if granted_us <= at_us.saturating_add(CLOCK_ERROR_US) {
                    let held = Duration::from_micros(at_us.saturating_sub(granted_us));
                    let ended = entry.terms.since + held.min(entry.terms.since.elapsed());
                    self.remove(&mut entries, &key, Some(LeaseEnd::Released), ended);
                }
            }
            Update::Ended {
                key,
                ballot,
                held,
                end,
                owner,
            } => {
                let earlier = EarlierLease::new(ballot, owner, held, Instant::now(), change(end));
                self.history.add(&key, earlier);
            }
            Update::Queue { .. } | Update::Served { .. } => {}
        }
    }

    /// Returns up to `max` leases that must be read on the nodes, because their deadline is near or
    /// has passed.
    pub(crate) fn in_doubt(&self, max: usize) -> Vec<(LeaseKey, Ballot)> {
        if self.peers.is_none() {
            return Vec::new();
        }
        let (now, entries) = (Instant::now(), self.entries.lock());
        let due = entries.iter().filter(|(_, entry)| {
            let (Seen::HeldAt(seen), until) = (entry.seen, entry.terms.until) else {
                return false;
            };
            until + GRACE <= now || (seen + LAST_MOMENT < until && until <= now + LAST_MOMENT)
        });
        let due = due.map(|(key, entry)| (key.clone(), entry.terms.ballot));
        due.take(max).collect()
    }

    /// Records what the nodes said about a lease when they were `asked`.
    pub(crate) fn record_presence(
        &self,
        key: &LeaseKey,
        ballot: Ballot,
        presence: Presence,
        asked: Instant,
    ) {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(key);
        let Some(entry) = entry.filter(|entry| entry.terms.ballot == ballot) else {
            return;
        };
        match presence {
            Presence::Held(left) => {
                let left = left.saturating_sub(entry.terms.bounds.lock_delay);
                entry.confirm(asked, asked + left);
            }
            Presence::Gone => {
                entry.seen = self.absent(entry);
                entry.terms.until = entry.terms.until.min(Instant::now());
                let free_at = entry.free_at(entry.seen.end());
                self.quota.refund(&entry.terms.caller, key, free_at);
            }
            Presence::Unknown => {}
        }
    }

    /// Removes the leases whose deadline has passed, once no update about them can be in flight.
    pub(crate) fn remove_ended(&self) {
        let now = Instant::now();
        self.remove_all(|_, entry| {
            let until = entry.terms.until;
            let (seen, wait) = match entry.seen {
                _ if self.peers.is_none() => (self.absent(entry), Duration::ZERO),
                // The nodes could not be read.
                Seen::HeldAt(_) => (Seen::Gone, 10 * GRACE),
                seen => (seen, GRACE),
            };
            (until + wait <= now).then_some((seen.end(), until))
        });
    }

    /// Updates the metric with the number of leases.
    pub(crate) fn update_metrics(&self) {
        self.remove_ended();
        let entries = self.entries.lock();
        let held = entries.values().filter(|entry| entry.is_held());
        self.metrics.leases_held.set(held.count() as i64);
    }

    /// Returns what it means that the nodes no longer have a lease.
    fn absent(&self, entry: &Entry) -> Seen {
        let until = entry.terms.until;
        match entry.seen {
            Seen::HeldAt(_) if Instant::now() < until => Seen::Gone,
            Seen::HeldAt(seen) if self.peers.is_some() && seen + LAST_MOMENT < until => Seen::Gone,
            Seen::HeldAt(_) => Seen::Expired,
            seen => seen,
        }
    }

    /// Removes each lease for which `ended` returns how and when it ended.
    fn remove_all(&self, ended: impl Fn(&LeaseKey, &Entry) -> Option<(Option<LeaseEnd>, Instant)>) {
        let mut entries = self.entries.lock();
        let leases = entries.iter();
        let ended = leases.filter_map(|(key, entry)| Some((ended(key, entry)?, key.clone())));
        for ((end, at), key) in ended.collect::<Vec<_>>() {
            self.remove(&mut entries, &key, end, at);
        }
    }

    /// Removes a lease, and reports its `end` if that is known. Returns whether the table had it.
    fn remove(
        &self,
        entries: &mut Entries,
        key: &LeaseKey,
        end: Option<LeaseEnd>,
        at: Instant,
    ) -> bool {
        let Some(entry) = entries.get(key) else {
            return false;
        };
        self.quota
            .refund(&entry.terms.caller, key, entry.free_at(end));
        let (Some(entry), Some(end)) = (entries.remove(key), end) else {
            self.endings.lock().remove(&key.1);
            return true;
        };
        self.endings.lock().insert(key.1, change(end));
        let Entry { locks, terms, .. } = entry;
        let (ballot, held) = (terms.ballot, at - terms.since);
        if end == LeaseEnd::Expired {
            self.metrics.leases_expired.inc();
            if let Some(expiry) = terms.expiry {
                expiry.log(locks.clone(), key.1, ballot, terms.owner.clone());
            }
        } else {
            self.metrics.hold_seconds.observe(held.as_secs_f64());
        }
        for key in locks.keys().iter().filter(|_| History::records(held)) {
            let (key, owner) = (key.clone(), terms.owner.clone());
            let earlier = EarlierLease::new(ballot, owner.clone(), held, at, change(end));
            self.history.add(&key, earlier);
            self.send(Update::Ended {
                key,
                ballot,
                held,
                end,
                owner,
            });
        }
        true
    }

    fn send(&self, update: Update) {
        if let Some(peers) = &self.peers {
            peers.send(update);
        }
    }
}

impl Entry {
    fn is_held(&self) -> bool {
        Instant::now() < self.terms.until
    }

    /// Records that the lease was held `at` some time, and lasts at least until `until`.
    fn confirm(&mut self, at: Instant, until: Instant) {
        if let Seen::HeldAt(seen) = &mut self.seen {
            *seen = at.max(*seen);
            self.terms.until = until.max(self.terms.until);
        }
    }

    /// Returns when the locks stop being reserved after this end of the lease.
    fn free_at(&self, end: Option<LeaseEnd>) -> Instant {
        let bounds = self.terms.bounds;
        match end {
            Some(LeaseEnd::Released) | None => self.terms.since + bounds.min_hold,
            Some(LeaseEnd::Expired) => self.terms.until + bounds.lock_delay,
            Some(LeaseEnd::Forced) => self.terms.since,
        }
    }
}

impl Seen {
    fn end(self) -> Option<LeaseEnd> {
        (self == Self::Expired).then_some(LeaseEnd::Expired)
    }
}

fn change(end: LeaseEnd) -> Change {
    match end {
        LeaseEnd::Released => Change::Released,
        LeaseEnd::Expired => Change::Expired,
        LeaseEnd::Forced => Change::Forced,
    }
}

fn key(locks: &Locks, lease: &LeaseId) -> LeaseKey {
    let lease = lease.hash();
    (locks.record_key(lease), lease)
}

#[cfg(test)]
mod tests;
