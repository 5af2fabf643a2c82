//! One request in a queue: when it may try, and what its attempts tell the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::hand_over::Sleep;
use super::{Event, State, WaitQueues, Waiter};
use crate::engine::permit::Permit;
use crate::limits::CountedWaiter;
use crate::protocol::delays::{IDLE_SLACK_ROUND_TRIPS, RETRY_PASS, SLACK};
use crate::protocol::order::{Candidate, Claim, Demand, Verdict, may_try, slots_left};
use crate::protocol::room::SlotCount;
use crate::protocol::{Holder, LockKey, Mode, WaitError, WaiterId};

/// A guard that keeps a request in a queue. Dropping it leaves the queue.
pub struct Ticket {
    pub(super) queues: Arc<WaitQueues>,
    key: LockKey,
    pub(super) waiter: Arc<Waiter>,
    /// `None` if the request has chosen no lease id.
    id: Option<WaiterId>,
    /// Whether the nodes have records of this lease, from a failed attempt or another request.
    pub(crate) has_own_record: bool,
    /// When this request may next try to pass older requests.
    pass_at: Instant,
    /// Whether its last turn was such a try.
    is_passing: bool,
    has_lock: AtomicBool,
    /// The value of `Queue::notified` when this request began its last turn.
    notified: u64,
    _counted: CountedWaiter,
}

/// What a request may do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Attempt,
    /// Peers have older requests, so it first has to find a slot that they do not need.
    CountSlots,
}

/// A turn that comes at some `time`, unless the queue changes first.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedTurn {
    pub time: Instant,
    turn: Turn,
    verdict: Verdict,
    /// Whether the request would call the nodes beside older ones of its queue.
    needs_permit: bool,
}

impl Ticket {
    pub(super) fn new(
        queues: Arc<WaitQueues>,
        key: LockKey,
        waiter: Arc<Waiter>,
        id: Option<WaiterId>,
        counted: CountedWaiter,
    ) -> Self {
        Self {
            queues,
            key,
            pass_at: waiter.since,
            is_passing: false,
            waiter,
            id,
            has_lock: AtomicBool::new(false),
            notified: 0,
            has_own_record: false,
            _counted: counted,
        }
    }

    /// Returns how long the request has waited, including its earlier requests.
    pub(crate) fn waited(&self) -> Duration {
        self.waiter.since.elapsed()
    }

    /// Returns the time since the lock was last reported free, or else since its queue began.
    pub(crate) fn since_wakeup(&self) -> Duration {
        let state = self.queues.state.lock();
        state.queue(&self.key).notified_at().elapsed()
    }

    /// Returns the lock in whose queue the request waits.
    pub(crate) fn key(&self) -> &LockKey {
        &self.key
    }

    /// Returns the caller and the time at which the request began to wait, which determine the queue
    /// position of a retry. Returns `None` if the request got the lock or chose no lease id.
    pub(crate) fn arrival(&self) -> Option<(WaiterId, Instant)> {
        let has_lock = self.has_lock.load(Ordering::Relaxed);
        let id = self.id.as_ref().filter(|_| !has_lock)?;
        Some((id.clone(), self.waiter.since))
    }

    /// Records that the request has its lock, so that no position is kept for a retry.
    pub(crate) fn mark_served(&self) {
        self.has_lock.store(true, Ordering::Relaxed);
    }

    /// Makes the queue claim its lock, although no attempt has been refused yet.
    pub(crate) fn mark_blocked(&self) {
        self.queues.state.lock().apply(&self.key, Event::Blocked);
    }

    /// Records that the request was refused because the lock has too many readers.
    pub(crate) fn mark_crowded(&self) {
        self.queues.state.lock().apply(&self.key, Event::Crowded);
    }

    /// Returns whether a request of this queue has found too many readers.
    pub(crate) fn is_crowded(&self) -> bool {
        self.queues
            .state
            .lock()
            .queue(&self.key)
            .room()
            .is_crowded()
    }

    /// Records that a refusal has shown no free room.
    pub(crate) fn mark_full(&self) {
        let mut state = self.queues.state.lock();
        let index = self.index(&state);
        state.apply(&self.key, Event::NoRoom { index });
    }

    /// Shares the `free` slots that a read has shown with the peers. As many requests of the queue
    /// as their claims leave slots for may then try, although peers have older ones.
    pub(crate) fn share_slots(&self, free: SlotCount, round_trip: Duration) {
        let mut state = self.queues.state.lock();
        let limit = self.waiter.mode.limit();
        let slack = SLACK + IDLE_SLACK_ROUND_TRIPS * round_trip;
        let left_for = |waiter: &Waiter| {
            let claims = state.claims.on(&self.key);
            slots_left(
                free.spare as u16,
                limit,
                claims,
                waiter.since.elapsed(),
                slack,
            )
        };
        let requests = state.queue(&self.key).waiters().zip(0..);
        let spare = requests
            .take_while(|(waiter, ahead)| *ahead < left_for(waiter))
            .count();
        let counted = Event::Counted {
            count: SlotCount { spare, ..free },
            notified: self.notified,
        };
        state.apply(&self.key, counted);
    }

