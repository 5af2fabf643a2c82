//! The wait queues of this gateway, one per lock. The first request of a queue tries to acquire the
//! lock, or as many of the first as the lock has room for, and only if no peer has an older one that
//! conflicts with them. The others sleep.
//!
//! A request holds a [`ticket`] in its queue. [`claim_outbox`] tells the peers about the first request
//! of each queue, and [`claims`] keeps what they report. From these,
//! [`may_try`](crate::protocol::order::may_try) decides who is next. [`order`] applies the peers'
//! messages to the queues. Every change of a queue is an event in [`lock_queue`].

mod claim_outbox;
mod claims;
mod entries;
mod handover;
mod lock_queue;
mod order;
mod positions;
mod reporter;
mod slots;
mod ticket;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::claim_outbox::ClaimOutbox;
use self::claims::Claims;
pub(crate) use self::handover::Handovers;
use self::lock_queue::{Event, Queue};
pub(crate) use self::positions::PositionSender;
pub(crate) use self::reporter::Reporter;
pub(crate) use self::ticket::{Ticket, Turn};
use crate::engine::LeaseKey;
use crate::ops::metrics::Metrics;
use crate::protocol::delays::{ADMIT_FOR, POSITION_RETENTION, TRY_RETENTION};
use crate::protocol::{LeaseHash, LockKey, Mode, OwnerLabel, WaitError};
use crate::util::expiring_map::ExpiringMap;

/// The queues of all locks for which requests wait.
pub struct WaitQueues {
    state: Mutex<State>,
    bounds: WaitBounds,
    metrics: Arc<Metrics>,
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
    /// The latest request with each lease id.
    by_lease: HashMap<LeaseKey, Arc<Waiter>>,
    waiting: usize,
    /// The time at which each request that ended without the lock began to wait. A retry with the
    /// same lease id gets that queue position back.
    waiting_since: ExpiringMap<LeaseKey, Instant>,
    /// The same for refused requests without `wait`, so that many of those evict no position.
    tries: ExpiringMap<LeaseKey, RefusedTry>,
    /// When requests with a lease id were granted. A peer may report their tries only afterwards.
    served_at: ExpiringMap<LeaseKey, Instant>,
    is_closed: bool,
}

/// A request without `wait` whose caller may wait next.
pub(crate) struct RefusedTry {
    pub arrived: Instant,
    /// When this gateway found no record of its lease on the nodes.
    pub had_no_record: Option<Instant>,
}

/// A waiting request.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub owner: Option<OwnerLabel>,
    pub since: Instant,
    pub(crate) mode: Mode,
    /// Wakes the request, so that it checks its queue again.
    wake: Notify,
    /// Set when another request with the same lease id has got the lock.
    is_served: AtomicBool,
}

/// Maximum number of waiters that [`WaitQueues::waiters`] returns for display.
const MAX_SHOWN: usize = 100;

/// A guard for a request that waits without joining a queue, for example until a lock is free. It
/// counts toward the limit on waiting requests.
pub(crate) struct Observer {
    queues: Arc<WaitQueues>,
    /// Whether it is a holder, which waits for no lock.
    is_holder: bool,
}

