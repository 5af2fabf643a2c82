//! Refuses an exclusive lock beside a semaphore of its name, and a slot beside such a lock. The two
//! do not exclude each other, so one of the callers has probably forgotten the limit.
//!
//! Gateways tell each other the names of their semaphores, so other locks cost no read. Both
//! callers write before they read, so at least one sees the other. Permissions go by the name, so a
//! refusal tells a caller nothing about a key that it may not acquire.

use super::LockService;
use crate::engine::{Lease, LockUse, Permit};
use crate::protocol::{
    AcquireError, AcquireRequest, Grant, Holder, LeaseHash, LockKey, LockStatus, Locks, Mode,
};

impl LockService {
    /// Notes the semaphore of a request, or its use of a lock that has the name of one. This
    /// precedes the attempt, so that the peers hear of it no later than the nodes.
    pub(super) fn note_names(&self, request: &AcquireRequest) {
        let peers = &self.engine.peers;
        let lock_use = match request.mode {
            Mode::Exclusive => LockUse::Exclusive,
            Mode::Shared => LockUse::Shared,
            Mode::Slot(_) => LockUse::Unseen,
        };
        for key in request.locks.keys() {
            if let Some(lock) = key.lock_of_semaphore() {
                peers.note_semaphore(&lock, lock_use);
                peers.remind_of_semaphore(&lock);
            } else if peers.semaphores.lock_use(key).is_some() {
                peers.note_semaphore(key, lock_use);
            }
        }
    }

    /// Notes the semaphore of a renewed slot, which may be older than this gateway or its peers.
    pub(super) async fn note_renewal(&self, locks: &Locks) {
        let peers = &self.engine.peers;
        let Some(lock) = locks.keys().first().and_then(LockKey::lock_of_semaphore) else {
            return;
        };
        if peers.semaphores.lock_use(&lock).is_none() {
            peers.note_semaphore(&lock, LockUse::Unseen);
            self.look_for_readers(&lock).await;
        }
        peers.remind_of_semaphore(&lock);
    }

    /// Looks for the readers of an exclusive request's locks, before it waits for them to leave. A
    /// gateway that has started since they came would take the maintenance for a mistake.
    pub(super) async fn note_readers(&self, request: &AcquireRequest, permit: &mut impl Permit) {
        if request.mode != Mode::Exclusive || request.wait.is_zero() {
            return;
        }
        for key in request.locks.keys() {
            if self.namesake_to_read(key, request.mode).is_some() {
                permit.take().await;
                self.look_for_readers(key).await;
            }
        }
    }

    async fn look_for_readers(&self, lock: &LockKey) {
        if let Ok(LockStatus::Shared { .. }) = self.engine.cluster.inspect(lock).await {
            self.engine.peers.note_semaphore(lock, LockUse::Shared);
        }
    }

    /// Fails if the other kind is held under the name of a lock or semaphore that was just granted.
    pub(super) async fn check_namesakes(
        &self,
        locks: &Locks,
        lease: &Lease,
        permit: &mut impl Permit,
    ) -> Result<(), AcquireError> {
        let (peers, grant) = (&self.engine.peers, &lease.grant);
        for key in locks.keys() {
            let Some(namesake) = self.namesake_to_read(key, grant.mode) else {
                continue;
            };
            permit.take().await;
            // A failed read does not undo the grant, because most callers have made no mistake.
            let Ok(status) = self.engine.cluster.inspect(&namesake).await else {
                continue;
            };
            match &status {
                LockStatus::Shared { .. } if key.is_semaphore() => {
                    peers.note_semaphore(&namesake, LockUse::Shared);
                }
                LockStatus::Free if key.is_semaphore() => peers.semaphores.note_free(&namesake),
                _ if status.holders().any(|holder| is_rival(holder, grant)) => {
                    return Err(AcquireError::NamesakeHeld(namesake));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the key of the other kind, if a grant in this mode has to read it.
    fn namesake_to_read(&self, key: &LockKey, mode: Mode) -> Option<LockKey> {
        let names = &self.engine.peers.semaphores;
        match mode {
            Mode::Slot(_) => key
                .lock_of_semaphore()
                .filter(|lock| names.needs_read(lock)),
            Mode::Exclusive => {
                (names.lock_use(key)? != LockUse::Shared).then(|| LockKey::of_semaphore(key))
            }
            Mode::Shared => None,
        }
    }
}

/// Returns whether a holder of the other kind may be at work, and refuses the grant.
fn is_rival(holder: &Holder, grant: &Grant) -> bool {
    let has_ended = holder.is_over || holder.lease == Some(LeaseHash::RESERVATION);
    // A retry has held its lock for a while. A newer rival is refused by its own check.
    let is_newer = grant.replayed && holder.ballot > Some(grant.fencing_token.ballot());
    !has_ended && !is_newer
}
