//! The two phases of a repair on one node: prepare returns a copy of a lease, and restore stores it
//! on a node that lost it.

use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use super::{Batch, HolderRecord, LockRecord, Record, State, millis};
use crate::protocol::{
    Ballot, LeaseCopy, LeaseHash, LockKey, Mode, PrepareVote, RestoreVote, Slot, may_be_repaired,
};

impl LeaseCopy {
    pub(crate) fn of(record: LockRecord, mode: Mode, left: Duration) -> Self {
        Self {
            ballot: record.ballot,
            attempt: record.attempt,
            labels: record.labels,
            lifetime: record.lifetime,
            mode,
            left,
            members: record.members,
        }
    }

    /// Returns the record that a node stores.
    pub(crate) fn record(&self, lease: LeaseHash) -> LockRecord {
        LockRecord {
            ballot: self.ballot,
            attempt: self.attempt,
            lease,
            labels: self.labels.clone(),
            lifetime: self.lifetime,
            members: Arc::clone(&self.members),
        }
    }
}

impl State {
    /// Promises to refuse ballots up to `ballot`, and returns a copy of the lease. For the record
    /// of a set, the promise also covers each of its locks, and the copy is returned only if the
    /// lease holds them all.
    pub(super) fn prepare(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        ballot: Ballot,
    ) -> PrepareVote {
        let mut copy = match self.prepare_lock(batch, key, lease, ballot) {
            PrepareVote::Held(copy) => copy,
            vote => return vote,
        };
        let mut is_whole = true;
        for member in Arc::clone(&copy.members).iter() {
            match self.prepare_lock(batch, member, lease, ballot) {
                PrepareVote::Held(own) if own.ballot == copy.ballot && own.mode == copy.mode => {
                    copy.left = copy.left.min(own.left);
                    copy.agree_with(own.attempt);
                }
                _ => is_whole = false,
            }
        }
        if is_whole {
            PrepareVote::Held(copy)
        } else {
            PrepareVote::NotHeld
        }
    }

    fn prepare_lock(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        ballot: Ballot,
    ) -> PrepareVote {
        if !batch.accepts(ballot) {
            return PrepareVote::NotShown;
        }
        let now_ms = batch.now_ms();
        let (mode, holder) = match self.record(batch, key) {
            None => (Mode::Shared, None),
            Some((Record::Exclusive(record), expires_ms)) => {
                let holder = HolderRecord {
                    expires_ms,
                    slot: 0,
                    record,
                };
                let is_own = holder.record.lease == lease;
                (Mode::Exclusive, is_own.then_some(holder))
            }
            Some((Record::Shared(shared), _)) => {
                let holder = shared.holders.get(&lease).cloned();
                let number = holder.as_ref().map_or(0, |holder| holder.slot);
                let limit = shared.limit;
                let is_semaphore = limit > 0 && !shared.holders.is_empty();
                let slot = Mode::Slot(Slot { number, limit });
                (if is_semaphore { slot } else { Mode::Shared }, holder)
            }
        };
        // If the lock is free or shared, raising the fence does not refuse new shared holders.
        self.raise_fence_for(batch, key, mode, ballot);
        let Some(holder) = holder.filter(|holder| !holder.is_over(now_ms)) else {
            return PrepareVote::NotHeld;
        };
        if !may_be_repaired(holder.record.ballot, batch.now_us, batch.agreement.window) {
            return PrepareVote::NotShown;
        }
        let left = Duration::from_millis(holder.expires_ms - now_ms);
        PrepareVote::Held(LeaseCopy::of(holder.record, mode, left))
    }

    /// Stores a lease under its old ballot: one lock, or all locks of a set atomically. `ballot` is
    /// the ballot of the prepare phase.
    pub(super) fn restore(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        copy: &LeaseCopy,
        ballot: Ballot,
    ) -> RestoreVote {
        let keys = once(key).chain(copy.members.iter());
        let look = |key| Ok((key, self.restorable(batch, key, lease, copy, ballot)?));
        let found: Result<Vec<_>, RestoreVote> = keys.map(look).collect();
        let Ok(found) = found else {
            return RestoreVote::Refused;
        };
        let mut copy = copy.clone();
        for own in found.iter().flat_map(|(_, own)| own) {
            copy.agree_with(own.record.attempt);
        }
        let now_ms = batch.now_ms();
        let longest_ms = now_ms + millis(batch.agreement.max_ttl);
        for (key, own) in found {
            self.raise_fence_for(batch, key, copy.mode, ballot);
            // The expiry of a learned copy is ignored, because it is later than that of the lease.
            let own = own.filter(|own| !own.is_over(now_ms));
            let expires_ms = (now_ms + millis(copy.left))
                .max(own.map_or(0, |own| own.expires_ms))
                .min(longest_ms);
            self.put(batch, key, copy.mode, copy.record(lease), expires_ms);
            // Only the first record lists the locks of a set.
            copy.members = Arc::default();
        }
        RestoreVote::Restored
    }

    /// Checks whether a copy can be restored on one lock. Returns the lease's record that it would
    /// replace, if any, or the refusal.
    fn restorable(
        &self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        copy: &LeaseCopy,
        ballot: Ballot,
    ) -> Result<Option<HolderRecord>, RestoreVote> {
        let fence = self.live_fence(batch, key).unwrap_or_default();
        let is_late = !batch.accepts(ballot) || ballot < fence.below(copy.mode).max(copy.ballot);
        let left_ms = millis(copy.left);
        if is_late || left_ms == 0 || self.was_released(batch, key, lease) {
            return Err(RestoreVote::Refused);
        }
        let mode = copy.mode;
        let own = match self.record(batch, key) {
            None => None,
            Some((Record::Shared(shared), _)) if shared.holders.is_empty() => None,
            Some((Record::Exclusive(record), expires_ms))
                if mode == Mode::Exclusive
                    && record.lease == lease
                    && (record.members.is_empty() || record.members == copy.members) =>
            {
                Some(HolderRecord {
                    expires_ms,
                    slot: 0,
                    record,
                })
            }
            Some((Record::Shared(shared), _))
                if mode != Mode::Exclusive && shared.limit == mode.limit() =>
            {
                let mut others = shared
                    .holders
                    .values()
                    .filter(|other| other.record.lease != lease);
                let own = shared.holders.get(&lease).cloned();
                let has_other_slot = own.as_ref().is_some_and(|own| own.slot != mode.slot());
                let is_taken = mode.slot() > 0 && others.any(|other| other.slot == mode.slot());
                // The prepare phase does not refuse shared requests, so this lease may have been
                // granted again since.
                let is_new_grant = own.as_ref().is_some_and(|own| {
                    let newer = own.record.ballot;
                    copy.ballot < newer
                        && !may_be_repaired(newer, batch.now_us, batch.agreement.window)
                });
                if has_other_slot || is_taken || is_new_grant {
                    return Err(RestoreVote::Refused);
                }
                own
            }
            Some(_) => return Err(RestoreVote::Refused),
        };
        Ok(own)
    }
}
