//! Waits for a lock: a request takes a ticket in the lock's queue, and tries whenever it is the
//! oldest of all gateways and the lock may be free, until it has the lock or its wait ends.
//!
//! A writer that waits for readers keeps new ones out with a [`hold_back`]. Behind a gateway that has
//! failed, a short wait gets [`overtime`].
//!
//! A request for a set waits in the queue of one lock that is held. If it then finds another one
//! held, or an older request for it, it moves to that queue. After a while, it may [`reserve`] the
//! locks that it leaves.

mod hold_back;
mod overtime;
mod reserve;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(crate) use hold_back::BlockedWriters;
use overtime::Deadline;
use reserve::Reserved;

use super::Acquirer;
use super::reads::{may_hold, spare_slots};
use super::refusal::Refusal;
use super::taker::Lease;
use crate::engine::pauses::{retry_delay, tie_delay};
use crate::engine::peers::wire::{Change, Update};
use crate::engine::permit::Permit;
use crate::engine::queue::{Reversal, Ticket, Turn};
use crate::engine::watching::Feeds;
use crate::protocol::delays::{
    FRESH, OLDER_ATTEMPTS_TIMEOUT, RECHECK, RESERVE_AFTER, RETRY, RETRY_FAULT, SLACK, SLOW_ATTEMPT,
};
use crate::protocol::reservation::Stretch;
use crate::protocol::{
    AcquireError, AcquireRequest, Holder, LeaseId, LockKey, Locks, Mode, WaitError,
};

/// After so many attempts in a row without a quorum, a request no longer keeps the peers waiting.
const FAULTS_TO_YIELD: usize = 3;

/// A request in a queue. If it is dropped without the lock, it sends its position to the peers.
struct Wait<'a, P> {
    parts: &'a Acquirer,
    request: &'a AcquireRequest,
    /// Declared before the ticket, so that the peers hear of a grant last.
    reserved: Option<Reserved>,
    /// When a set last changed its direction during this request.
    reversal: Option<Reversal>,
    /// For how long a set has reserved locks, as of its last reservations in this request.
    stretch: Option<Stretch>,
    /// The lock of a set whose holder has outlasted any reservation.
    long_held: Option<usize>,
    ticket: Ticket,
    /// Set once the request has had to wait.
    events: Option<AwaitedEvents>,
    /// The request needs this only to try beside older ones of its queue.
    permit: &'a mut P,
    started: Instant,
    deadline: Deadline,
    /// When to read whether an earlier request of the caller was granted.
    find_lease_at: Option<Instant>,
    last_error: Option<AcquireError>,
    /// How many attempts in a row have found no quorum.
    faults: usize,
    /// Whether the caller itself is a shared holder of the lock. `None` until that matters, because
    /// finding out takes a read.
    waits_for_itself: Option<bool>,
    /// When readers first blocked the caller.
    blocked_since: Option<Instant>,
}

/// Joins the queue, and waits for the locks for up to `request.wait`.
pub(super) async fn acquire(
    parts: &Acquirer,
    request: &AcquireRequest,
    permit: &mut impl Permit,
) -> Result<Lease, AcquireError> {
    let Acquirer {
        cluster, queues, ..
    } = parts;
    let first = &request.locks.keys()[0];
    let has_waiters = request
        .locks
        .keys()
        .iter()
        .any(|key| queues.is_awaited(key));
    let is_only_behind_peers = has_waiters && !queues.has_waiters(first);
    let mut joined = Wait::join(parts, request, permit);
    let first_turn = match &mut joined {
        Ok(wait) if has_waiters => wait.ticket.turn_if_room(wait.permit),
        _ => None,
    };
    let is_behind = has_waiters && first_turn.is_none();
    // A retry of a granted request bypasses the queue, even a full one. A client's first try, and
    // the wait that follows it, are rarely such a retry. So their read is put off, and often saved.
    if is_behind
        && (request.will_wait || !request.waited.is_zero())
        && let Ok(wait) = &mut joined
    {
        let delay = RETRY.saturating_sub(request.waited).min(request.wait / 2);
        wait.find_lease_at = Some(wait.started + delay);
    } else if is_behind && may_hold(cluster, request, &request.locks).await {
        let result = parts.taker.try_once(request, None, Duration::ZERO).await;
        match (result, &mut joined) {
            (Ok(lease), joined) => {
                joined.iter().for_each(|wait| wait.ticket.mark_served());
                return Ok(lease);
            }
            (Err(refusal), _) if !is_worth_waiting(&refusal.error, request) => {
                return Err(refusal.error);
            }
            (Err(refusal), Ok(wait)) => {
                wait.ticket.has_own_record |= refusal.has_own_record;
                wait.last_error = Some(refusal.error).filter(is_fault);
            }
            (Err(_), Err(_)) => {}
        }
    }
    let wait = joined.as_mut().map_err(|error| *error)?;
    if is_behind && is_only_behind_peers && request.mode.is_slot() && !queues.is_next_here(first) {
        // An attempt would show another limit only when the request is next.
        let free = spare_slots(cluster, request, request.mode.limit()).await?;
        wait.ticket.share_slots(free, cluster.latency.get());
    }
    if is_behind {
        wait.report_as_waiter();
    }
    wait.run(first_turn).await
}

