//! The wait queues of this gateway, one per lock. Only the first request in a queue tries to
//! acquire the lock; the others sleep.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::LeaseKey;
use super::fairness::Fairness;
use crate::expiring_map::ExpiringMap;
use crate::ops::metrics::Metrics;
use crate::protocol::{Holder, LeaseHash, LockKey, OwnerLabel, WaitError};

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
    fairness: Fairness,
    waiting: usize,
    /// The time at which each request that ended without the lock began to wait. A retry with the
    /// same lease id gets that queue position back.
    waiting_since: ExpiringMap<LeaseKey, Instant>,
    is_closed: bool,
}

struct Queue {
    requests: VecDeque<Arc<Waiter>>,
    /// When the first request makes its next attempt.
    try_at: Instant,
    /// The holder that the last attempt found, and when.
    holder: Option<(Holder, Instant)>,
    /// The number of exclusive grants to requests in this queue.
    granted: u64,
    /// The number of notifications that the lock is free.
    notified: u64,
    /// When the peers were last told that requests wait here.
    announced: Option<Instant>,
}

/// A waiting request.
#[derive(Debug)]
pub struct Waiter {
    pub owner: Option<OwnerLabel>,
    pub since: Instant,
    /// Wakes the request, so that it checks its queue again.
    wake: Notify,
}

/// How often the peers are told which locks are awaited or watched in this gateway.
pub(super) const ANNOUNCE_EVERY: Duration = Duration::from_secs(2);

/// How long the queue position of an ended request is retained. Clients retry a request that a
/// proxy has cut off, or that has reached the maximum wait.
const POSITION_RETENTION: Duration = Duration::from_secs(10);

/// Maximum number of waiters that [`WaitQueues::waiters`] returns for display.
const MAX_SHOWN: usize = 100;

/// A request's position in a queue. Dropping it leaves the queue.
pub struct Position {
    queues: Arc<WaitQueues>,
    key: LockKey,
    waiter: Arc<Waiter>,
    is_exclusive: bool,
    /// The lease id of the request, if it chose one.
    lease: Option<LeaseHash>,
    has_lock: AtomicBool,
    /// The value of [`Queue::notified`] when this request began its last attempt.
    notified: u64,
}

/// A guard for a request that waits without joining a queue, for example until a lock is free. It
/// counts toward the limit on waiting requests.
pub struct Observer {
    queues: Arc<WaitQueues>,
    /// Whether it is a holder, which waits for no lock.
    is_holder: bool,
}

