//! Releases a lease, or cancels an attempt, on one node.

use super::{Batch, HolderRecord, LockRecord, Record, SharedRecord, State};
use crate::protocol::{AttemptId, Ballot, LeaseHash, Lifetime, LockKey, ReleaseVote};

impl State {
    /// Releases the records of a lease up to a ballot, or those of any lease if none is named.
    pub(super) fn release(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        lease: Option<LeaseHash>,
        members: &[LockKey],
        up_to: Ballot,
    ) -> ReleaseVote {
        let is_named = |record: &LockRecord| lease.is_none_or(|lease| record.lease == lease);
        // A lease that is younger than the window needs no release mark: it cannot be repaired
        // before its release is over.
        let mut was_young = false;
        let vote = match self.record(batch, key) {
            None => ReleaseVote::NotHeld,
            Some((Record::Shared(shared), _)) => {
                self.release_shared(batch, key, shared, lease, up_to)
            }
            Some((Record::Exclusive(record), _)) if !is_named(&record) => {
                if record.lease == LeaseHash::PLACEHOLDER {
                    ReleaseVote::NotHeld
                } else {
                    ReleaseVote::HeldByOther
                }
            }
            // A learned copy does not list the locks of its set.
            Some((Record::Exclusive(record), _))
                if !record.members.is_empty() && *record.members != *members =>
            {
                ReleaseVote::NotHeld
            }
            Some((Record::Exclusive(record), _)) if up_to < record.ballot => ReleaseVote::Newer {
                ballot: record.ballot,
            },
            Some((Record::Exclusive(record), expires_ms)) => {
                // `min_hold` applies neither to sets nor to a forced release.
                let may_keep = lease.is_some() && members.is_empty();
                if !may_keep || !self.keep_for_min_hold(batch, key, &record, expires_ms) {
                    self.remove(batch, key, members, |member| {
                        member.lease == record.lease && member.ballot == record.ballot
                    });
                }
                was_young = batch.lowest_ballot() < record.ballot;
                ReleaseVote::Freed
            }
        };
        if !was_young {
            for key in std::iter::once(key).chain(members) {
                self.mark_released(batch, key, lease);
            }
        }
        self.raise_fence(batch, key, up_to);
        vote
    }

    fn release_shared(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        mut shared: SharedRecord,
        lease: Option<LeaseHash>,
        up_to: Ballot,
    ) -> ReleaseVote {
        let is_named = |record: &LockRecord| lease.is_none_or(|lease| record.lease == lease);
        let holders = shared.holders.values().map(|holder| &holder.record);
        let named = holders.filter(|record| is_named(record));
        let newest = named.map(|record| record.ballot).max();
        let count = shared.holders.len();
        shared
            .holders
            .retain(|_, HolderRecord { record, .. }| !is_named(record) || up_to < record.ballot);
        if shared.holders.len() < count {
            self.set_shared(batch, key, shared);
            ReleaseVote::Freed
        } else {
            newest.map_or(ReleaseVote::NotHeld, |ballot| ReleaseVote::Newer { ballot })
        }
    }

    /// Removes the records of an attempt, unless they became firm, and raises the fence. Returns
    /// whether a record was removed.
    pub(super) fn cancel(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        attempt: AttemptId,
        up_to: Ballot,
    ) -> bool {
        let is_of_attempt =
            |record: &LockRecord| record.lease == lease && record.attempt == Some(attempt);
        let freed = match self.record(batch, key) {
            Some((Record::Exclusive(record), _)) if is_of_attempt(&record) => {
                self.remove(batch, key, &record.members, is_of_attempt);
                true
            }
            Some((Record::Shared(mut shared), _)) => {
                let count = shared.holders.len();
                shared
                    .holders
                    .retain(|_, holder| !is_of_attempt(&holder.record));
                let freed = shared.holders.len() < count;
                if freed {
                    self.set_shared(batch, key, shared);
                }
                freed
            }
            _ => false,
        };
        self.raise_fence(batch, key, up_to);
        freed
    }

    /// Keeps a released lock until its `min_hold` has passed. Returns false if it may be free
    /// now.
    fn keep_for_min_hold(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        released: &LockRecord,
        expires_ms: u64,
    ) -> bool {
        let until_ms = released.lifetime.min_hold_until_ms.min(expires_ms);
        if until_ms <= batch.now_ms() {
            return false;
        }
        let placeholder = LockRecord {
            attempt: None,
            lease: LeaseHash::PLACEHOLDER,
            lifetime: Lifetime::default(),
            ..released.clone()
        };
        self.set_lock(key, Record::Exclusive(placeholder), until_ms);
        true
    }

    /// Removes a lock. For the record of a set, also removes those `members` that the set still
    /// holds.
    ///
    /// The members' fences are not changed. The fence of the set refuses a delayed request that
    /// would write them again.
    fn remove(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        members: &[LockKey],
        is_removed: impl Fn(&LockRecord) -> bool,
    ) {
        self.remove_lock(key);
        for member in members {
            if let Some((Record::Exclusive(held), _)) = self.record(batch, member)
                && is_removed(&held)
            {
                self.remove_lock(member);
            }
        }
    }
}