impl<'a, P: Permit> Wait<'a, P> {
    fn join(
        parts: &'a Acquirer,
        request: &'a AcquireRequest,
        permit: &'a mut P,
    ) -> Result<Self, WaitError> {
        let started = Instant::now();
        let (first, owner) = (&request.locks.keys()[0], request.labels.owner.clone());
        let lease = request.lease.as_ref().map(LeaseId::hash);
        let ticket = parts
            .queues
            .join(first, owner, lease, request.mode, request.waited)?;
        ticket.mark_as_set(request.locks.keys().len() > 1);
        let may_wait_for_itself = lease.is_some() && request.mode == Mode::Exclusive;
        Ok(Self {
            parts,
            request,
            reserved: None,
            reversal: None,
            stretch: None,
            long_held: None,
            events: None,
            ticket,
            permit,
            started,
            deadline: Deadline::at(started + request.wait),
            find_lease_at: None,
            last_error: None,
            faults: 0,
            waits_for_itself: (!may_wait_for_itself).then_some(false),
            blocked_since: None,
        })
    }

    /// Waits for the request's turn, and meanwhile looks for a grant whose response was lost. With
    /// one, its turn is now, even if its wait has ended during the read.
    async fn wait_for_turn_or_lease(&mut self) -> Result<Option<Turn>, WaitError> {
        if let Some(time) = self.find_lease_at {
            let (cluster, request) = (&self.parts.cluster, self.request);
            // Boxed, so that this step does not enlarge the future of every acquire.
            let mut read = Box::pin(async {
                sleep_until(time).await;
                may_hold(cluster, request, &request.locks).await
            });
            let has_record = tokio::select! {
                biased;
                turn = self.ticket.next_turn(self.deadline.get(), self.permit) => match turn? {
                    Some(turn) => return Ok(Some(turn)),
                    None => read.await,
                },
                has_record = &mut read => has_record,
            };
            self.ticket.has_own_record |= has_record;
            self.find_lease_at = None;
            if has_record && self.deadline.get() <= Instant::now() {
                return Ok(Some(Turn::Attempt));
            }
        }
        self.wait_for_turn().await
    }

    /// Makes an attempt whenever the request is next and the lock may be free, until its wait ends.
    /// It may have taken its `first_turn` already.
    async fn run(&mut self, mut first_turn: Option<Turn>) -> Result<Lease, AcquireError> {
        let (cluster, request) = (&self.parts.cluster, self.request);
        while let Some(turn) = match first_turn.take() {
            None => self.wait_for_turn_or_lease().await?,
            turn => turn,
        } {
            if turn == Turn::CountSlots {
                let free = spare_slots(cluster, request, request.mode.limit()).await;
                // Holders with another limit may have left when the request is next.
                self.ticket
                    .share_slots(free.unwrap_or_default(), cluster.latency.get());
                continue;
            }
            if let Some(member) = self.awaited_member().await {
                // Only the oldest request for its locks reserves any, so sets cannot deadlock.
                self.reserved = None;
                self.ticket.change_queue(member, retry_delay(cluster, None));
                continue;
            }
            // An attempt finds a lost grant too.
            self.find_lease_at = None;
            let tried_at = Instant::now();
            match self.try_in_turn(tried_at).await {
                Ok(None) => {}
                Ok(Some(mut lease)) => {
                    lease.waited = tried_at - self.started;
                    self.record_grant(&lease, tried_at);
                    return Ok(lease);
                }
                Err(refusal) if is_worth_waiting(&refusal.error, request) => {
                    self.record_refusal(refusal, tried_at).await;
                }
                Err(refusal) => return Err(refusal.error),
            }
        }
        // Boxed, so that this rare step does not enlarge the future of every acquire.
        let error = Box::pin(self.explain_timeout()).await;
        self.keep_reservations_for_retry();
        Err(error)
    }

