//! Queues operations while their caller or the gateway has too many in progress, and drops abandoned
//! ones.

mod queued_releases;
mod shared;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::sleep;

pub(super) use queued_releases::QueuedReleases;
pub(super) use shared::SharedPermits;

use super::{Client, LockService, OverLimit};
use crate::engine::{Engine, Permit};
use crate::limits::Work;
use crate::nodes::largest_batch;
use crate::ops::overload::Symptom;
use crate::protocol::{AcquireError, AcquireRequest, Locks};

/// The fewest concurrent operations of one kind that a caller may have. They fill a usual batch.
const MIN_OPERATIONS: usize = 64;
/// How long a request stays queued after its client has left. A client may send a release and hang
/// up. But if the gateway is further behind than this, clients time out and retry, and the queue
/// would grow with each retry.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

/// Returns how many operations of each kind of [`Work`] a caller may have in progress. An operation
/// on a set counts once per lock.
///
/// Each kind gets a quarter of the largest batch, but at least a usual batch. More would wait in the
/// queue of a node, where they time out and delay other callers. The wait for a permit does neither.
pub(super) fn max_operations(engine: &Engine) -> usize {
    (largest_batch(engine.cluster.settings.node_timeout) / 4).max(MIN_OPERATIONS)
}

/// The permits of one operation: that of its caller, and the one that all callers compete for.
pub(super) type Permits<'a> = (OwnedSemaphorePermit, SemaphorePermit<'a>);

/// The permits of an acquire, which the engine gives back while the request sleeps.
pub(super) struct AcquirePermit<'a> {
    service: &'a LockService,
    client: &'a Client,
    lock_count: usize,
    permits: Option<Permits<'a>>,
}

impl Permit for AcquirePermit<'_> {
    async fn take(&mut self) {
        if self.permits.is_none() {
            let queued = self
                .service
                .queue(self.client, Work::Acquire, self.lock_count);
            self.permits = Some(queued.await);
        }
    }

    fn try_take(&mut self) -> bool {
        if self.permits.is_none() {
            self.permits = self
                .service
                .try_permit(self.client, Work::Acquire, self.lock_count);
        }
        self.permits.is_some()
    }

    fn give_back(&mut self) {
        self.permits = None;
    }

    fn reservations(&self) -> Arc<Semaphore> {
        self.service.reservations.permits(&self.client.id())
    }
}

impl LockService {
    /// Returns the permit for an acquire, and takes it if the request has no `wait`.
    /// Fails if its lease id is released meanwhile: releases have their own queue, so they can
    /// overtake it.
    pub(super) async fn acquire_permit<'a>(
        &'a self,
        client: &'a Client,
        request: &AcquireRequest,
    ) -> Result<AcquirePermit<'a>, AcquireError> {
        let locks = &request.locks;
        let permits = if request.wait.is_zero() {
            let released = self.engine.until_given_up(request);
            let permits = self.permit_unless(client, Work::Acquire, locks, released);
            Some(permits.await.ok_or(AcquireError::GivenUp)?)
        } else {
            None
        };
        Ok(AcquirePermit {
            service: self,
            client,
            lock_count: locks.keys().len(),
            permits,
        })
    }

    /// Waits for the permits of an extend or a release. Fails if its client has left and the gateway
    /// is behind.
    pub(super) async fn permit(
        &self,
        client: &Client,
        work: Work,
        locks: &Locks,
    ) -> Result<Permits<'_>, OverLimit> {
        let abandoned = async {
            client.left.cancelled().await;
            sleep(ABANDONED_AFTER).await;
        };
        let permit = self.permit_unless(client, work, locks, abandoned).await;
        let max = max_operations(&self.engine);
        permit.ok_or_else(|| self.count_over_limit(OverLimit::Operations { max }))
    }

    /// Returns the permits for `count` locks if both are free.
    pub(super) fn try_permit(
        &self,
        client: &Client,
        work: Work,
        count: usize,
    ) -> Option<Permits<'_>> {
        let own = self.share.admit(&client.id(), work, count).now_or_never()?;
        let shared = self.shared_permits.admit(&self.engine.cluster, work, count);
        Some((own, shared.now_or_never()?))
    }

    /// Waits for the permits. Returns `None` if `cancelled` completes first.
    async fn permit_unless(
        &self,
        client: &Client,
        work: Work,
        locks: &Locks,
        cancelled: impl Future<Output = ()>,
    ) -> Option<Permits<'_>> {
        if let Some(permits) = self.try_permit(client, work, locks.keys().len()) {
            return Some(permits);
        }
        // The queue is polled first, so that a request reports its delay before it is dropped.
        let queued = self.queue(client, work, locks.keys().len());
        match select(queued, Box::pin(cancelled)).await {
            Either::Left((permits, cancelled)) => {
                cancelled.now_or_never().is_none().then_some(permits)
            }
            Either::Right(_) => None,
        }
    }

    /// Waits for the permits, and reports a long wait as an overload. Boxed, so that this rare case
    /// does not enlarge the future of every request.
    fn queue(&self, client: &Client, work: Work, count: usize) -> BoxFuture<'_, Permits<'_>> {
        let caller = client.id();
        Box::pin(async move {
            let own = self.share.admit(&caller, work, count);
            let own = self.overload.watch(Symptom::Delayed(&caller), own).await;
            let shared = self.shared_permits.admit(&self.engine.cluster, work, count);
            (
                own,
                self.overload.watch(Symptom::DelayedByAll, shared).await,
            )
        })
    }
}
