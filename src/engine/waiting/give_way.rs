//! A request without `wait` leaves a free lock to the requests that wait for it. It is refused if
//! their queue moves meanwhile, because a busy semaphore always has a slot on its way to a waiter.
//! If its caller then waits with the same lease id, it keeps the arrival time of the try, unless it
//! is a reader.
//! A try for a slot that announces this is refused behind any older waiter, unless there is room
//! for all.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::forecast::Forecast;
use crate::engine::acquire::Lease;
use crate::engine::peers::wire::Update;
use crate::engine::queue::RefusedTry;
use crate::engine::refusal::Refusal;
use crate::engine::{Engine, Permit};
use crate::protocol::delays::{FORECAST_PAUSE, HANDOVER, LONGEST_GIVE_WAY, SLACK};
use crate::protocol::{AcquireError, AcquireRequest, Holder, LockKey, Mode, Slots};

impl Engine {
    /// Makes one try for a request that `started` without `wait`. Behind a known waiter it only
    /// makes forecasts, because a grant that it has to give back would keep that waiter out.
    pub(crate) async fn give_way_or_try(
        self: &Arc<Self>,
        request: &AcquireRequest,
        started: Instant,
        permit: &mut impl Permit,
    ) -> Result<Lease, Refusal> {
        let mut wake_after = Some(HANDOVER + 2 * self.cluster.latency.get());
        let mut may_count = true;
        loop {
            permit.take().await;
            let mut may_pass = false;
            // Full nodes refuse a request before they look at its lock.
            if self.must_give_way(request, started.elapsed()) && self.cluster.have_room() {
                // Boxed, so that this step does not enlarge the future of every acquire.
                match Box::pin(self.forecast(request, request.lease.as_ref())).await {
                    Forecast::Refused(refusal) => return Err(refusal),
                    Forecast::Own => {}
                    Forecast::Free { taken, .. }
                        if may_count
                            && self.is_worth_counting(request, taken)
                            && self.has_spare_slot(request, 0).await =>
                    {
                        may_pass = true
                    }
                    // Outside the queue it would be overtaken.
                    Forecast::Free { holder, .. } if request.precedes_wait() => {
                        let key = &request.locks.keys()[0];
                        return Err(Box::pin(self.refuse_for_queue(request, key, holder)).await);
                    }
                    Forecast::Free { holder, .. }
                        if let Some(key) = self.moving_queue(request, started.elapsed()) =>
                    {
                        return Err(Box::pin(self.refuse_for_queue(request, key, holder)).await);
                    }
                    Forecast::Free { .. } => {
                        if wake_after
                            .take_if(|time| *time <= started.elapsed())
                            .is_some()
                        {
                            self.handovers.notify_waiters(&request.locks);
                        }
                        permit.give_back();
                        sleep(FORECAST_PAUSE).await;
                        continue;
                    }
                }
            }
            let waited = started.elapsed();
            let mut lease = self.try_once(request, None).await?;
            // A claim may have arrived during the attempt, and simultaneous tries have all counted
            // the same spare slots.
            if lease.grant.replayed
                || !self.must_give_way(request, waited)
                || may_pass && self.has_spare_slot(request, 1).await
            {
                lease.waited = waited;
                return Ok(lease);
            }
            // Dropping the lease undoes the grant, and wakes the waiter.
            drop(lease);
            // Otherwise tries could go on counting the same spare slots for as long as the queue moves.
            may_count = started.elapsed() < LONGEST_GIVE_WAY && !request.precedes_wait();
            permit.give_back();
            sleep(HANDOVER + 2 * self.cluster.latency.get()).await;
        }
    }

    /// Returns whether a read may show a spare slot. A try that will wait trusts its forecast, which
    /// found so many slots `taken`, because each round trip keeps it out of the queue.
    fn is_worth_counting(&self, request: &AcquireRequest, taken: usize) -> bool {
        let (key, limit) = (&request.locks.keys()[0], request.mode.limit());
        !request.precedes_wait() || taken < self.queues.unawaited_slots(key, limit).into()
    }

    /// Returns whether the request is for a semaphore with room for it and for all waiters. It
    /// holds `own` slots already.
    async fn has_spare_slot(&self, request: &AcquireRequest, own: u16) -> bool {
        let key = &request.locks.keys()[0];
        let unawaited = self.queues.unawaited_slots(key, request.mode.limit());
        unawaited > 0
            && self
                .spare_slots(request, unawaited + own)
                .await
                .is_ok_and(|count| count.spare > 0)
    }

