//! Shows a lease to a gateway that repairs it, and stores it again on a node that lost it.

use std::time::Duration;

use super::{Batch, HolderRecord, LockRecord, Record, State, millis};
use crate::protocol::{
    Ballot, LeaseCopy, LeaseHash, LockKey, Mode, PrepareVote, RestoreVote, Slot, may_be_repaired,
};

impl LeaseCopy {
    pub fn of(record: LockRecord, mode: Mode, left: Duration) -> Self {
        Self {
            ballot: record.ballot,
            attempt: record.attempt,
            labels: record.labels,
            lifetime: record.lifetime,
            mode,
            left,
        }
    }

    /// Returns the record that a node stores.
    pub fn record(&self, lease: LeaseHash) -> LockRecord {
        LockRecord {
            ballot: self.ballot,
            attempt: self.attempt,
            lease,
            labels: self.labels.clone(),
            lifetime: self.lifetime,
            members: [].into(),
        }
    }
}

impl State {
    /// Promises to refuse ballots up to this one, and shows the lease.
    pub(super) fn prepare(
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
                let is_semaphore = 0 < limit && !shared.holders.is_empty();
                let slot = Mode::Slot(Slot { number, limit });
                (if is_semaphore { slot } else { Mode::Shared }, holder)
            }
        };
        // While a lock is free or shared, this refuses no new shared holders.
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

    /// Stores a lease under its old ballot. The nodes have promised `ballot` for this.
    pub(super) fn restore(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        copy: &LeaseCopy,
        ballot: Ballot,
    ) -> RestoreVote {
        let fence = self.live_fence(batch, key).unwrap_or_default();
        let is_late = !batch.accepts(ballot) || ballot < fence.below(copy.mode).max(copy.ballot);
        let left_ms = millis(copy.left);
        if is_late || left_ms == 0 || self.was_released(batch, key, lease) {
            return RestoreVote::Refused;
        }
        let mode = copy.mode;
        let own = match self.record(batch, key) {
            None => None,
            Some((Record::Shared(shared), _)) if shared.holders.is_empty() => None,
            Some((Record::Exclusive(record), expires_ms))
                if mode == Mode::Exclusive
                    && record.lease == lease
                    && record.members.is_empty() =>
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
                let is_taken = 0 < mode.slot() && others.any(|other| other.slot == mode.slot());
                // The promise refuses no readers, so this one may have been granted again since.
                let is_new_grant = own.as_ref().is_some_and(|own| {
                    let newer = own.record.ballot;
                    copy.ballot < newer
                        && !may_be_repaired(newer, batch.now_us, batch.agreement.window)
                });
                if has_other_slot || is_taken || is_new_grant {
                    return RestoreVote::Refused;
                }
                own
            }
            Some(_) => return RestoreVote::Refused,
        };
        self.raise_fence_for(batch, key, mode, ballot);
        let mut copy = copy.clone();
        if let Some(own) = &own {
            copy.agree_with(own.record.attempt);
        }
        let now_ms = batch.now_ms();
        // A copy that the node has learned lasts longer than the lease.
        let own = own.filter(|own| !own.is_over(now_ms));
        let longest_ms = now_ms + millis(batch.agreement.max_ttl);
        let expires_ms = (now_ms + left_ms)
            .max(own.map_or(0, |own| own.expires_ms))
            .min(longest_ms);
        self.put(batch, key, mode, copy.record(lease), expires_ms);
        RestoreVote::Restored
    }
}
