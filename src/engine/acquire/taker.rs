//! Makes one try at the locks, for a request that waits and for one that does not.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use opentelemetry::Context;
use rand::RngExt;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::attempt::{Attempt, Terms};
use super::forecast::stale_acquire;
use super::refusal::Refusal;
use crate::cluster::Cluster;
use crate::cluster::operation::{self, Question, Running};
use crate::engine::healing::{Replica, Replication};
use crate::engine::queue::{Ticket, WaitQueues, Wakeups};
use crate::protocol::node::Acquire;
use crate::protocol::{
    AcquireError, AcquireRequest, AttemptId, Grant, LeaseId, Locks, Mode, NodeSet, Slots,
};

/// A granted lease. Dropping it undoes the grant, unless [`keep`](Lease::keep) was called.
#[must_use = "a lease that is not kept is undone"]
pub struct Lease {
    pub(crate) id: LeaseId,
    pub grant: Grant,
    /// The time between the request and the attempt that was granted.
    pub waited: Duration,
    undo: UndoOnDrop,
}

/// Maximum number of semaphore slots that one try attempts before it is refused. A semaphore may
/// have many slots, and other callers can take the free ones in the meantime.
const MAX_SLOTS_TRIED: usize = 8;

/// Takes locks on the nodes, and undoes that for a caller that is gone.
pub(crate) struct Taker {
    pub cluster: Arc<Cluster>,
    pub replication: Arc<Replication>,
    pub queues: Arc<WaitQueues>,
    pub wakeups: Wakeups,
}

impl Taker {
    /// Tries to acquire the locks now, whatever waits for them. That is one attempt, or one for each
    /// slot that turns out to be taken. Takes at most a fraction of the TTL.
    ///
    /// The queue of a request with a `ticket` chooses its slots, and learns which are taken. If
    /// readers refuse it, the nodes refuse new ones for the time that it `holds_back`.
    pub(super) async fn try_once(
        self: &Arc<Self>,
        request: &AcquireRequest,
        ticket: Option<&Ticket>,
        holds_back: Duration,
    ) -> Result<Lease, Refusal> {
        if !self.cluster.has_room() && !self.is_repeated(request).await {
            return Err(AcquireError::NodesFull.into());
        }
        if let Some(left) = self.cluster.pause_left(None)
            && !self.is_repeated(request).await
        {
            return Err(AcquireError::ClockStep(left).into());
        }
        let lease = match &request.lease {
            Some(lease) => {
                // Finish the replication of an earlier grant first. If this retry overtook it, some
                // nodes would store the lease under a second ballot.
                let hash = lease.hash();
                let key = request.locks.record_key(hash);
                self.replication.send_now(&key, hash, Duration::ZERO, None);
                lease.clone()
            }
            None => LeaseId::from_random(rand::rng().random()),
        };
        let Mode::Slot(slot) = request.mode else {
            return self.run_attempt(request, &lease, holds_back).await;
        };
        let mut request = request.clone();
        let pick = |taken: &Slots| self.choose_slot(taken, slot.limit, &lease);
        let choose = |seen: Option<Slots>| match ticket {
            Some(ticket) => ticket.choose_slot(seen, pick),
            None => pick(&seen.unwrap_or_default()),
        };
        let (mut next, began) = (choose(None), Instant::now());
        for _ in 0..MAX_SLOTS_TRIED {
            let Some(number) = next else {
                break;
            };
            request.mode = request.mode.at(number);
            let refusal = match self.run_attempt(&request, &lease, holds_back).await {
                Ok(granted) => {
                    if let Some(ticket) = ticket {
                        ticket.take_slot(granted.grant.mode.slot(), lease.hash());
                    }
                    return Ok(granted);
                }
                Err(refusal) => refusal,
            };
            next = match &refusal.error {
                // A try does not chase the slots that are on their way to waiters.
                AcquireError::SlotHeld { taken, .. }
                    if request.wait.is_zero() && self.are_slots_awaited(&request, taken, began) =>
                {
                    None
                }
                AcquireError::SlotHeld { taken, .. } => choose(Some(**taken)),
                // Requests for other slots have overtaken this one, so its slot may still be free.
                AcquireError::Undecided if ticket.is_some() => choose(None),
                _ => None,
            };
            if next.is_none() {
                return Err(refusal);
            }
        }
        Err(AcquireError::Undecided.into())
    }

