//! A request without `wait` leaves a free lock to the requests that wait for it. It is refused if
//! their queue moves meanwhile, because a busy semaphore always has a slot on its way to a waiter.
//! Any try is refused behind a set that has reserved the lock.

use std::time::Duration;

use tokio::time::sleep;

use super::NoWait;
use crate::engine::acquire::forecast::{Forecast, forecast};
use crate::engine::acquire::reads::spare_slots;
use crate::engine::acquire::refusal::Refusal;
use crate::engine::acquire::taker::Lease;
use crate::engine::permit::Permit;
use crate::engine::queue::WaitQueues;
use crate::protocol::delays::{
    FORECAST_PAUSE, LONGEST_GIVE_WAY, SHORTEST_FORECAST_PAUSE, SLACK, WAKEUP,
};
use crate::protocol::{AcquireError, Holder, LockKey, Mode, Slots};

impl<'a, P: Permit> NoWait<'a, P> {
    /// Makes one try. Behind a known waiter it only makes forecasts, because a grant that it has to
    /// give back would keep that waiter out.
    pub(super) async fn give_way_or_try(&mut self) -> Result<Lease, Refusal> {
        let (cluster, request) = (&self.parts.cluster, self.request);
        let mut wake_after = Some(WAKEUP + 2 * cluster.latency.get());
        let mut may_count = true;
        loop {
            self.permit.take().await;
            let mut may_pass = false;
            // Full nodes refuse a request before they look at its lock.
            if self.must_give_way(self.started.elapsed(), Duration::ZERO) && cluster.has_room() {
                // Boxed, so that this step does not enlarge the future of every acquire.
                match Box::pin(forecast(cluster, request, request.lease.as_ref())).await {
                    Forecast::Refused(refusal) => return Err(refusal),
                    Forecast::Own => {}
                    Forecast::Free { .. } if let Some(key) = self.reserved_lock() => {
                        return Err(AcquireError::Reserved(key.clone()).into());
                    }
                    Forecast::Free { .. } if may_count && self.has_spare_slot(0).await => {
                        may_pass = true
                    }
                    Forecast::Free { holder }
                        if let Some(key) =
                            self.moving_queue(self.started.elapsed(), Duration::ZERO) =>
                    {
                        return Err(Box::pin(self.refuse_for_queue(key, holder)).await);
                    }
                    Forecast::Free { .. } => {
                        if wake_after
                            .take_if(|time| *time <= self.started.elapsed())
                            .is_some()
                        {
                            self.parts.wakeups.notify_waiters(&request.locks);
                        }
                        self.permit.give_back();
                        // A waiter that knows of the release takes the lock within a round trip,
                        // so the pauses begin short.
                        let elapsed = self.started.elapsed();
                        sleep(elapsed.clamp(SHORTEST_FORECAST_PAUSE, FORECAST_PAUSE)).await;
                        continue;
                    }
                }
            }
            let waited = self.started.elapsed();
            let mut lease = self
                .parts
                .taker
                .try_once(request, None, Duration::ZERO)
                .await?;
            // A claim may have arrived during the attempt, and simultaneous tries have all counted
            // the same spare slots. Giving a lock back takes long, so only a waiter that is clearly
            // older is worth it. Slots have that slack anyway.
            let slack = if request.mode.is_slot() {
                Duration::ZERO
            } else {
                SLACK
            };
            if lease.grant.replayed
                || !self.must_give_way(waited, slack)
                || may_pass && self.has_spare_slot(1).await
            {
                lease.waited = waited;
                return Ok(lease);
            }
            // Dropping the lease undoes the grant, and wakes the waiter.
            drop(lease);
            // Otherwise tries could go on counting the same spare slots while the queue moves.
            may_count = self.started.elapsed() < LONGEST_GIVE_WAY;
            self.permit.give_back();
            sleep(WAKEUP + 2 * cluster.latency.get()).await;
        }
    }

    fn queues(&self) -> &'a WaitQueues {
        &self.parts.queues
    }

    /// Returns whether the request is for a semaphore with room for it and for all waiters. It
    /// holds `own` slots already.
    async fn has_spare_slot(&self, own: u16) -> bool {
        let key = &self.request.locks.keys()[0];
        let unawaited = self
            .queues()
            .unawaited_slots(key, self.request.mode.limit());
        unawaited > 0
            && spare_slots(&self.parts.cluster, self.request, unawaited + own)
                .await
                .is_ok_and(|count| count.spare > 0)
    }

    /// Returns whether requests wait that are older by more than `slack`, and the try leaves them
    /// the lock after this `elapsed` time.
    fn must_give_way(&self, elapsed: Duration, slack: Duration) -> bool {
        let has_older = |key| {
            self.queues()
                .has_older_request(key, self.request.mode, elapsed + slack)
        };
        elapsed < LONGEST_GIVE_WAY && self.request.locks.keys().iter().any(has_older)
            || self.moving_queue(elapsed, slack).is_some()
            || self.reserved_lock().is_some()
    }

    fn reserved_lock(&self) -> Option<&'a LockKey> {
        let mut keys = self.request.locks.keys().iter();
        keys.find(|key| self.queues().waiting_set(key).is_some())
    }

    /// Returns a lock for which requests wait that are older by more than `slack`, and whose queue
    /// has been granted something in the `elapsed` time.
    fn moving_queue(&self, elapsed: Duration, slack: Duration) -> Option<&'a LockKey> {
        let mut keys = self.request.locks.keys().iter();
        keys.find(|key| {
            self.queues()
                .has_moving_queue(key, self.request.mode, elapsed + slack, elapsed)
        })
    }

    /// Returns the refusal that the request would get a moment later, once the next waiter has the
    /// lock. Unless a `holder` is known, it reads one.
    async fn refuse_for_queue(&self, key: &LockKey, mut holder: Option<Holder>) -> Refusal {
        if holder.is_none()
            && let Ok(status) = self.parts.cluster.inspect(key).await
        {
            holder = status.into_longest_holder();
        }
        let holder = holder.map(|holder| holder.of_member(&self.request.locks, key));
        let taken = Box::new(Slots::ALL);
        match self.request.mode {
            Mode::Slot(_) => AcquireError::SlotHeld { taken, holder }.into(),
            Mode::Exclusive | Mode::Shared => AcquireError::held_by(holder).into(),
        }
    }
}
