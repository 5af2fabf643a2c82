//! A request without `wait` leaves a free lock to the requests that wait for it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::dry_run::Forecast;
use crate::engine::acquire::Lease;
use crate::engine::refusal::Refusal;
use crate::engine::{Engine, Permit};
use crate::protocol::AcquireRequest;
use crate::protocol::delays::{DRY_RUN_PAUSE, HANDOVER, LONGEST_GIVE_WAY};

impl Engine {
    /// Makes one try for a request that `started` without `wait`. Behind a known waiter it only
    /// makes dry runs, because a grant that it has to give back would keep that waiter out.
    pub(crate) async fn give_way_or_try(
        self: &Arc<Self>,
        request: &AcquireRequest,
        started: Instant,
        permit: &mut impl Permit,
    ) -> Result<Lease, Refusal> {
        let mut wake_after = Some(HANDOVER + 2 * self.nodes.latency.get());
        loop {
            permit.take().await;
            let mut may_pass = false;
            // Full nodes refuse a request before they look at its lock.
            if self.must_give_way(request, started.elapsed()) && self.nodes.have_room() {
                // Boxed, so that this step does not enlarge the future of every acquire.
                match Box::pin(self.dry_run(request, request.lease.as_ref())).await {
                    Forecast::Refused(refusal) => return Err(refusal),
                    Forecast::Own => {}
                    Forecast::Free if self.has_spare_slot(request, 0).await => may_pass = true,
                    Forecast::Free => {
                        if wake_after
                            .take_if(|time| *time <= started.elapsed())
                            .is_some()
                        {
                            self.notify_waiters(&request.locks);
                        }
                        permit.give_back();
                        sleep(DRY_RUN_PAUSE).await;
                        continue;
                    }
                }
            }
            let waited = started.elapsed();
            let mut lease = self.try_once(request).await?;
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
            permit.give_back();
            sleep(HANDOVER + 2 * self.nodes.latency.get()).await;
        }
    }

    /// Returns whether the request is for a semaphore with room for it and for all waiters. It
    /// holds `own` slots already.
    async fn has_spare_slot(&self, request: &AcquireRequest, own: u16) -> bool {
        let key = &request.locks.keys()[0];
        let unawaited = self.queues.unawaited_slots(key, request.mode.limit());
        unawaited > 0 && matches!(self.spare_slots(request, unawaited + own).await, Ok(1..))
    }

    fn must_give_way(&self, request: &AcquireRequest, elapsed: Duration) -> bool {
        let has_older = |key| self.queues.has_older_request(key, request.mode, elapsed);
        elapsed < LONGEST_GIVE_WAY && request.locks.keys().iter().any(has_older)
    }
}