    /// Returns whether the request may be a retry of a granted request with the same lease id. Such
    /// a retry gets the existing lease.
    async fn is_repeated(&self, request: &AcquireRequest) -> bool {
        match &request.lease {
            Some(lease) => self.cluster.may_exist(&request.locks, lease.hash()).await,
            None => false,
        }
    }

    /// Returns whether a moving queue needs all slots that are not `taken`, for a try that `began`
    /// before its waiters came.
    fn are_slots_awaited(&self, request: &AcquireRequest, taken: &Slots, began: Instant) -> bool {
        let (key, limit) = (&request.locks.keys()[0], request.mode.limit());
        usize::from(self.queues.unawaited_slots(key, limit)) <= taken.iter().count()
            && self.queues.has_granted(key, began.elapsed())
    }

    /// Picks a slot that is not known to be taken. The hash spreads concurrent callers over the
    /// slots. It depends only on the lease and the cluster clock, so that simulations are
    /// reproducible.
    fn choose_slot(&self, taken: &Slots, limit: u16, lease: &LeaseId) -> Option<u16> {
        let mut hasher = DefaultHasher::new();
        (lease.hash(), self.cluster.clock.estimate_us()).hash(&mut hasher);
        let free = taken.others(limit).count().max(1);
        taken.others(limit).nth(hasher.finish() as usize % free)
    }

    /// Asks the nodes for the locks, or for the one slot that the request names.
    async fn run_attempt(
        self: &Arc<Self>,
        request: &AcquireRequest,
        lease: &LeaseId,
        holds_back: Duration,
    ) -> Result<Lease, Refusal> {
        let call_timeout = self.cluster.call_timeout(request.ttl.get());
        let cluster = Arc::clone(&self.cluster);
        let first = self.first_nodes(request);
        let terms = Terms {
            nodes: Arc::clone(&self.cluster.names),
            first,
            hedge_delay: self.cluster.hedge_delay(call_timeout),
            call_timeout,
            undo_timeout: self.cluster.longest_call(),
            margin: self.cluster.settings.clock_jump_margin,
            holds_back,
            next_ballot: Box::new(move |floor| cluster.ballots.draw_above(floor)),
        };
        let id = AttemptId(rand::rng().random());
        let pending = operation::start(
            &self.cluster,
            Attempt::new(request, lease.hash(), id, terms),
        );
        let attempt = Arc::clone(&pending.running);
        let mut undo = UndoOnDrop(Some((
            Arc::clone(self),
            Arc::clone(&attempt),
            request.locks.clone(),
        )));
        let result = pending.result().await;
        self.count(&attempt);
        match result {
            Ok(grant) => {
                // The replies to this attempt may be the first that show a step. And a retry may have
                // found a grant that was refused for that reason, and is not yet undone.
                let first_granted = grant.replayed.then(|| grant.fencing_token.ballot());
                if let Some(left) = self.cluster.pause_left(first_granted) {
                    return Err(AcquireError::ClockStep(left).into());
                }
                self.cluster.clock.note_lease(grant.valid_for);
                self.replicate(request, &attempt, &grant);
                Ok(Lease {
                    id: lease.clone(),
                    grant,
                    waited: Duration::ZERO,
                    undo,
                })
            }
            Err(error) => {
                undo.0 = None;
                self.spread_hold_back(request, &error, first, holds_back);
                Err(attempt.with_state(|attempt| Refusal::new(error, attempt.tally())))
            }
        }
    }