impl WaitQueues {
    pub(crate) fn new(bounds: WaitBounds, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                queues: HashMap::new(),
                claims: Claims::default(),
                outbox: None,
                admissions: ExpiringMap::new(bounds.in_all, ADMIT_FOR),
                by_lease: HashMap::new(),
                waiting: 0,
                waiting_since: ExpiringMap::new(bounds.in_all, POSITION_RETENTION),
                tries: ExpiringMap::new(bounds.in_all, TRY_RETENTION),
                served_at: ExpiringMap::new(bounds.in_all, TRY_RETENTION),
                is_closed: false,
            }),
            bounds,
            metrics,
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
        let mut state = self.state.lock();
        self.check_total(&state)?;
        let max = self.bounds.per_lock;
        let record = lease.map(|lease| (key.clone(), lease));
        // Between two of its requests, a waiter's place may have gone to a new caller.
        let has_position = record
            .as_ref()
            .is_some_and(|record| state.waiting_since.get(record).is_some());
        let known = record
            .as_ref()
            .and_then(|record| state.take_arrival(record, mode));
        let since = known.into_iter().fold(arrival(waited), Instant::min);
        let waiter = Waiter::new(owner, since, mode);
        if !state.join(key, &waiter, if has_position { usize::MAX } else { max }) {
            return Err(WaitError::TooManyForLock { max });
        }
        self.enter(&mut state);
        if let Some(record) = &record {
            state.by_lease.insert(record.clone(), Arc::clone(&waiter));
        }
        Ok(Ticket::new(Arc::clone(self), key.clone(), waiter, record))
    }

    /// Registers a request that waits without joining a queue.
    pub(crate) fn observe(self: &Arc<Self>) -> Result<Observer, WaitError> {
        let mut state = self.state.lock();
        self.check_total(&state)?;
        self.enter(&mut state);
        Ok(Observer {
            queues: Arc::clone(self),
            is_holder: false,
        })
    }

    /// Registers a holder that long-polls for notices. Returns `None` during shutdown, or once half
    /// of the total limit is in use: the other half is reserved for requests that want a lock.
    pub(crate) fn listen(self: &Arc<Self>) -> Option<Observer> {
        let mut state = self.state.lock();
        let has_room = !state.is_closed && state.waiting < self.bounds.in_all / 2;
        has_room.then(|| {
            state.waiting += 1;
            Observer {
                queues: Arc::clone(self),
                is_holder: true,
            }
        })
    }

    /// Returns whether three quarters of the total limit are in use. The rest is a margin for
    /// requests that arrive together.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.state.lock().waiting >= self.bounds.in_all * 3 / 4
    }

    fn check_total(&self, state: &State) -> Result<(), WaitError> {
        let max = self.bounds.in_all;
        if state.is_closed {
            Err(WaitError::ShuttingDown)
        } else if state.waiting >= max {
            Err(WaitError::TooMany { max })
        } else {
            Ok(())
        }
    }

    fn enter(&self, state: &mut State) {
        state.waiting += 1;
        self.metrics.waiting.inc();
    }

    fn leave(&self, state: &mut State) {
        state.waiting -= 1;
        self.metrics.waiting.dec();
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

    /// Wakes the first request for an attempt, because a peer reports that the lock is free. The
    /// peer has now forgotten that requests wait here, so the next refusal announces them again.
    pub(crate) fn notify_free_elsewhere(&self, key: &LockKey) {
        self.state.lock().apply(key, Event::ReleasedElsewhere);
    }

    /// Retains the queue position of a request that waited for `waited` in another gateway.
    pub(crate) fn keep_position(&self, record: LeaseKey, waited: Duration) {
        self.state.lock().keep_position(record, arrival(waited));
    }

    pub(crate) fn has_waiters(&self, key: &LockKey) -> bool {
        self.length(key) > 0
    }

    /// Returns how many requests wait for a lock, including those that [`Self::waiters`] leaves out.
    pub fn length(&self, key: &LockKey) -> usize {
        self.state.lock().queues.get(key).map_or(0, Queue::len)
    }

    /// Ends all waits and refuses new ones. Called when the gateway shuts down.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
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
            .filter(|(_, queue)| queue.waited() >= time);
        old.map(|(key, queue)| (key.clone(), queue.len())).collect()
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
        if queue.len() >= max {
            return false;
        }
        let waiter = Arc::clone(waiter);
        let is_claimed = self.claims.on(key).next().is_some();
        self.apply(key, Event::Joined { waiter, is_claimed });
        true
    }

    /// Keeps the position of an ended request for its retry, which may be in a queue already.
    fn keep_position(&mut self, record: LeaseKey, since: Instant) {
        if let Some(retry) = self.by_lease.get(&record) {
            retry.wake.notify_one();
        }
        // After an outage, several gateways report it at once, and only one knows its arrival.
        let since = since.min(*self.waiting_since.get(&record).unwrap_or(&since));
        self.waiting_since.insert(record, since);
    }

    /// Removes and returns the time at which earlier requests with a lease id began to ask.
    fn take_arrival(&mut self, record: &LeaseKey, mode: Mode) -> Option<Instant> {
        // A waiting writer has told the nodes to refuse new readers. If a reader moved ahead of it,
        // neither would get the lock. Readers have no order among themselves, so their tries never
        // count.
        let tried = self.tries.remove(record).filter(|_| mode != Mode::Shared);
        self.waiting_since
            .remove(record)
            .into_iter()
            .chain(tried.map(|tried| tried.arrived))
            .min()
    }

    fn queue(&self, key: &LockKey) -> &Queue {
        self.queues
            .get(key)
            .expect("a queue exists while requests are in it")
    }
}

/// Returns when a request arrived that has `waited` so long.
pub(crate) fn arrival(waited: Duration) -> Instant {
    let now = Instant::now();
    now.checked_sub(waited).unwrap_or(now)
}

impl Waiter {
    fn new(owner: Option<OwnerLabel>, since: Instant, mode: Mode) -> Arc<Self> {
        Arc::new(Self {
            owner,
            since,
            mode,
            wake: Notify::new(),
            is_served: AtomicBool::new(false),
        })
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        if self.is_holder {
            state.waiting -= 1;
        } else {
            self.queues.leave(&mut state);
        }
    }
}

#[cfg(test)]
mod tests;