    /// Returns the time since any claim ahead of this request was reported, if there is one.
    pub(crate) fn silence_ahead(&self) -> Option<Duration> {
        let state = self.queues.state.lock();
        let claims = state.claims.on(&self.key);
        claims
            .filter(|claim| claim.is_ahead_of(self.waiter.mode, self.waited()))
            .map(|claim| claim.silent_for)
            .min()
    }

    /// Returns whether an older writer is known to wait, here or in a peer. A claim that conflicts
    /// with every request does not show that, because too many readers make such claims too.
    pub(crate) fn is_behind_writer(&self) -> bool {
        let state = self.queues.state.lock();
        let is_older_writer = |claim: Claim| {
            matches!(claim.demand, Demand::Exclusive(later) if !later.is_zero())
                && claim.is_ahead_of(Mode::Shared, self.waited())
        };
        let mut older = state.queue(&self.key).waiters().take(self.index(&state));
        older.any(|waiter| waiter.mode == Mode::Exclusive)
            || state.claims.on(&self.key).any(is_older_writer)
    }

    /// Lets the claims on the lock, which is free, expire this `time` after their last report.
    pub(crate) fn shorten_claims(&self, time: Duration) {
        let mut state = self.queues.state.lock();
        state.claims.shorten(self.key.clone(), time);
        state.apply(&self.key, Event::MayBeFree);
    }

    /// Sets whether a release would not help this request. The queue then claims nothing.
    pub(crate) fn set_stuck(&self, is_stuck: bool) {
        let mut state = self.queues.state.lock();
        if self.is_first(&state) {
            state.apply(&self.key, Event::Stuck(is_stuck));
        }
    }

    /// Waits for the request's next turn. Returns `None` at the deadline.
    ///
    /// The first request of a queue needs no `permit`, so that one caller's overload stops no queue.
    /// The others get a turn only while one is free.
    pub(crate) async fn next_turn(
        &mut self,
        deadline: Instant,
        permit: &mut impl Permit,
    ) -> Result<Option<Turn>, WaitError> {
        permit.give_back();
        while Instant::now() < deadline {
            let mut until = deadline;
            if let Some(planned) = self.check_queue()? {
                if planned.time > Instant::now() {
                    until = until.min(planned.time);
                } else if let Some(turn) = self.take_turn(&planned, permit) {
                    return Ok(Some(turn));
                }
            }
            let _sleep = Sleep::begin(&self.queues, &self.waiter);
            // `Notify` stores a permit, so an earlier notification is not lost.
            let _ = timeout_at(until, self.waiter.wake.notified()).await;
        }
        Ok(None)
    }

    /// Takes a turn at once if the lock seems to have room for this request.
    pub(crate) fn turn_if_room(&mut self, permit: &mut impl Permit) -> Option<Turn> {
        if self.waiter.mode == Mode::Exclusive {
            return None;
        }
        let planned = self
            .check_queue()
            .ok()?
            .filter(|planned| planned.verdict == Verdict::HasRoom)?;
        self.take_turn(&planned, permit)
    }

    fn take_turn(&mut self, planned: &PlannedTurn, permit: &mut impl Permit) -> Option<Turn> {
        (!planned.needs_permit || permit.try_take()).then(|| {
            self.pass_at = Instant::now() + RETRY_PASS;
            self.is_passing = planned.verdict == Verdict::MayPass;
            planned.turn
        })
    }

