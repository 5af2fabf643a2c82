//! Acquires locks: tries until the lock is granted or the error is final.
//!
//! ```text
//! Acquirer ─┬─ wait:    queues, and tries in its turn ─────┬─ taker: one try ── attempt
//!           └─ no_wait: tries, but gives way to waiters ───┘
//! ```
//!
//! Both learn what they cannot try from a [`forecast`], or from other [`reads`].

mod attempt;
mod forecast;
mod no_wait;
mod reads;
mod refusal;
mod taker;
mod wait;

use std::pin::pin;
use std::sync::Arc;

use no_wait::NoWait;
pub use taker::Lease;
pub(super) use taker::Taker;
pub(super) use wait::BlockedWriters;

use super::peers::Peers;
use super::permit::Permit;
use super::queue::{PositionSender, Reporter, WaitQueues, Wakeups};
use super::requests::Requests;
use super::watching::Feeds;
use crate::cluster::Cluster;
use crate::protocol::{AcquireError, AcquireRequest, LeaseId};

/// The parts that an acquire uses.
pub(super) struct Acquirer {
    pub cluster: Arc<Cluster>,
    pub peers: Arc<Peers>,
    pub queues: Arc<WaitQueues>,
    pub wakeups: Wakeups,
    pub positions: Arc<PositionSender>,
    pub reporter: Arc<Reporter>,
    pub requests: Arc<Requests>,
    pub feeds: Arc<Feeds>,
    pub taker: Arc<Taker>,
    pub blocked_writers: BlockedWriters,
}

impl Acquirer {
    /// See [`Engine::acquire_with`](super::Engine::acquire_with).
    pub(super) async fn acquire(
        &self,
        request: &AcquireRequest,
        permit: &mut impl Permit,
    ) -> Result<Lease, AcquireError> {
        if let Some(shortest) = self.cluster.too_short(request.ttl.get()) {
            return Err(AcquireError::TtlTooShort(shortest));
        }
        let lease = request.lease.as_ref().map(LeaseId::hash);
        // Declared first, so that it is dropped last: a release waits until the request has stopped.
        let running = lease.map(|lease| {
            let record = (request.locks.record_key(lease), lease);
            self.requests
                .begin(record, self.cluster.clock.estimate_us())
        });
        let acquiring = pin!(async move {
            if request.wait.is_zero() {
                NoWait::new(self, request, permit).run().await
            } else {
                let result = wait::acquire(self, request, permit).await;
                // Before the response, or the peers could hear of the release before the grant.
                self.reporter.send_claims();
                result
            }
        });
        let Some(running) = &running else {
            return acquiring.await;
        };
        tokio::select! {
            biased;
            () = running.released() => Err(AcquireError::GivenUp),
            result = acquiring => result,
        }
    }
}
