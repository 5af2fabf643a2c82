//! The position of a set in the queue of a lock that it has [reserved](crate::protocol::reservation).
//!
//! Like any waiter, it is reported in the queue's claim, and keeps later requests of all gateways
//! from the lock. It makes no attempt.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::Notify;

use super::{Event, Queue, Role, Ticket, WaitQueues, Waiter};
use crate::protocol::LockKey;
use crate::protocol::delays::RESERVATION_LAG;
use crate::protocol::reservation::WaitingSet;

/// A guard that keeps a set in the queue of a lock. Dropping it leaves the queue.
pub(crate) struct Reservation {
    queues: Arc<WaitQueues>,
    key: LockKey,
    waiter: Arc<Waiter>,
}

impl Reservation {
    /// Reserves a lock for the set that has this `ticket`.
    pub(crate) fn new(ticket: &Ticket, key: &LockKey) -> Self {
        let waiter = Waiter {
            since: ticket.waiter.since + RESERVATION_LAG,
            ..ticket.waiter.in_role(Role::Reservation)
        };
        Self::join(&ticket.queues, key, waiter)
    }

    /// Keeps the position after the set's request has ended.
    pub(crate) fn into_ended(self) -> Self {
        let waiter = self.waiter.in_role(Role::EndedReservation);
        Self::join(&self.queues, &self.key, waiter)
    }

    fn join(queues: &Arc<WaitQueues>, key: &LockKey, waiter: Waiter) -> Self {
        let waiter = Arc::new(waiter);
        queues.state.lock().join(key, &waiter, usize::MAX);
        Self {
            queues: Arc::clone(queues),
            key: key.clone(),
            waiter,
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        let index = state.queue(&self.key).index_of(&self.waiter);
        state.apply(&self.key, Event::Left { index });
    }
}

impl Waiter {
    fn in_role(&self, role: Role) -> Self {
        Self {
            owner: self.owner.clone(),
            since: self.since,
            mode: self.mode,
            wake: Notify::new(),
            is_asleep: AtomicBool::new(false),
            is_served: AtomicBool::new(false),
            is_set: AtomicBool::new(true),
            role,
        }
    }
}

impl Queue {
    pub(super) fn waiting_set(&self) -> Option<WaitingSet> {
        self.reservation().map(|reservation| WaitingSet {
            owner: reservation.owner.clone(),
            waited: reservation.since.elapsed() + RESERVATION_LAG,
        })
    }
}

impl WaitQueues {
    /// Returns the oldest set that has reserved a lock, here or in a peer.
    pub(crate) fn waiting_set(&self, key: &LockKey) -> Option<WaitingSet> {
        let state = self.state.lock();
        let here = state.queues.get(key).and_then(Queue::waiting_set);
        let sets = state.claims.waiting_sets(key).chain(here);
        sets.max_by_key(|set| set.waited)
    }
}
