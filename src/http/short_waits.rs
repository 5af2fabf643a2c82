//! Decides whether a refusal invites its client to wait in requests of half the TTL.
//!
//! The request of a waiter whose machine has failed then ends before it is granted a lease. The
//! price is more requests, and a moment between two of them in which the waiter is in no queue.

use super::AppState;
use crate::protocol::{AcquireError, Locks, Mode};
use crate::service::ServiceError;

/// A longer queue is a backlog, not a group of standbys. Its retries would load the gateway and the
/// clients, whose processor also has to renew their leases.
const MAX_WAITERS: usize = 256;

/// Returns whether short requests for these locks would harm neither their caller nor others.
pub(super) fn are_harmless(
    state: &AppState,
    locks: &Locks,
    mode: Mode,
    error: &ServiceError<AcquireError>,
) -> bool {
    // The retries would use up the limit that the caller needs for other acquires and releases.
    if state.rate_limit.is_on() {
        return false;
    }
    let is_backlog = |key| state.service.waiting(key) > MAX_WAITERS;
    if locks.keys().iter().any(is_backlog) {
        return false;
    }
    // New readers can enter between two requests of a writer that waits for readers, and starve it.
    let has_exclusive_holder =
        matches!(error, ServiceError::Failed(AcquireError::Held(holder)) if !holder.is_shared);
    mode != Mode::Exclusive || has_exclusive_holder
}