impl WaitQueues {
    pub fn new(bounds: WaitBounds, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                queues: HashMap::new(),
                fairness: Fairness::default(),
                waiting: 0,
                waiting_since: ExpiringMap::new(bounds.in_all, POSITION_RETENTION),
                is_closed: false,
            }),
            bounds,
            metrics,
        })
    }

    /// Appends a request to the queue for a lock. If a request with the same lease id left
    /// recently, the new one takes over its queue position.
    pub fn join(
        self: &Arc<Self>,
        key: &LockKey,
        owner: Option<OwnerLabel>,
        lease: Option<LeaseHash>,
        is_exclusive: bool,
    ) -> Result<Position, WaitError> {
        let mut state = self.state.lock();
        self.check_total(&state)?;
        let max = self.bounds.per_lock;
        let since = lease.and_then(|lease| state.waiting_since.remove(&(key.clone(), lease)));
        let waiter = Arc::new(Waiter {
            owner,
            since: since.unwrap_or_else(Instant::now),
            wake: Notify::new(),
        });
        if !state.join(key, &waiter, max) {
            return Err(WaitError::TooManyForLock { max });
        }
        self.enter(&mut state);
        Ok(Position {
            queues: Arc::clone(self),
            key: key.clone(),
            waiter,
            is_exclusive,
            lease,
            has_lock: AtomicBool::new(false),
            notified: 0,
        })
    }

    /// Registers a request that waits without joining a queue.
    pub fn observe(self: &Arc<Self>) -> Result<Observer, WaitError> {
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
    pub fn listen(self: &Arc<Self>) -> Option<Observer> {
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
        let Some(queue) = state.queues.get_mut(key) else {
            return 0;
        };
        queue.notify_free();
        queue.granted
    }

    /// Calls [`notify_free`](Self::notify_free) again, unless a request in this queue has been
    /// granted the lock since the call that returned `granted`.
    pub fn notify_free_since(&self, key: &LockKey, granted: u64) {
        if let Some(queue) = self.state.lock().queues.get_mut(key)
            && queue.granted == granted
        {
            queue.notify_free();
        }
    }

    /// Wakes the first request for an attempt, because a peer reports that the lock is free. The
    /// peer has now forgotten that requests wait here, so the next refusal announces them again.
    pub fn notify_free_elsewhere(&self, key: &LockKey) {
        if let Some(queue) = self.state.lock().queues.get_mut(key) {
            queue.announced = None;
            queue.notify_free();
        }
    }

    /// Returns whether this gateway's turn with the lock is over, so that it must yield if requests
    /// wait in other gateways.
    pub fn is_turn_over(&self, key: &LockKey) -> bool {
        self.state.lock().fairness.is_turn_over(key)
    }

    /// Yields a free lock to the other gateways, by briefly delaying the next attempt.
    pub fn yield_turn(&self, key: &LockKey) {
        let mut state = self.state.lock();
        let until = state.fairness.yield_turn(key);
        if let Some(queue) = state.queues.get_mut(key) {
            queue.holder = None;
            queue.notified += 1;
            queue.try_at = until;
            queue.wake_first();
        }
    }

    /// Retains the queue position of a request that waited for `waited` in another gateway.
    pub fn keep_place(&self, record: LeaseKey, waited: Duration) {
        let now = Instant::now();
        let since = now.checked_sub(waited).unwrap_or(now);
        self.state.lock().waiting_since.insert(record, since);
    }

    pub fn has_waiters(&self, key: &LockKey) -> bool {
        self.state.lock().queues.contains_key(key)
    }

    /// Ends all waits and refuses new ones. Called when the gateway shuts down.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let requests = state.queues.values().flat_map(|queue| &queue.requests);
        requests.for_each(|waiter| waiter.wake.notify_one());
    }

    /// Returns the first requests that wait for a lock, in queue order.
    pub fn waiters(&self, key: &LockKey) -> Vec<Arc<Waiter>> {
        let state = self.state.lock();
        let requests = state.queues.get(key).map(|queue| queue.requests.iter());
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
        old.map(|(key, queue)| (key.clone(), queue.requests.len()))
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

    /// Returns the number of waiting requests.
    pub fn count(&self) -> usize {
        self.state.lock().waiting
    }
}

impl State {
    /// Inserts a waiter in order of arrival. Returns false if the queue is full.
    fn join(&mut self, key: &LockKey, waiter: &Arc<Waiter>, max: usize) -> bool {
        let queue = self.queues.entry(key.clone()).or_insert_with(|| Queue {
            requests: VecDeque::new(),
            try_at: self
                .fairness
                .yielded_until(key)
                .unwrap_or_else(Instant::now),
            holder: None,
            granted: 0,
            notified: 0,
            announced: None,
        });
        let has_room = queue.requests.len() < max;
        if has_room {
            let earlier = |other: &Arc<Waiter>| other.since <= waiter.since;
            let index = queue.requests.iter().rposition(earlier);
            let index = index.map_or(0, |last| last + 1);
            queue.requests.insert(index, Arc::clone(waiter));
        }
        has_room
    }

    fn remove(&mut self, position: &Position) {
        let queue = self.queue(&position.key);
        let index = queue
            .requests
            .iter()
            .position(|waiter| Arc::ptr_eq(waiter, &position.waiter))
            .expect("a request is in its queue until it leaves");
        queue.requests.remove(index);
        if index == 0 {
            // Shared holders blocked this exclusive request, but may admit the next request.
            let is_shared = queue.holder.as_ref().is_some_and(|(h, _)| h.is_shared);
            if position.is_exclusive && is_shared {
                queue.try_at = Instant::now();
            }
            queue.wake_first();
        }
        if queue.requests.is_empty() {
            self.queues.remove(&position.key);
        }
    }

    fn queue(&mut self, key: &LockKey) -> &mut Queue {
        self.queues
            .get_mut(key)
            .expect("a queue exists while requests are in it")
    }
}