    /// Returns another lock of the set for which an older request waits. Locks that the set's lease
    /// holds do not count, because their waiters wait for that lease.
    async fn awaited_member(&self) -> Option<&'a LockKey> {
        let Self {
            parts,
            request,
            ticket,
            ..
        } = self;
        if ticket.has_own_record {
            return None;
        }
        for member in request.locks.members() {
            if member != ticket.key()
                && parts
                    .queues
                    .has_older_request(member, request.mode, ticket.waited())
                && !may_hold(&parts.cluster, request, &member.clone().into()).await
            {
                return Some(member);
            }
        }
        None
    }

    /// Makes the try of one turn. Returns `None` if it has given a slot back to an older request.
    async fn try_in_turn(&mut self, tried_at: Instant) -> Result<Option<Lease>, Refusal> {
        let Acquirer { cluster, taker, .. } = self.parts;
        let (request, ticket) = (self.request, &self.ticket);
        let holds_back = self.hold_back(tried_at);
        // A lease that has a record needs the slot of that record, wherever it is in the queue.
        let has_slot_of_queue = request.mode.is_slot() && !ticket.has_own_record;
        let slots = has_slot_of_queue.then_some(ticket);
        let mut trying = pin!(taker.try_once(request, slots, holds_back));
        let slow_after = SLOW_ATTEMPT.max(2 * cluster.latency.get());
        let result = match timeout(slow_after, &mut trying).await {
            Ok(result) => result,
            Err(_) => {
                // Requests for slots have no order within so short a time.
                if !request.mode.is_slot() {
                    ticket.mark_blocked();
                }
                trying.await
            }
        };
        self.permit.give_back();
        let lease = result.inspect_err(|refusal| {
            let has_seen_slots =
                has_slot_of_queue && matches!(refusal.error, AcquireError::SlotHeld { .. });
            if !has_seen_slots {
                ticket.mark_full();
            }
        })?;
        if !has_slot_of_queue || lease.grant.replayed {
            return Ok(Some(lease));
        }
        // The holder expects more than half of its TTL to remain.
        let until = (Instant::now() + OLDER_ATTEMPTS_TIMEOUT).min(tried_at + request.ttl.get() / 5);
        if ticket.may_keep_slot(cluster.latency.get(), until).await {
            return Ok(Some(lease));
        }
        let slot = lease.grant.mode.slot();
        // Dropping the lease undoes the grant. The next attempt must not overtake that cancel.
        drop(lease);
        ticket.give_slot_back(slot);
        sleep(tie_delay(cluster)).await;
        Ok(None)
    }

    /// Records the new holder in the queue, and schedules the next request's attempt.
    fn record_grant(&self, lease: &Lease, tried_at: Instant) {
        let Self {
            parts,
            request,
            ticket,
            ..
        } = self;
        let holder = Holder {
            ballot: Some(lease.grant.fencing_token.ballot()),
            labels: request.labels.clone(),
            left: Some(request.ttl.get().saturating_sub(tried_at.elapsed())),
            is_shared: request.mode != Mode::Exclusive,
            ..Holder::default()
        };
        // Where one reader gets in, the next one does too.
        let pause = if request.mode == Mode::Shared {
            Duration::ZERO
        } else {
            retry_delay(&parts.cluster, Some(&holder))
        };
        // Peers know the position of a caller that has had to wait, or has asked before.
        if let Some((id, since)) = ticket.arrival()
            && (tried_at > since + SLACK || since < self.started)
        {
            parts.queues.arrivals().note_served(&id);
            parts.peers.gossip.send(Update::Served(id));
        }
        ticket.granted(holder, pause);
    }

    fn report_as_waiter(&mut self) {
        let (feeds, locks) = (&self.parts.feeds, &self.request.locks);
        self.events
            .get_or_insert_with(|| AwaitedEvents::new(feeds, locks));
    }

    /// Tells the queue about a refusal that waiting can resolve.
    async fn record_refusal(&mut self, mut refusal: Refusal, tried_at: Instant) {
        self.report_as_waiter();
        if is_fault(&refusal.error) {
            self.reserved = None;
        } else if let AcquireError::Held(holder) = &mut refusal.error
            && holder.member.is_some()
            && self.ticket.waited() > RESERVE_AFTER
        {
            // Boxed, so that this rare step does not enlarge the future of every acquire.
            *holder = Box::pin(self.reserve(holder.clone())).await;
        }
        let error = &refusal.error;
        self.ticket.has_own_record = refusal.has_own_record;
        let is_writer = self.request.mode == Mode::Exclusive;
        let reader = holder(error).filter(|holder| is_writer && holder.is_shared);
        if reader.is_some() && self.waits_for_itself.is_none() {
            // First, so that the claim does not wait for the read.
            self.ticket.refused(reader.cloned(), Duration::ZERO);
            self.waits_for_itself = Some(self.parts.cluster.has_own_lease(self.request).await);
            return;
        }
        self.faults = if is_fault(error) { self.faults + 1 } else { 0 };
        // A request that a release would not help makes no claim.
        let is_stuck = self.faults >= FAULTS_TO_YIELD || self.waits_for_itself == Some(true);
        self.ticket.set_stuck(is_stuck);
        let pause = self.retry_pause(&refusal, tried_at);
        self.schedule_retry(error, pause);
        if reader.is_some() {
            // Boxed, so that this rare step does not enlarge the future of every acquire.
            Box::pin(self.resolve_deadlock()).await;
        }
        self.last_error = Some(refusal.error);
    }

    /// Returns the pause before the next attempt, unless a release is reported first.
    fn retry_pause(&self, refusal: &Refusal, tried_at: Instant) -> Duration {
        let (cluster, holder) = (&self.parts.cluster, holder(&refusal.error));
        if is_fault(&refusal.error) {
            return RETRY_FAULT;
        }
        if refusal.is_contested || self.was_fresh(holder, tried_at) {
            return retry_delay(cluster, None);
        }
        let poll = retry_delay(cluster, holder);
        if refusal.is_held_on_minority {
            // No message follows a release that reaches a node late. The pauses grow, because
            // the lease may as well be held, on these nodes and on failed ones.
            return poll.min(RECHECK + 2 * self.ticket.since_wakeup());
        }
        poll
    }

    /// Schedules the next attempt. A request for a set moves to the queue of the lock that is held.
    fn schedule_retry(&mut self, error: &AcquireError, pause: Duration) {
        let (cluster, holder) = (&self.parts.cluster, holder(error));
        if let AcquireError::TooManyHolders(_) = error {
            self.ticket.mark_crowded();
        }
        if let Some(holder) = holder
            && let Some(member) = holder.member
            && let Some(held) = self.request.locks.members().get(member)
            && held != self.ticket.key()
        {
            self.ticket
                .move_to(held, holder, retry_delay(cluster, None));
        } else {
            self.ticket.refused(holder.cloned(), pause);
        }
    }

    fn was_fresh(&self, holder: Option<&Holder>, tried_at: Instant) -> bool {
        holder.is_some_and(|holder| self.age(holder) < FRESH + tried_at.elapsed())
    }
}