    fn must_give_way(&self, request: &AcquireRequest, elapsed: Duration) -> bool {
        let has_older = |key| self.queues.has_older_request(key, request.mode, elapsed);
        elapsed < LONGEST_GIVE_WAY && request.locks.keys().iter().any(has_older)
            || self.moving_queue(request, elapsed).is_some()
    }

    /// Returns a lock for which older requests wait, and whose queue has been granted something in
    /// the `elapsed` time.
    fn moving_queue<'a>(
        &self,
        request: &'a AcquireRequest,
        elapsed: Duration,
    ) -> Option<&'a LockKey> {
        let mut keys = request.locks.keys().iter();
        keys.find(|key| self.queues.has_moving_queue(key, request.mode, elapsed))
    }

    /// Returns the refusal that the request would get a moment later, once the next waiter has the
    /// lock. Unless a `holder` is known, it reads one.
    async fn refuse_for_queue(
        &self,
        request: &AcquireRequest,
        key: &LockKey,
        mut holder: Option<Holder>,
    ) -> Refusal {
        if holder.is_none()
            && let Ok(status) = self.cluster.inspect(key).await
        {
            holder = status.into_longest_holder();
        }
        let member = request
            .locks
            .members()
            .iter()
            .position(|member| member == key);
        let holder = holder.map(|holder| Holder { member, ..holder });
        let taken = Box::new(Slots::ALL);
        match request.mode {
            Mode::Slot(_) => AcquireError::SlotHeld { taken, holder }.into(),
            Mode::Exclusive | Mode::Shared => AcquireError::held_by(holder).into(),
        }
    }

    /// Returns whether a moving queue needs all slots that are not `taken`, for a try that `began`
    /// before its waiters came.
    pub(crate) fn are_slots_awaited(
        &self,
        request: &AcquireRequest,
        taken: &Slots,
        began: Instant,
    ) -> bool {
        let (key, limit) = (&request.locks.keys()[0], request.mode.limit());
        usize::from(self.queues.unawaited_slots(key, limit)) <= taken.iter().count()
            && self.queues.has_granted(key, began.elapsed())
    }

    /// Pauses between two tries that compete. Returns false as soon as a request waits for the
    /// lock: that one takes it if it is free, and the caller should join the queue.
    pub(crate) async fn back_off(
        &self,
        request: &AcquireRequest,
        pause: Duration,
        permit: &mut impl Permit,
    ) -> bool {
        let is_awaited = || {
            request
                .locks
                .keys()
                .iter()
                .any(|key| self.queues.is_awaited(key))
        };
        let ends = Instant::now() + pause;
        while !is_awaited() {
            permit.give_back();
            sleep_until(ends.min(Instant::now() + FORECAST_PAUSE)).await;
            if Instant::now() >= ends {
                return true;
            }
        }
        false
    }

    /// Keeps the arrival of a refused try in all gateways, for a wait with its lease id.
    pub(crate) fn keep_try(
        &self,
        request: &AcquireRequest,
        arrived: Instant,
        has_own_record: bool,
    ) {
        let Some(id) = request.waiter_id() else {
            return;
        };
        let had_no_record =
            (!has_own_record && request.locks.members().is_empty()).then(Instant::now);
        self.queues.arrivals().keep_try(
            id.clone(),
            RefusedTry {
                arrived,
                had_no_record,
            },
        );
        if self.cluster.is_shared() {
            let took = arrived.elapsed();
            let at_us = self
                .cluster
                .clock
                .estimate_us()
                .saturating_sub(took.as_micros() as u64);
            self.peers.gossip.send(Update::Tried { id, at_us });
            // After a short try, the order is right enough until the next batch of updates.
            if took > SLACK {
                self.peers.hurry_updates();
            }
        }
    }

    /// Forgets the earlier try of a caller that has its lock now.
    pub(crate) fn forget_try(&self, request: &AcquireRequest) {
        if let Some(id) = request
            .waiter_id()
            .filter(|id| self.queues.arrivals().forget_try(id))
        {
            self.peers.gossip.send(Update::Served(id));
        }
    }
}
