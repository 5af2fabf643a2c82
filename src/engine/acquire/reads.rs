//! What an acquire reads from the nodes, apart from its attempts.

use std::sync::Arc;

use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::engine::pauses::tie_delay;
use crate::protocol::room::SlotCount;
use crate::protocol::{AcquireError, AcquireRequest, LeaseId, LockStatus, Locks, Mode};

/// Reads a semaphore, and returns how many slots remain if its holders are subtracted from
/// these `slots`. Fails if the holders use another limit.
pub(super) async fn spare_slots(
    cluster: &Arc<Cluster>,
    request: &AcquireRequest,
    slots: u16,
) -> Result<SlotCount, AcquireError> {
    match cluster.inspect(&request.locks.keys()[0]).await {
        Ok(LockStatus::Shared { limit, mut holders }) if limit != request.mode.limit() => {
            Err(AcquireError::LimitDiffers {
                limit,
                holder: holders.pop().map(|shared| shared.holder),
            })
        }
        Ok(status) => Ok(SlotCount {
            spare: usize::from(slots).saturating_sub(status.holders().count()),
            held: status.slots(),
        }),
        Err(_) => Ok(SlotCount::default()),
    }
}

/// Returns whether the request's lease may hold these locks. A record that the caller's failed
/// try has just left gets the time to be undone, or it would let the caller pass all waiters.
pub(super) async fn may_hold(
    cluster: &Arc<Cluster>,
    request: &AcquireRequest,
    locks: &Locks,
) -> bool {
    let Some(lease) = request.lease.as_ref().map(LeaseId::hash) else {
        return false;
    };
    if !cluster.may_exist(locks, lease).await {
        return false;
    }
    sleep(tie_delay(cluster)).await;
    cluster.may_exist(locks, lease).await
}

/// Replaces `Held` with `OtherMode` if the caller itself holds the lock in another mode,
/// because waiting would not help in that case.
pub(super) async fn refine_error(
    cluster: &Arc<Cluster>,
    error: AcquireError,
    request: &AcquireRequest,
) -> AcquireError {
    let is_shared = request.mode == Mode::Shared;
    match error {
        AcquireError::Held(holder)
            if !request.mode.is_slot()
                && holder.is_shared != is_shared
                && cluster.has_own_lease(request).await =>
        {
            AcquireError::OtherMode
        }
        error => error,
    }
}
