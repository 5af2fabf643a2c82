//! Acquires one lock on one node, or all locks of a set atomically.

use std::sync::Arc;
use std::time::Duration;

use super::{Acquire, Batch, HolderRecord, LockRecord, Record, SharedRecord, State, millis};
use crate::protocol::{AcquireVote, Ballot, Holder, LeaseHash, LockKey, Mode, Slots};

/// The result of checking a lock for an acquire, before anything is written.
enum Found {
    Refused(AcquireVote),
    /// This attempt has written the lock already, under the same ballot.
    Repeated,
    /// An earlier attempt of the same lease holds the lock.
    Own(HolderRecord),
    /// The lock can be written, unless the fence refuses the ballot.
    Writable(Writable),
}

#[derive(Default)]
struct Writable {
    /// Whether the lease has a record already.
    is_own: bool,
    /// The remaining time of the lease's existing record. A new TTL never shortens it.
    left_ms: u64,
    /// Whether the new record must be firm, because another attempt of the lease may have been
    /// granted the lock.
    is_firm: bool,
}

impl State {
    pub(super) fn acquire(&mut self, batch: &Batch, acquire: &Acquire) -> AcquireVote {
        if batch.highest_ballot() < acquire.ballot {
            AcquireVote::Ahead
        } else if acquire.members.is_empty() {
            self.acquire_one(batch, acquire)
        } else {
            self.acquire_set(batch, acquire)
        }
    }

    fn acquire_one(&mut self, batch: &Batch, acquire: &Acquire) -> AcquireVote {
        let key = &acquire.key;
        match self.look(batch, key, acquire) {
            Found::Refused(vote) => {
                self.hold_back_others(batch, key, acquire);
                vote
            }
            Found::Repeated => AcquireVote::Accepted,
            Found::Own(own) => {
                let vote = AcquireVote::Mine {
                    ballot: own.record.ballot,
                    left: own.lease_left(batch.now_ms()),
                    slot: own.slot,
                    owner: own.record.labels.owner.clone(),
                };
                self.update_holder(batch, key, own.firm());
                vote
            }
            Found::Writable(writable) => {
                if !writable.is_own
                    && let Some(rival) = self.namesake(batch, key, acquire.mode)
                {
                    return AcquireVote::Namesake(rival);
                }
                let floor = self.floor(batch, key, acquire.mode);
                if acquire.ballot <= floor {
                    // Mirrors the Lua fast path, which writes first and then restores the fence
                    // with its full retention.
                    if acquire.is_simple()
                        && self.record(batch, key).is_none()
                        && self.record(batch, &LockKey::of_semaphore(key)).is_none()
                        && let Some(fence) = self.live_fence(batch, key)
                    {
                        self.set_fence(batch, key, fence);
                    }
                    return AcquireVote::Stale { floor };
                }
                self.write(batch, key, acquire, writable);
                AcquireVote::Accepted
            }
        }
    }

    /// Acquires a set. Checks the set's record and all of its locks before it writes any of them.
    fn acquire_set(&mut self, batch: &Batch, acquire: &Acquire) -> AcquireVote {
        let keys: Vec<&LockKey> = std::iter::once(&acquire.key)
            .chain(acquire.members.iter())
            .collect();
        let found: Vec<Found> = keys
            .iter()
            .map(|key| self.look(batch, key, acquire))
            .collect();

        // All locks are written in one step, so the set's record is enough to detect a duplicate
        // command.
        if let Found::Repeated = found[0] {
            return AcquireVote::Accepted;
        }
        for (at, found) in found.iter().enumerate() {
            if let Found::Refused(AcquireVote::Busy(holder)) = found {
                self.hold_back_others(batch, keys[at], acquire);
                // If the lease holds a different set, no lock of this set caused the refusal.
                let is_other_set = at == 0 && self.holds_other_set(batch, acquire);
                let member = (!is_other_set).then_some(at.saturating_sub(1));
                return AcquireVote::Busy(Holder {
                    member,
                    ..holder.clone()
                });
            }
        }

        let own: Vec<_> = found
            .iter()
            .filter_map(|found| match found {
                Found::Own(own) => Some(own),
                _ => None,
            })
            .collect();
        if let Some(ballot) = own.iter().map(|own| own.record.ballot).max() {
            return self.confirm_set(batch, &keys, &own, ballot);
        }
        for (at, found) in found.iter().enumerate().skip(1) {
            if let Found::Writable(Writable { is_own: false, .. }) = found
                && let Some(rival) = self.namesake(batch, keys[at], acquire.mode)
            {
                let member = Some(at - 1);
                return AcquireVote::Namesake(Holder { member, ..rival });
            }
        }
        let mut floor = None;
        for (key, found) in keys.iter().zip(&found) {
            let fence = self.floor(batch, key, acquire.mode);
            if acquire.ballot <= fence {
                floor = floor.max(Some(fence));
            }
            if let Found::Refused(AcquireVote::Stale { floor: later }) = found {
                floor = floor.max(Some(*later));
            }
        }
        if let Some(floor) = floor {
            return AcquireVote::Stale { floor };
        }

        for (key, found) in keys.iter().zip(found) {
            let writable = match found {
                Found::Writable(writable) => writable,
                _ => Writable::default(),
            };
            self.write(batch, key, acquire, writable);
        }
        AcquireVote::Accepted
    }

