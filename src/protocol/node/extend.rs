//! Extends a lease on one node: one lock, or all locks of a set atomically.

use super::{Batch, HolderRecord, Record, State, millis};
use crate::protocol::{Ballot, ExtendVote, LeaseHash, LockKey, Metadata};

impl State {
    /// Extends all records of the lease, or none: it checks them all before it writes any.
    pub(super) fn extend(
        &mut self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        members: &[LockKey],
        ttl_ms: u64,
        metadata: Option<&Metadata>,
    ) -> ExtendVote {
        let own = match self.extendable(batch, key, lease, None) {
            Ok(own) if *own.record.members == *members => own,
            Ok(_) => return ExtendVote::Gone,
            Err(refusal) => return refusal,
        };
        let ballot = own.record.ballot;
        let mut records = vec![(key, own)];
        for member in members {
            match self.extendable(batch, member, lease, Some(ballot)) {
                Ok(own) => records.push((member, own)),
                Err(refusal) => return refusal,
            }
        }

        let now_ms = batch.now_ms();
        let max_ttl_ms = millis(batch.agreement.max_ttl);
        let mut lefts = Vec::new();
        for (key, own) in records {
            let until_ms = own.record.lifetime.extended(now_ms, ttl_ms, max_ttl_ms);
            // The record becomes firm, because the holder is told that the lease lasts: a late
            // cancel must not remove it.
            let mut extended = HolderRecord {
                expires_ms: own.expires_ms.max(until_ms),
                ..own.firm()
            };
            if let Some(metadata) = metadata {
                extended.record.labels.metadata = metadata.clone();
            }
            lefts.push(extended.lease_left(now_ms));
            self.update_holder(batch, key, extended);
        }
        ExtendVote::Extended {
            ballot,
            left: lefts.into_iter().min().unwrap_or_default(),
        }
    }

    /// Returns the record that an extension changes, or the vote that refuses it.
    ///
    /// A lock of a set must be held under the ballot of the set. Otherwise the set has lost that
    /// lock. No shared lease can have that ballot, because the set raised both levels of the fence
    /// to it.
    fn extendable(
        &self,
        batch: &Batch,
        key: &LockKey,
        lease: LeaseHash,
        set: Option<Ballot>,
    ) -> Result<HolderRecord, ExtendVote> {
        let own = match self.record(batch, key).ok_or(ExtendVote::Gone)? {
            (Record::Exclusive(record), expires_ms) if record.lease == lease => HolderRecord {
                expires_ms,
                slot: 0,
                record,
            },
            (Record::Exclusive(record), _) if record.lease != LeaseHash::PLACEHOLDER => {
                return Err(ExtendVote::HeldByOther);
            }
            (Record::Shared(shared), _) => {
                let own = shared.holders.get(&lease).cloned();
                own.ok_or(ExtendVote::Gone)?
            }
            _ => return Err(ExtendVote::Gone),
        };
        let is_of_other_grant = set.is_some_and(|ballot| ballot != own.record.ballot);
        if own.is_over(batch.now_ms()) || is_of_other_grant {
            return Err(ExtendVote::Gone);
        }
        Ok(own)
    }
}