    /// Returns the nodes that an attempt asks first.
    ///
    /// After a release in another gateway, each node is still syncing it, so the next waiter asks all
    /// and takes the majority that is done first. The order rarely leaves it a rival. If simultaneous
    /// tries did so too, each gateway would win its nearest node, and none a majority.
    fn first_nodes(&self, request: &AcquireRequest) -> NodeSet {
        if !request.wait.is_zero()
            && request.mode == Mode::Exclusive
            && self.cluster.has_slow_writes()
            && self.queues.follows_peer(&request.locks.keys()[0])
        {
            NodeSet::all(self.cluster.quorum())
        } else {
            self.cluster.first_majority()
        }
    }

    /// Sends the hold-back of a writer that readers have refused to the nodes outside the `first`
    /// majority of its attempt. A bare majority is too few: a node ignores the hold-back if it lacks
    /// the present readers, or has a record of the new one.
    fn spread_hold_back(
        &self,
        request: &AcquireRequest,
        error: &AcquireError,
        first: NodeSet,
        holds_back: Duration,
    ) {
        let has_met_readers = request.mode == Mode::Exclusive
            && matches!(error, AcquireError::Held(holder) if holder.is_shared);
        let cluster = &self.cluster;
        let others = NodeSet::all(cluster.quorum()).without(first);
        if !has_met_readers || holds_back.is_zero() || others.is_empty() {
            return;
        }
        // The writer's own lease id would make the record of a failed attempt firm.
        let command = stale_acquire(request, None, holds_back);
        let question = Question::new(cluster, command, cluster.longest_call(), |_, _, _| Some(()));
        // No reply matters, because the writer's next attempt sends the hold-back again.
        drop(operation::start(cluster, question.only(others)));
    }

    fn count(&self, attempt: &Running<Attempt>) {
        let metrics = &self.cluster.metrics;
        let rounds = attempt.with_state(Attempt::rounds).into();
        metrics.rounds.inc_by(rounds);
        metrics.second_rounds.inc_by(rounds - 1);
        metrics
            .acquires_widened
            .inc_by(attempt.with_state(Attempt::is_widened).into());
    }

    /// Schedules the replication of the lease to the nodes that were not asked. Must run before the
    /// caller learns of the lease, because the caller may release it immediately.
    fn replicate(&self, request: &AcquireRequest, attempt: &Running<Attempt>, grant: &Grant) {
        if attempt.with_state(Attempt::is_granted_by_first) {
            self.cluster.latency.observe(attempt.started.elapsed());
        }
        let (acquire, missing) = attempt.with_state(Attempt::unsent);
        let replica = Replica {
            acquire,
            missing,
            started: attempt.started,
            ttl: request.ttl,
            bounds: request.bounds,
            trace_context: Context::current(),
        };
        // Two cases cannot wait. A retried request must protect the existing lease from late
        // cancels on every node. And the next slot of a semaphore may be granted a moment later,
        // when a late copy would conflict with it.
        let is_urgent = grant.replayed || grant.mode.is_slot();
        if !missing.is_empty() {
            self.replication.add(replica, is_urgent);
        } else if self.cluster.names.len() > 1 {
            // All nodes were asked, but some may have refused because of competing callers.
            let Acquire { key, lease, .. } = replica.acquire;
            let agreement = &self.cluster.settings.agreement;
            self.replication.refusals.add(key, lease, agreement);
        }
    }
}

impl Lease {
    /// Marks the lease as delivered to its holder. From now on only a release or the TTL ends it.
    pub fn keep(mut self) {
        self.undo.0 = None;
    }
}

/// Drop guard that undoes an attempt, and then wakes the next request that waits for the locks.
struct UndoOnDrop(Option<(Arc<Taker>, Arc<Running<Attempt>>, Locks)>);

impl Drop for UndoOnDrop {
    fn drop(&mut self) {
        let Some((taker, attempt, locks)) = self.0.take() else {
            return;
        };
        let (acquire, _) = attempt.with_state(Attempt::unsent);
        taker
            .replication
            .cancel(&locks, acquire.lease, acquire.ballot);
        let undone = attempt.abandon();
        // During process exit there may be no runtime, but then no request is waiting either.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move {
                // The caller is gone, so the error does not matter.
                let _ = undone.result().await;
                taker.wakeups.notify_waiters(&locks);
            });
        }
    }
}