    /// Votes on a request whose lease already holds some or all locks of the set. `ballot` is the
    /// newest of their ballots.
    fn confirm_set(
        &mut self,
        batch: &Batch,
        keys: &[&LockKey],
        own: &[&HolderRecord],
        ballot: Ballot,
    ) -> AcquireVote {
        let is_whole = own.len() == keys.len() && own.iter().all(|own| own.record.ballot == ballot);
        if !is_whole {
            // Part of a set is not a grant. Reporting no remaining time makes the next round
            // request the whole set.
            return AcquireVote::Mine {
                ballot,
                left: Duration::ZERO,
                slot: 0,
                owner: None,
            };
        }
        for (key, own) in keys.iter().zip(own) {
            self.update_holder(batch, key, (*own).clone().firm());
        }
        let lefts = own.iter().map(|own| own.lease_left(batch.now_ms()));
        AcquireVote::Mine {
            ballot,
            left: lefts.min().unwrap_or_default(),
            slot: 0,
            owner: own[0].record.labels.owner.clone(),
        }
    }

    fn look(&self, batch: &Batch, key: &LockKey, acquire: &Acquire) -> Found {
        let now_ms = batch.now_ms();
        match self.record(batch, key) {
            None => Found::Writable(Writable::default()),
            Some((Record::Shared(shared), _)) => look_at_shared(&shared, now_ms, acquire),
            Some((Record::Exclusive(record), expires_ms)) => {
                let held = HolderRecord {
                    expires_ms,
                    slot: 0,
                    record,
                };
                let is_own = held.record.lease == acquire.lease && !held.is_over(now_ms);
                let is_other_set = *key == acquire.key && held.record.members != acquire.members;
                if !is_own || acquire.mode != Mode::Exclusive || is_other_set {
                    let left = Duration::from_millis(expires_ms - now_ms);
                    return Found::Refused(AcquireVote::Busy(held.record.holder(Some(left))));
                }
                look_at_own(&held, now_ms, acquire)
            }
        }
    }

    /// Returns a live slot of the semaphore with the name of an exclusive lock, or the reverse. One
    /// of the two callers has probably forgotten the limit.
    fn namesake(&self, batch: &Batch, key: &LockKey, mode: Mode) -> Option<Holder> {
        let now_ms = batch.now_ms();
        let other = match mode {
            Mode::Exclusive => LockKey::of_semaphore(key),
            Mode::Slot(_) => key.lock_of_semaphore()?,
            Mode::Shared => return None,
        };
        let holders = match self.record(batch, &other)? {
            (Record::Shared(shared), _) if mode == Mode::Exclusive => {
                shared.holders.into_values().collect()
            }
            (Record::Exclusive(record), expires_ms) if mode != Mode::Exclusive => {
                vec![HolderRecord {
                    expires_ms,
                    slot: 0,
                    record,
                }]
            }
            _ => return None,
        };
        let is_live = |held: &&HolderRecord| {
            !held.is_over(now_ms) && held.record.lease != LeaseHash::PLACEHOLDER
        };
        let longest = holders
            .iter()
            .filter(is_live)
            .max_by_key(|held| held.expires_ms)?;
        let left = Duration::from_millis(longest.expires_ms - now_ms);
        Some(longest.record.holder(Some(left)))
    }