    /// Returns the request's next turn, or `None` if it is behind others in its queue.
    pub(super) fn check_queue(&mut self) -> Result<Option<PlannedTurn>, WaitError> {
        let queues = Arc::clone(&self.queues);
        let mut state = queues.state.lock();
        queues.limit.check_open()?;
        self.has_own_record |= self.waiter.is_served.swap(false, Ordering::Relaxed);
        self.take_over_position(&mut state);
        let (queue, mode) = (state.queue(&self.key), self.waiter.mode);
        self.notified = queue.notified();
        let candidate = Candidate {
            waited: self.waited(),
            mode,
            rank: queue.rank_of(&self.waiter),
            may_block_others: self.has_own_record
                || mode != Mode::Exclusive && state.admissions.get(&self.key).is_some(),
        };
        let verdict = may_try(candidate, state.claims.on(&self.key), queue.room());
        let now = Instant::now();
        let (time, turn) = match verdict {
            Verdict::HasRoom => (now, Turn::Attempt),
            Verdict::Next => {
                state.apply(&self.key, Event::Next);
                (state.queue(&self.key).next_attempt(), Turn::Attempt)
            }
            Verdict::MayPass => (self.pass_at, Turn::Attempt),
            Verdict::BehindInQueue => return Ok(None),
            Verdict::BehindPeer(expires_in) => {
                state.apply(&self.key, Event::BehindPeer);
                (now + expires_in, Turn::Attempt)
            }
            Verdict::CountSlots(expires_in) => {
                state.apply(&self.key, Event::BehindPeer);
                (self.pass_at.min(now + expires_in), Turn::CountSlots)
            }
        };
        // A request that may block the older ones must not wait for them, whatever the permits.
        let needs_permit = !self.is_first(&state) && !candidate.may_block_others;
        Ok(Some(PlannedTurn {
            time,
            turn,
            verdict,
            needs_permit,
        }))
    }

    /// Records whether the request is for several locks.
    pub(crate) fn mark_as_set(&self, is_set: bool) {
        self.waiter.is_set.store(is_set, Ordering::Relaxed);
    }

    /// Moves this retry to the position of its earlier request, if that has become known only now.
    fn take_over_position(&mut self, state: &mut State) {
        if let Some(id) = &self.id
            && let Some(since) = state.arrivals.take(id)
            && since < self.waiter.since
        {
            let earlier = Waiter::new(self.waiter.owner.clone(), since, self.waiter.mode);
            state.arrivals.add_queued(id.clone(), &earlier);
            state.join(&self.key, &earlier, usize::MAX);
            self.leave_queue(state);
            let is_set = self.waiter.is_set.load(Ordering::Relaxed);
            self.waiter = earlier;
            self.mark_as_set(is_set);
        }
    }

    /// Records that an attempt was refused. The next attempt follows after `pause`, or when the
    /// lock is reported free. If it was reported free during the attempt, the next one follows
    /// immediately, because the release may have reached the nodes after the attempt.
    pub(crate) fn refused(&self, holder: Option<Holder>, pause: Duration) {
        let refused = Event::Refused {
            holder,
            pause,
            notified: self.notified,
            is_passing: self.is_passing,
        };
        self.queues.state.lock().apply(&self.key, refused);
    }

    /// Records that this request was granted the lock. The next request makes its attempt after
    /// `pause`, or when the lock is reported free.
    pub(crate) fn granted(&self, holder: Holder, pause: Duration) {
        let mut state = self.queues.state.lock();
        self.mark_served();
        state.apply(&self.key, Event::Granted { holder, pause });
    }

    /// Returns the holder that the last attempt found, with the remaining time of its lease.
    pub(crate) fn holder(&self) -> Option<Holder> {
        self.queues.state.lock().queue(&self.key).holder()
    }

    /// Moves the request to the queue for `key`, another lock of its set that `holder` holds. The
    /// request keeps its arrival time. If that queue is full, the request goes to the end of its
    /// current queue instead, and the next request there tries after `pause`. Returns whether the
    /// request changed queues.
    pub(crate) fn move_to(&mut self, key: &LockKey, holder: &Holder, pause: Duration) -> bool {
        let has_moved = self.change_queue(key, pause);
        if has_moved {
            self.queues
                .state
                .lock()
                .apply(key, Event::Found(holder.clone()));
        }
        has_moved
    }

    /// Works like [`Self::move_to`] for a lock whose holder is unknown.
    pub(crate) fn change_queue(&mut self, key: &LockKey, pause: Duration) -> bool {
        let queues = Arc::clone(&self.queues);
        let mut state = queues.state.lock();
        let has_moved = state.join(key, &self.waiter, queues.max_per_lock);
        if has_moved {
            self.leave_queue(&mut state);
            self.key = key.clone();
        } else {
            let index = self.index(&state);
            state.apply(&self.key, Event::SentBack { index, pause });
        }
        has_moved
    }

    fn leave_queue(&self, state: &mut State) {
        let index = self.index(state);
        state.apply(&self.key, Event::Left { index });
    }

    fn is_first(&self, state: &State) -> bool {
        Arc::ptr_eq(state.queue(&self.key).first(), &self.waiter)
    }

    pub(super) fn index(&self, state: &State) -> usize {
        state.queue(&self.key).index_of(&self.waiter)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        if let Some(id) = &self.id {
            state.arrivals.remove_queued(id, &self.waiter);
        }
        if let Some((id, since)) = self.arrival() {
            state.arrivals.keep_position(id, since);
        }
        self.leave_queue(&mut state);
    }
}
