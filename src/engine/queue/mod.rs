//! The wait queues of this gateway, one per lock. The first request of a queue tries to acquire the
//! lock, or as many of the first as the lock has room for, and only if no peer has an older one that
//! conflicts with them. The others sleep.
//!
//! A request holds a [`ticket`] in its queue. [`claim_outbox`] tells the peers about the first request
//! of each queue, and [`claims`] keeps what they report. From these,
//! [`may_try`](crate::protocol::order::may_try) decides who is next. [`order`] applies the peers'
//! messages to the queues. Every change of a queue is an event in [`lock_queue`], and
//! [`lock_state`] has what a queue knows about its lock.
//!
//! After a release, [`wakeup`] wakes the next request, here or in another gateway. One here
//! shares its batch with the release: see [`hand_over`]. Between two
//! requests of a caller, [`arrivals`] keeps its position, and [`positions`] sends it to the peers.
//! A set that waits in one queue can have a [`reservation`] in others.

mod arrivals;
mod claim_outbox;
mod claims;
mod entries;
mod hand_over;
mod lock_queue;
mod lock_state;
mod order;
mod positions;
mod reporter;
mod reservation;
mod slots;
mod ticket;
mod wakeup;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::arrivals::Arrivals;
pub(crate) use self::arrivals::{Reversal, arrival};
use self::claim_outbox::ClaimOutbox;
use self::claims::Claims;
use self::lock_queue::{Event, Queue};
pub(crate) use self::positions::PositionSender;
pub(crate) use self::reporter::Reporter;
pub(crate) use self::reservation::Reservation;
pub(crate) use self::ticket::{Ticket, Turn};
pub(crate) use self::wakeup::{Wakeup, Wakeups};
use crate::limits::WaiterLimit;
use crate::protocol::delays::{ADMIT_FOR, BRIEF_WAIT};
use crate::protocol::{AcquireRequest, LeaseHash, LockKey, Mode, OwnerLabel, WaitError, WaiterId};
use crate::util::expiring_map::ExpiringMap;

/// The queues of all locks for which requests wait.
pub struct WaitQueues {
    state: Mutex<State>,
    max_per_lock: usize,
    limit: Arc<WaiterLimit>,
}

/// Limits on the number of waiting requests.
#[derive(Clone, Copy, Debug)]
pub struct WaitBounds {
    pub per_lock: usize,
    pub in_all: usize,
}

struct State {
    queues: HashMap<LockKey, Queue>,
    claims: Claims,
    /// `None` if there are no peers to report to.
    outbox: Option<ClaimOutbox>,
    /// The locks whose readers may pass waiting writers now.
    admissions: ExpiringMap<LockKey, ()>,
    arrivals: Arrivals,
    /// The releases that wait for a woken request. See [`hand_over`].
    held_releases: Vec<Box<dyn Send>>,
}

/// A waiting request.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub owner: Option<OwnerLabel>,
    pub since: Instant,
    pub(crate) mode: Mode,
    /// Wakes the request, so that it checks its queue again.
    wake: Notify,
    is_asleep: AtomicBool,
    /// Set when another request with the same lease id has got the lock.
    is_served: AtomicBool,
    /// Whether the request also needs other locks. Only for display.
    pub(crate) is_set: AtomicBool,
    role: Role,
}

/// What an entry of a queue stands for. Only a request makes attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Request,
    /// A waiting set keeps later requests out, also those without `wait`.
    Reservation,
    /// The request of that set has ended. Its caller may have left, so this is no reason to refuse
    /// a request without `wait`, which only gives way as to any waiter.
    EndedReservation,
}

/// Maximum number of waiters that [`WaitQueues::waiters`] returns for display.
const MAX_SHOWN: usize = 100;