impl<P> Drop for Wait<'_, P> {
    fn drop(&mut self) {
        if let Some((id, since)) = self.ticket.arrival() {
            self.parts.positions.send(id, since.elapsed());
        }
    }
}

/// A guard that sends the event `awaited` when a request starts waiting for locks, and again when
/// it stops.
struct AwaitedEvents {
    feeds: Arc<Feeds>,
    locks: Locks,
}

impl AwaitedEvents {
    fn new(feeds: &Arc<Feeds>, locks: &Locks) -> Self {
        let events = Self {
            feeds: Arc::clone(feeds),
            locks: locks.clone(),
        };
        events.notify();
        events
    }

    fn notify(&self) {
        for key in self.locks.keys() {
            self.feeds.notify(key, Some(Change::Awaited));
        }
    }
}

impl Drop for AwaitedEvents {
    fn drop(&mut self) {
        self.notify();
    }
}

fn holder(error: &AcquireError) -> Option<&Holder> {
    match error {
        AcquireError::Held(holder) => Some(holder),
        AcquireError::SlotHeld { holder, .. } | AcquireError::TooManyHolders(holder) => {
            holder.as_ref()
        }
        _ => None,
    }
}

fn is_fault(error: &AcquireError) -> bool {
    matches!(error, AcquireError::Quorum(_) | AcquireError::ClockStep(_))
}

/// Returns whether waiting can resolve the error. For example, a lease id that is in use for other
/// locks never gets this one.
fn is_worth_waiting(error: &AcquireError, request: &AcquireRequest) -> bool {
    match error {
        AcquireError::Held(holder) if !request.locks.members().is_empty() => {
            holder.member.is_some()
        }
        AcquireError::Held(_)
        | AcquireError::BehindWriter(_)
        | AcquireError::Reserved(_)
        | AcquireError::Undecided
        | AcquireError::Tie
        | AcquireError::SlotHeld { .. }
        | AcquireError::ClockStep(_)
        | AcquireError::TooManyHolders(_)
        | AcquireError::Quorum(_) => true,
        AcquireError::LimitDiffers { .. }
        | AcquireError::LeaseInUse
        | AcquireError::OtherMode
        | AcquireError::GivenUp
        | AcquireError::NodesFull
        | AcquireError::GuessedAction { .. }
        | AcquireError::TwinHeld { .. }
        | AcquireError::NamesakeHeld(_)
        | AcquireError::TtlTooShort(_)
        | AcquireError::Waiting(_) => false,
    }
}
