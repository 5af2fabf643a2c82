//! Bounds the operations that all callers together have in progress.
//!
//! A request takes these permits after those of its caller. So a busy caller has only its own share
//! in this queue, and cannot keep others out.
//!
//! If the nodes stop responding, queued operations get their 503 late, until the nodes count as
//! down.

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::cluster::Cluster;
use crate::limits::Work;
use crate::nodes::MAX_UNDER_WAY;

/// The fewest shares, so that one caller alone never uses them up.
const MIN_SHARES: u32 = 2;
/// The number of full batches that a high-latency node takes at a time. The other half of its
/// batches is sent without waiting for more commands.
const PIPELINED_SHARES: u32 = MAX_UNDER_WAY / 2;

/// One caller's share of operations for each batch that a node takes at a time. More would wait in
/// the queue of the node, where they time out.
pub(crate) struct SharedPermits {
    /// One for each kind of [`Work`].
    semaphores: [Semaphore; 4],
    /// The number of shares with near nodes, and with high-latency ones.
    near: u32,
    far: u32,
}

impl SharedPermits {
    pub(crate) fn new(cluster: &Cluster, share: usize) -> Self {
        let near = cluster.settings.in_flight.max(MIN_SHARES);
        let far = near.max(PIPELINED_SHARES);
        // Latencies change, so the size is fixed and the weight of an operation varies.
        let size = share * (near * far) as usize;
        Self {
            semaphores: std::array::from_fn(|_| Semaphore::new(size)),
            near,
            far,
        }
    }

    /// Waits, in order of arrival, until this work on a number of `locks` may start.
    pub(crate) async fn admit(
        &self,
        cluster: &Cluster,
        work: Work,
        locks: usize,
    ) -> SemaphorePermit<'_> {
        let near_nodes = cluster.batchers.iter().filter(|node| !node.is_pipelined());
        let shares = if near_nodes.count() >= cluster.quorum().required() {
            self.near
        } else {
            self.far
        };
        let weight = locks as u32 * self.near * self.far / shares;
        let permit = self.semaphores[work as usize].acquire_many(weight).await;
        permit.expect("the semaphore is never closed")
    }
}
