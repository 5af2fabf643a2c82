//! Queues the operations of a caller that has too many in progress, and drops abandoned ones.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use super::{Client, LockService, OverLimit};
use crate::auth::Work;
use crate::engine::Engine;
use crate::nodes::largest_batch;
use crate::ops::overload::Symptom;
use crate::protocol::{AcquireError, AcquireRequest, Locks};

/// The fewest concurrent operations of one kind that a caller may have. They fill a usual batch.
const MIN_OPERATIONS: usize = 64;
/// How long a request stays queued after its client has left. A client may send a release and hang
/// up. But if the gateway is further behind than this, clients time out and retry, and the queue
/// would grow with each retry.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);
/// How long a request must wait for its permit to count as a sign of overload. The clients give up
/// on a release after this time.
const OVERLOADED_AFTER: Duration = Duration::from_secs(1);

/// Returns how many operations of each kind of [`Work`] a caller may have in progress. An operation
/// on a set counts once per lock.
///
/// The four kinds together fill the largest batch. More would wait in the queue of a node, where
/// they time out and delay other callers. The wait for a permit does neither.
pub(super) fn max_operations(engine: &Engine) -> usize {
    (largest_batch(engine.nodes.settings.node_timeout) / 4).max(MIN_OPERATIONS)
}

impl LockService {
    /// Waits for the permit of an acquire. Fails if its lease id is released meanwhile: releases
    /// have their own queue, so they can overtake it.
    pub(super) async fn acquire_permit(
        &self,
        client: &Client,
        request: &AcquireRequest,
    ) -> Result<OwnedSemaphorePermit, AcquireError> {
        let released = self.engine.until_given_up(request);
        let permit = self.permit_unless(client, Work::Acquire, &request.locks, released);
        permit.await.ok_or(AcquireError::GivenUp)
    }

    /// Waits for the permit of an extend or a release. Fails if its client has left and the gateway
    /// is behind.
    pub(super) async fn permit(
        &self,
        client: &Client,
        work: Work,
        locks: &Locks,
    ) -> Result<OwnedSemaphorePermit, OverLimit> {
        let abandoned = async {
            client.left.cancelled().await;
            sleep(ABANDONED_AFTER).await;
        };
        let permit = self.permit_unless(client, work, locks, abandoned).await;
        let max = max_operations(&self.engine);
        permit.ok_or_else(|| self.count_over_limit(OverLimit::Operations { max }))
    }

    /// Returns a permit if one is free.
    pub(super) fn try_permit(
        &self,
        client: &Client,
        work: Work,
        locks: &Locks,
    ) -> Option<OwnedSemaphorePermit> {
        self.share
            .admit(&client.id(), work, locks.keys().len())
            .now_or_never()
    }

    /// Waits for a permit. Returns `None` if `cancelled` completes first.
    async fn permit_unless(
        &self,
        client: &Client,
        work: Work,
        locks: &Locks,
        cancelled: impl Future<Output = ()>,
    ) -> Option<OwnedSemaphorePermit> {
        if let Some(permit) = self.try_permit(client, work, locks) {
            return Some(permit);
        }
        let queued = async {
            let (caller, count) = (client.id(), locks.keys().len());
            let report = async {
                sleep(OVERLOADED_AFTER).await;
                self.overload.report(Symptom::Delayed(&caller));
                std::future::pending().await
            };
            tokio::select! {
                biased;
                never = report => never,
                () = cancelled => None,
                permit = self.share.admit(&caller, work, count) => Some(permit),
            }
        };
        // Boxed, so that this rare branch does not enlarge the future of every request.
        Box::pin(queued).await
    }
}