impl WaitQueues {
    pub(crate) fn new(bounds: WaitBounds, limit: &Arc<WaiterLimit>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                queues: HashMap::new(),
                claims: Claims::default(),
                outbox: None,
                admissions: ExpiringMap::new(bounds.in_all, ADMIT_FOR),
                arrivals: Arrivals::new(bounds.in_all),
                held_releases: Vec::new(),
            }),
            max_per_lock: bounds.per_lock,
            limit: Arc::clone(limit),
        })
    }

    /// Adds a request to the queue for a lock, as if it had arrived `waited` ago. If a request with
    /// the same lease id left recently and had arrived earlier, the new one takes over its position.
    pub fn join(
        self: &Arc<Self>,
        key: &LockKey,
        owner: Option<OwnerLabel>,
        lease: Option<LeaseHash>,
        mode: Mode,
        waited: Duration,
    ) -> Result<Ticket, WaitError> {
        let counted = self.limit.admit()?;
        let mut state = self.state.lock();
        let max = self.max_per_lock;
        let id = lease.map(|lease| WaiterId {
            key: key.clone(),
            lease,
        });
        // Between two of its requests, a waiter's place may have gone to a new caller.
        let has_position = id
            .as_ref()
            .is_some_and(|id| state.arrivals.has_position(id));
        let known = id.as_ref().and_then(|id| state.arrivals.take(id));
        let since = known.into_iter().fold(arrival(waited), Instant::min);
        let waiter = Waiter::new(owner, since, mode);
        if !state.join(key, &waiter, if has_position { usize::MAX } else { max }) {
            return Err(WaitError::TooManyForLock { max });
        }
        if !mode.is_slot() && (known.is_some() || !waited.is_zero()) {
            state.apply(key, Event::Blocked);
        }
        if let Some(id) = &id {
            state.arrivals.add_queued(id.clone(), &waiter);
        }
        Ok(Ticket::new(
            Arc::clone(self),
            key.clone(),
            waiter,
            id,
            counted,
        ))
    }

    /// Locks the arrivals. They share the mutex of the queues, so that a request that leaves is
    /// always in one or the other.
    pub(crate) fn arrivals(&self) -> MappedMutexGuard<'_, Arrivals> {
        MutexGuard::map(self.state.lock(), |state| &mut state.arrivals)
    }

    /// Wakes the first request for an attempt, because the lock may be free. Returns the number of
    /// exclusive grants in this queue so far.
    pub fn notify_free(&self, key: &LockKey) -> u64 {
        let mut state = self.state.lock();
        state.apply(key, Event::MayBeFree);
        state.queues.get(key).map_or(0, Queue::granted)
    }

    /// Calls [`notify_free`](Self::notify_free) again, unless a request in this queue has been
    /// granted the lock since the call that returned `granted`.
    pub(crate) fn notify_free_since(&self, key: &LockKey, granted: u64) {
        let mut state = self.state.lock();
        if state.queues.get(key).map(Queue::granted) == Some(granted) {
            state.apply(key, Event::MayBeFree);
        }
    }

    /// Wakes the first request for an attempt, because a peer reports that the lock is free.
    pub(crate) fn notify_free_elsewhere(&self, key: &LockKey) {
        self.state.lock().apply(key, Event::ReleasedElsewhere);
    }

    /// Returns how long a try should wait in the queue, unless it should stay outside.
    ///
    /// Near a limit of waiters, only a try still gets a free slot. Behind a backlog, each brief wait
    /// would end before its turn. And only an attempt shows that the holders use another limit.
    pub fn brief_wait(&self, request: &AcquireRequest) -> Option<Duration> {
        let key = &request.locks.keys()[0];
        let may_join = |queue: &Queue| {
            queue.requests() < self.max_per_lock * 3 / 4
                && queue.first().mode.limit() == request.mode.limit()
        };
        if !request.precedes_wait()
            || self.limit.is_nearly_full()
            || self.has_older_request(key, request.mode, BRIEF_WAIT)
        {
            return None;
        }
        let state = self.state.lock();
        state
            .queues
            .get(key)
            .is_none_or(may_join)
            .then_some(BRIEF_WAIT)
    }

    pub(crate) fn has_waiters(&self, key: &LockKey) -> bool {
        self.state.lock().queues.contains_key(key)
    }

    /// Returns how many requests wait for a lock, including those that [`Self::waiters`] leaves out.
    pub fn length(&self, key: &LockKey) -> usize {
        let state = self.state.lock();
        state.queues.get(key).map_or(0, Queue::requests)
    }

    /// Ends all waits and refuses new ones. Called when the gateway shuts down.
    pub(crate) fn close(&self) {
        self.limit.close();
        let state = self.state.lock();
        let requests = state.queues.values().flat_map(Queue::waiters);
        requests.for_each(|waiter| waiter.wake.notify_one());
    }

    /// Returns the first requests that wait for a lock, in queue order.
    pub(crate) fn waiters(&self, key: &LockKey) -> Vec<Arc<Waiter>> {
        let state = self.state.lock();
        let requests = state.queues.get(key).map(Queue::waiters);
        requests
            .into_iter()
            .flatten()
            .filter(|waiter| waiter.role == Role::Request)
            .take(MAX_SHOWN)
            .cloned()
            .collect()
    }

    /// Returns the length of each queue whose first request has waited for at least `time`.
    pub(crate) fn lengths(&self, time: Duration) -> HashMap<LockKey, usize> {
        let state = self.state.lock();
        let old = state
            .queues
            .iter()
            .filter(|(_, queue)| queue.waited() >= time && queue.requests() > 0);
        old.map(|(key, queue)| (key.clone(), queue.requests()))
            .collect()
    }

    /// Returns how long the oldest request has waited, including its earlier attempts.
    pub(crate) fn longest_wait(&self) -> Duration {
        let state = self.state.lock();
        state
            .queues
            .values()
            .map(Queue::waited)
            .max()
            .unwrap_or_default()
    }
}

impl State {
    /// Inserts a waiter in order of arrival. Returns false if the queue is full.
    fn join(&mut self, key: &LockKey, waiter: &Arc<Waiter>, max: usize) -> bool {
        let queue = self.queues.entry(key.clone()).or_insert_with(Queue::new);
        if queue.requests() >= max {
            return false;
        }
        let waiter = Arc::clone(waiter);
        let is_claimed = self
            .claims
            .on(key)
            .any(|claim| claim.conflicts_with(waiter.mode));
        self.apply(key, Event::Joined { waiter, is_claimed });
        true
    }

    fn queue(&self, key: &LockKey) -> &Queue {
        self.queues
            .get(key)
            .expect("a queue exists while requests are in it")
    }
}

impl Waiter {
    fn new(owner: Option<OwnerLabel>, since: Instant, mode: Mode) -> Arc<Self> {
        Arc::new(Self {
            owner,
            since,
            mode,
            wake: Notify::new(),
            is_asleep: AtomicBool::new(false),
            is_served: AtomicBool::new(false),
            is_set: AtomicBool::new(false),
            role: Role::Request,
        })
    }
}

#[cfg(test)]
mod tests;