impl Queue {
    fn waited(&self) -> Duration {
        let first = self.requests.front();
        first.map_or(Duration::ZERO, |first| first.since.elapsed())
    }

    fn found(&mut self, holder: Option<Holder>) {
        self.holder = holder.map(|holder| (holder, Instant::now()));
    }

    fn notify_free(&mut self) {
        self.notified += 1;
        self.try_at = Instant::now();
        self.wake_first();
    }

    fn wake_first(&self) {
        if let Some(first) = self.requests.front() {
            first.wake.notify_one();
        }
    }
}

impl Position {
    /// Returns the lock in whose queue the request waits.
    pub fn key(&self) -> &LockKey {
        &self.key
    }

    /// Returns the lease and the time at which the request began to wait, which determine the queue
    /// position of a retry. Returns `None` if the request got the lock or chose no lease id.
    pub fn place(&self) -> Option<(LeaseKey, Instant)> {
        let has_lock = self.has_lock.load(Ordering::Relaxed);
        let lease = self.lease.filter(|_| !has_lock)?;
        Some(((self.key.clone(), lease), self.waiter.since))
    }

    /// Waits until this request is the first in its queue and the lock may be free. Returns false
    /// at the deadline.
    pub async fn wait_for_turn(&mut self, deadline: Instant) -> Result<bool, WaitError> {
        while Instant::now() < deadline {
            match self.try_at()? {
                Some(time) if time <= Instant::now() => return Ok(true),
                time => {
                    let until = time.map_or(deadline, |time| time.min(deadline));
                    // `Notify` stores a permit, so an earlier notification is not lost.
                    let _ = timeout_at(until, self.waiter.wake.notified()).await;
                }
            }
        }
        Ok(false)
    }

    /// Returns when this request may make an attempt, or `None` if it is not first in its queue.
    fn try_at(&mut self) -> Result<Option<Instant>, WaitError> {
        let mut state = self.queues.state.lock();
        if state.is_closed {
            return Err(WaitError::ShuttingDown);
        }
        let queue = state.queue(&self.key);
        let first = queue.requests.front();
        if !first.is_some_and(|first| Arc::ptr_eq(first, &self.waiter)) {
            return Ok(None);
        }
        self.notified = queue.notified;
        Ok(Some(queue.try_at))
    }

    /// Records that an attempt was refused. The next attempt follows after `pause`, or when the
    /// lock is reported free. If it was reported free during the attempt, the next one follows
    /// immediately, because the release may have reached the nodes after the attempt.
    ///
    /// Returns whether the peers must be told that requests wait here.
    pub fn refused(&self, holder: Option<Holder>, pause: Duration) -> bool {
        let mut state = self.queues.state.lock();
        if let Some(holder) = &holder {
            state.fairness.found(&self.key, holder);
        }
        let queue = state.queue(&self.key);
        queue.found(holder);
        let now = Instant::now();
        if queue.notified == self.notified {
            queue.try_at = now + pause;
        }
        let must_announce = queue
            .announced
            .is_none_or(|time| now - time >= ANNOUNCE_EVERY);
        if must_announce {
            queue.announced = Some(now);
        }
        must_announce
    }

    /// Records that this request was granted the lock. The next request makes its attempt after
    /// `pause`, or when the lock is reported free.
    pub fn granted(&self, holder: Holder, pause: Duration) {
        let mut state = self.queues.state.lock();
        self.has_lock.store(true, Ordering::Relaxed);
        state.fairness.granted(&self.key, holder.ballot);
        let queue = state.queue(&self.key);
        // Shared grants are not counted, because the lock may have room for more holders.
        queue.granted += u64::from(!holder.is_shared);
        queue.try_at = Instant::now() + pause;
        queue.found(Some(holder));
    }

    /// Returns the holder that the last attempt found, with the remaining time of its lease.
    pub fn holder(&self) -> Option<Holder> {
        let mut state = self.queues.state.lock();
        let (mut holder, found_at) = state.queue(&self.key).holder.clone()?;
        if let Some(left) = &mut holder.left {
            *left = left.saturating_sub(found_at.elapsed());
        }
        (holder.left != Some(Duration::ZERO)).then_some(holder)
    }

