//! The settings with which a gateway calls its nodes.

use std::time::Duration;

use crate::nodes::{CallLimits, largest_batch};
use crate::protocol::CopyMargin;
use crate::protocol::node::Agreement;

#[derive(Clone, Copy, Debug)]
pub struct ClusterSettings {
    /// The settings that all gateways on these nodes must share.
    pub agreement: Agreement,
    /// Subtracted from every lease, so that locks stay exclusive while the clocks of a minority of
    /// nodes jump.
    pub clock_jump_margin: Duration,
    /// The timeout of a call to a low-latency node.
    pub node_timeout: Duration,
    /// The number of concurrent batches for each node.
    pub in_flight: u32,
}

impl ClusterSettings {
    /// Returns how much longer than a lease its copy must last when another node may hold the lease
    /// for longer. The margin covers the largest clock jumps that are allowed.
    pub(crate) fn margin(&self) -> CopyMargin {
        CopyMargin::new(self.agreement.max_ttl, self.clock_jump_margin)
    }

    /// Returns the timeout of a call to a node whose minimum round-trip time is `distance`.
    pub(crate) fn longest_call(&self, distance: Duration) -> Duration {
        self.call_limits().timeout(distance)
    }

    pub(super) fn call_limits(&self) -> CallLimits {
        CallLimits {
            in_flight: self.in_flight,
            largest_batch: largest_batch(self.node_timeout),
            near_timeout: self.node_timeout,
            longest_far_timeout: self.agreement.longest_call(),
        }
    }
}