    /// Returns whether the lease already holds a set with different locks.
    fn holds_other_set(&self, batch: &Batch, acquire: &Acquire) -> bool {
        matches!(self.record(batch, &acquire.key), Some((Record::Exclusive(record), _)) if record.members != acquire.members)
    }

    /// Refuses new shared holders for a while, so that a waiting exclusive request gets the lock.
    fn hold_back_others(&mut self, batch: &Batch, key: &LockKey, acquire: &Acquire) {
        let for_ms = millis(acquire.holds_back);
        if let Some((Record::Shared(mut shared), _)) = self.record(batch, key)
            && acquire.mode == Mode::Exclusive
            && for_ms > 0
            && !shared.holders.is_empty()
        {
            shared.closed_until_ms = shared.closed_until_ms.max(batch.now_ms() + for_ms);
            self.set_shared(batch, key, shared);
        }
    }

    fn write(&mut self, batch: &Batch, key: &LockKey, acquire: &Acquire, writable: Writable) {
        let is_set = *key == acquire.key;
        let members = if is_set {
            Arc::clone(&acquire.members)
        } else {
            Arc::default()
        };
        let record = LockRecord {
            attempt: (!writable.is_firm).then_some(acquire.attempt),
            ..acquire.record(members)
        };
        let expires_ms = batch.now_ms() + millis(acquire.ttl).max(writable.left_ms);
        self.raise_fence_for(batch, key, acquire.mode, acquire.ballot);
        self.put(batch, key, acquire.mode, record, expires_ms);
    }
}

fn look_at_shared(shared: &SharedRecord, now_ms: u64, acquire: &Acquire) -> Found {
    let is_held = !shared.holders.is_empty();
    if acquire.mode == Mode::Exclusive {
        return if is_held {
            Found::Refused(AcquireVote::Busy(shared.longest(now_ms)))
        } else {
            Found::Writable(Writable::default())
        };
    }
    if is_held && shared.limit != acquire.mode.limit() {
        return Found::Refused(AcquireVote::OtherLimit {
            limit: shared.limit,
            holder: shared.longest(now_ms),
        });
    }
    let found = match shared.holders.get(&acquire.lease) {
        Some(own) if own.is_over(now_ms) => {
            return Found::Refused(AcquireVote::Busy(own.holder(now_ms)));
        }
        Some(own) => look_at_own(own, now_ms, acquire),
        None if now_ms <= shared.closed_until_ms => {
            return Found::Refused(AcquireVote::Busy(Holder::held_back(Duration::from_millis(
                shared.closed_until_ms - now_ms,
            ))));
        }
        None if shared.is_full() => {
            return Found::Refused(AcquireVote::Crowded(shared.longest(now_ms)));
        }
        None => Found::Writable(Writable::default()),
    };
    let others = shared
        .holders
        .values()
        .filter(|holder| holder.record.lease != acquire.lease);
    let slots: Slots = others.map(|holder| holder.slot).collect();
    if matches!(found, Found::Writable(_)) && slots.contains(acquire.mode.slot()) {
        return Found::Refused(AcquireVote::Taken {
            slots,
            holder: shared.longest(now_ms),
        });
    }
    found
}

/// Compares an acquire with the existing record of the same lease.
fn look_at_own(own: &HolderRecord, now_ms: u64, acquire: &Acquire) -> Found {
    let ballot = own.record.ballot;
    let is_same_attempt = own.record.attempt == Some(acquire.attempt);
    if is_same_attempt && acquire.ballot == ballot {
        return Found::Repeated;
    }
    let may_raise = ballot <= acquire.over.unwrap_or_default() && own.slot == acquire.mode.slot();
    if !is_same_attempt && !may_raise {
        return Found::Own(own.clone());
    }
    // A delayed command of an earlier round must change nothing, and a retry must not lower the
    // fencing token. The fence does not prevent either for shared leases.
    if acquire.ballot < ballot {
        return Found::Refused(AcquireVote::Stale { floor: ballot });
    }
    Found::Writable(Writable {
        is_own: true,
        left_ms: own.expires_ms - now_ms,
        is_firm: !is_same_attempt,
    })
}
