//! What a stream remembers of a lock, to tell from the next inspection what has happened to it.

use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::GrantId;
use crate::protocol::ending::{Evidence, LeaseEnd, Verdict};
use crate::protocol::{Ballot, LeaseHash, LockStatus};

/// A lease counts as extended if its expiry moves later by more than this.
const EXTENSION_THRESHOLD: Duration = Duration::from_millis(50);

/// The holders of a lock at one inspection.
pub(crate) struct Snapshot {
    taken: Instant,
    /// Sorted by [`Sighting::identity`].
    holders: Vec<Sighting>,
}

struct Sighting {
    ballot: Option<Ballot>,
    lease: Option<LeaseHash>,
    is_shared: bool,
    /// Whether the lease has expired, and only its `lock_delay` is left.
    is_over: bool,
    left: Option<Duration>,
}

impl Sighting {
    /// Readers can share a ballot. An exclusive holder keeps its ballot, but not its lease, when
    /// `min_hold` turns its record into a placeholder.
    fn identity(&self) -> (Option<Ballot>, Option<LeaseHash>) {
        (self.ballot, self.lease.filter(|_| self.is_shared))
    }

    /// Returns the end of the lease, if its record only blocked the lock.
    fn earlier_end(&self) -> Option<LeaseEnd> {
        if self.lease == Some(LeaseHash::PLACEHOLDER) {
            return Some(LeaseEnd::Released);
        }
        self.is_over.then_some(LeaseEnd::Expired)
    }
}

impl Snapshot {
    pub(crate) fn new(status: &LockStatus) -> Self {
        let holders = status.holders().map(|holder| Sighting {
            ballot: holder.ballot,
            lease: holder.lease,
            is_shared: holder.is_shared,
            is_over: holder.is_over,
            left: holder.left,
        });
        let mut holders: Vec<_> = holders.collect();
        holders.sort_unstable_by_key(Sighting::identity);
        Self {
            taken: Instant::now(),
            holders,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.holders.len()
    }

    /// Returns when the first lease expires, unless it is extended.
    pub(super) fn first_deadline(&self) -> Option<Instant> {
        Some(self.taken + self.holders.iter().filter_map(|holder| holder.left).min()?)
    }

    pub(crate) fn has_new_holder(&self, before: &Self) -> bool {
        self.holders
            .iter()
            .any(|holder| before.find(holder).is_none())
    }

    pub(crate) fn has_extension(&self, before: &Self) -> bool {
        self.holders.iter().any(|holder| {
            let lefts = before
                .find(holder)
                .and_then(|earlier| earlier.left)
                .zip(holder.left);
            lefts.is_some_and(|(then, now)| {
                before.taken + then + EXTENSION_THRESHOLD < self.taken + now
            })
        })
    }

    /// Returns how each lease that has left since `before` ended. `reported` looks up what gateways
    /// have said about a lease.
    pub(crate) fn endings(
        &self,
        before: &Self,
        reported: impl Fn(GrantId) -> Option<LeaseEnd>,
    ) -> Vec<Verdict> {
        let gone = before
            .holders
            .iter()
            .filter(|holder| self.find(holder).is_none());
        let evidence = gone.map(|holder| Evidence {
            reported: holder
                .lease
                .zip(holder.ballot)
                .and_then(&reported)
                .or(holder.earlier_end()),
            left: holder.left.unwrap_or(Duration::MAX),
            gone_after: self.taken - before.taken,
            is_notified: true,
        });
        evidence.map(Evidence::judge).collect()
    }

    fn find(&self, holder: &Sighting) -> Option<&Sighting> {
        let index = self
            .holders
            .binary_search_by_key(&holder.identity(), Sighting::identity);
        Some(&self.holders[index.ok()?])
    }
}