    /// Moves the request to the queue for `key`, another lock of its set that `holder` holds. The
    /// request keeps its arrival time. If that queue is full, the request goes to the end of its
    /// current queue instead, and the next request there tries after `pause`. Returns whether the
    /// request changed queues.
    pub fn move_to(&mut self, key: &LockKey, holder: &Holder, pause: Duration) -> bool {
        let queues = Arc::clone(&self.queues);
        let mut state = queues.state.lock();
        let has_moved = state.join(key, &self.waiter, queues.bounds.per_lock);
        if has_moved {
            state.remove(self);
            self.key = key.clone();
            state.fairness.found(key, holder);
            state.queue(key).found(Some(holder.clone()));
        } else {
            let queue = state.queue(&self.key);
            queue.requests.rotate_left(1);
            queue.try_at = Instant::now() + pause;
            queue.wake_first();
        }
        has_moved
    }
}

impl Drop for Position {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        self.queues.leave(&mut state);
        if let Some((record, since)) = self.place() {
            state.waiting_since.insert(record, since);
        }
        state.remove(self);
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
mod tests {
    use futures_util::FutureExt;
    use tokio::time::advance;

    use super::super::fairness::{TURN, YIELD};
    use super::*;
    use crate::protocol::Ballot;

    const SECOND: Duration = Duration::from_secs(1);

    fn queues(per_lock: usize) -> Arc<WaitQueues> {
        let bounds = WaitBounds {
            per_lock,
            in_all: 4,
        };
        WaitQueues::new(bounds, Arc::new(Metrics::new().unwrap()))
    }

    fn key(name: &str) -> LockKey {
        LockKey::new(name).unwrap()
    }

    fn join<const N: usize>(queues: &Arc<WaitQueues>, keys: [&str; N]) -> [Position; N] {
        keys.map(|name| queues.join(&key(name), None, None, true).unwrap())
    }

    fn holder(left: Duration, is_shared: bool) -> Holder {
        Holder {
            left: Some(left),
            is_shared,
            ..Holder::default()
        }
    }

    fn was_woken(position: &Position) -> bool {
        position.waiter.wake.notified().now_or_never().is_some()
    }

