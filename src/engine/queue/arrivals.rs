//! Remembers when each caller with a lease id began to wait, so that its next request keeps that
//! position.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::Waiter;
use crate::protocol::WaiterId;
use crate::protocol::delays::{LONGEST_RESERVATION, POSITION_RETENTION, RESERVATION_LAG};
use crate::protocol::reservation::{Direction, Stretch};
use crate::util::expiring_map::ExpiringMap;

pub(crate) struct Arrivals {
    /// The latest request of each caller that is in a queue now. It is woken by news of its arrival.
    queued: HashMap<WaiterId, Arc<Waiter>>,
    /// When each request that ended without the lock began to wait.
    positions: ExpiringMap<WaiterId, Instant>,
    /// The sets that have changed their direction. Entries do not expire, because a set's retries
    /// may go to other gateways for any length of time.
    reversals: ExpiringMap<WaiterId, Reversal>,
    /// For each set, the index of a lock whose holder has outlasted any reservation. A set whose
    /// short requests reach changing gateways may still have to wait for several such holders.
    long_held: ExpiringMap<WaiterId, usize>,
    /// The last stretch of each set, and when it became known.
    stretches: ExpiringMap<WaiterId, (Stretch, Instant)>,
}

/// A set has changed the direction in which it reserves its locks.
#[derive(Clone, Copy)]
pub(crate) struct Reversal {
    pub direction: Direction,
    pub at: Instant,
}

impl Reversal {
    pub(crate) fn now(direction: Direction) -> Self {
        let at = Instant::now();
        Self { direction, at }
    }
}

impl Arrivals {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            queued: HashMap::new(),
            positions: ExpiringMap::new(capacity, POSITION_RETENTION),
            reversals: ExpiringMap::new(capacity, Duration::MAX),
            long_held: ExpiringMap::new(capacity, 2 * LONGEST_RESERVATION),
            stretches: ExpiringMap::new(capacity, 2 * LONGEST_RESERVATION),
        }
    }

    pub(super) fn add_queued(&mut self, id: WaiterId, waiter: &Arc<Waiter>) {
        self.queued.insert(id, Arc::clone(waiter));
    }

    /// Forgets a request that leaves its queue, unless a later one has replaced it.
    pub(super) fn remove_queued(&mut self, id: &WaiterId, waiter: &Arc<Waiter>) {
        if self
            .queued
            .get(id)
            .is_some_and(|latest| Arc::ptr_eq(latest, waiter))
        {
            self.queued.remove(id);
        }
    }

    pub(super) fn has_position(&self, id: &WaiterId) -> bool {
        self.positions.get(id).is_some()
    }

    /// Keeps the position of an ended request for its retry.
    pub(crate) fn keep_position(&mut self, id: WaiterId, since: Instant) {
        if let Some(request) = self.queued.get(&id) {
            request.wake.notify_one();
        }
        // After an outage, several gateways report it at once, and only one knows its arrival.
        let since = since.min(*self.positions.get(&id).unwrap_or(&since));
        self.positions.insert(id, since);
    }

    /// Keeps the new direction of a set for its retries.
    pub(crate) fn keep_reversal(&mut self, id: WaiterId, direction: Direction) {
        self.reversals.insert(id, Reversal::now(direction));
    }

    pub(crate) fn last_reversal(&self, id: &WaiterId) -> Option<Reversal> {
        self.reversals.get(id).copied()
    }

    pub(crate) fn keep_long_held(&mut self, id: WaiterId, lock: usize) {
        self.long_held.insert(id, lock);
    }

    pub(crate) fn long_held(&self, id: &WaiterId) -> Option<usize> {
        self.long_held.get(id).copied()
    }

    pub(crate) fn keep_stretch(&mut self, id: WaiterId, stretch: Stretch) {
        self.stretches.insert(id, (stretch, Instant::now()));
    }

    /// Returns the stretch of a set that has `waited` so long. An older one is that of an earlier
    /// use of the lease id.
    pub(crate) fn stretch(&self, id: &WaiterId, waited: Duration) -> Option<Stretch> {
        let (stretch, known_at) = self.stretches.get(id)?;
        (known_at.elapsed() < waited && stretch.since <= waited + RESERVATION_LAG)
            .then_some(*stretch)
    }

    /// Removes and returns the time at which a caller's earlier requests began to wait.
    pub(super) fn take(&mut self, id: &WaiterId) -> Option<Instant> {
        self.positions.remove(id)
    }

    /// Forgets the position of a caller that has its lock. If it has retried while its first request
    /// was still open, as behind a proxy, the retry may now fetch the lease.
    pub(crate) fn note_served(&mut self, id: &WaiterId) {
        self.positions.remove(id);
        self.stretches.remove(id);
        if let Some(retry) = self.queued.get(id) {
            retry.is_served.store(true, Ordering::Relaxed);
            retry.wake.notify_one();
        }
    }
}

/// Returns when a request arrived that has `waited` so long.
pub(crate) fn arrival(waited: Duration) -> Instant {
    let now = Instant::now();
    now.checked_sub(waited).unwrap_or(now)
}