    /// Returns the time until the request may make an attempt, or `None` if it is not first.
    fn tries_in(position: &mut Position) -> Option<Duration> {
        let time = position.try_at().unwrap()?;
        Some(time.saturating_duration_since(Instant::now()))
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_request_tries_and_the_next_is_woken_when_it_leaves() {
        let queues = queues(3);
        let [mut first, mut second, mut third] = join(&queues, ["a"; 3]);
        assert_eq!(tries_in(&mut first), Some(Duration::ZERO));
        assert_eq!(tries_in(&mut second), None);
        drop(second);
        assert!(!was_woken(&third));
        drop(first);
        assert!(was_woken(&third));
        assert_eq!(tries_in(&mut third), Some(Duration::ZERO));
        drop(third);
        assert!(queues.state.lock().queues.is_empty());
        assert_eq!(queues.metrics.waiting.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_for_the_turn_ends_at_its_deadline() {
        let queues = queues(3);
        let [_first, mut second] = join(&queues, ["a"; 2]);
        let deadline = Instant::now() + SECOND;
        assert_eq!(second.wait_for_turn(deadline).await, Ok(false));
        assert_eq!(Instant::now(), deadline);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_grant_the_next_request_waits_until_the_lock_is_free() {
        let queues = queues(3);
        let [first, mut second] = join(&queues, ["a"; 2]);
        first.granted(holder(10 * SECOND, false), 10 * SECOND);
        drop(first);
        assert!(was_woken(&second));
        assert_eq!(tries_in(&mut second), Some(10 * SECOND));
        advance(4 * SECOND).await;
        assert_eq!(second.holder().unwrap().left, Some(6 * SECOND));
        queues.notify_free(&key("b"));
        assert!(!was_woken(&second));
        // This release began before the first request was granted the lock.
        queues.notify_free_since(&key("a"), 0);
        assert!(!was_woken(&second));
        queues.notify_free_since(&key("a"), 1);
        assert!(was_woken(&second));
        assert_eq!(tries_in(&mut second), Some(Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn beside_shared_holders_the_next_request_tries_at_once() {
        let queues = queues(3);
        let shared = || holder(10 * SECOND, true);
        let [first, mut second, mut third] = join(&queues, ["a"; 3]);
        first.refused(Some(shared()), SECOND);
        drop(first);
        assert_eq!(tries_in(&mut second), Some(Duration::ZERO));
        second.granted(shared(), Duration::ZERO);
        drop(second);
        assert_eq!(tries_in(&mut third), Some(Duration::ZERO));
        // After a shared request is refused, the next shared request would be refused too.
        let reader = queues.join(&key("b"), None, None, false).unwrap();
        reader.refused(Some(shared()), SECOND);
        let mut next = queues.join(&key("b"), None, None, false).unwrap();
        drop(reader);
        assert_eq!(tries_in(&mut next), Some(SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_whose_turn_is_over_leaves_the_lock_to_other_gateways() {
        let queues = queues(3);
        let [first, mut second] = join(&queues, ["a"; 2]);
        first.granted(Holder::default(), SECOND);
        drop(first);
        advance(TURN).await;
        assert!(queues.is_turn_over(&key("a")));
        queues.yield_turn(&key("a"));
        assert_eq!(tries_in(&mut second), Some(YIELD));
        // The yield also applies to a new queue.
        drop(second);
        let [mut third] = join(&queues, ["a"]);
        assert_eq!(tries_in(&mut third), Some(YIELD));
        advance(YIELD).await;
        third.granted(Holder::default(), SECOND);
        advance(TURN).await;
        assert!(queues.is_turn_over(&key("a")));
        let of_other_gateway = Holder {
            ballot: Some(Ballot::from_micros(7)),
            ..Holder::default()
        };
        third.refused(Some(of_other_gateway), SECOND);
        assert!(!queues.is_turn_over(&key("a")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_that_is_freed_during_an_attempt_is_tried_again_at_once() {
        let queues = queues(3);
        let [mut position] = join(&queues, ["a"]);
        assert_eq!(tries_in(&mut position), Some(Duration::ZERO));
        queues.notify_free(&key("a"));
        position.refused(None, SECOND);
        assert_eq!(tries_in(&mut position), Some(Duration::ZERO));
        position.refused(None, SECOND);
        assert_eq!(tries_in(&mut position), Some(SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_are_announced_now_and_then_and_after_a_notification() {
        let queues = queues(3);
        let [position] = join(&queues, ["a"]);
        let announces = || position.refused(None, SECOND);
        assert_eq!([announces(), announces()], [true, false]);
        advance(ANNOUNCE_EVERY).await;
        assert_eq!([announces(), announces()], [true, false]);
        queues.notify_free(&key("a"));
        assert!(!announces());
        queues.notify_free_elsewhere(&key("a"));
        assert!(announces());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_for_a_set_moves_to_the_queue_of_the_lock_that_is_held() {
        let queues = queues(2);
        let held = holder(SECOND, false);
        let [mut set, mut next, _first, second] = join(&queues, ["a", "a", "b", "b"]);
        // The queue for b is full.
        assert!(!set.move_to(&key("b"), &held, SECOND));
        assert_eq!(tries_in(&mut set), None);
        assert_eq!(tries_in(&mut next), Some(SECOND));
        assert!(was_woken(&next) && next.holder().is_none());
        drop(second);
        assert!(set.move_to(&key("b"), &held, SECOND));
        assert_eq!(set.holder(), Some(held));
        assert_eq!((set.key(), queues.count()), (&key("b"), 3));
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_waiting_requests_is_bounded() {
        let queues = queues(3);
        let error = |name: &str| queues.join(&key(name), None, None, true).err();
        let mut positions = join(&queues, ["a"; 3]);
        assert_eq!(error("a"), Some(WaitError::TooManyForLock { max: 3 }));
        let observer = queues.observe().unwrap();
        assert_eq!(error("b"), Some(WaitError::TooMany { max: 4 }));
        drop(observer);
        assert_eq!(error("b"), None);
        queues.close();
        assert_eq!(error("b"), Some(WaitError::ShuttingDown));
        for position in &mut positions {
            assert!(was_woken(position));
            assert_eq!(position.try_at(), Err(WaitError::ShuttingDown));
        }
    }
}
