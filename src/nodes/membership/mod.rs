//! What a gateway knows about its nodes as a whole, from their replies and their markers.

mod addresses;
mod clock;
mod generation;
mod jumps;
mod name_rule;
mod uptime;

use std::sync::Arc;

pub use addresses::{Addresses, OtherServer};
pub use clock::ClusterClock;
use generation::Generation;
pub(crate) use name_rule::NameError;
pub use name_rule::NameRule;
pub use uptime::Uptime;

use crate::protocol::node::Agreement;
use crate::protocol::{NodeName, Quorum};

/// The state that the handshakes with all nodes share. Each part has its own mutex.
pub struct Membership {
    pub clock: Arc<ClusterClock>,
    pub names: Arc<NameRule>,
    pub generation: Generation,
    pub addresses: Addresses,
}

impl Membership {
    /// Creates the state in which none of these Redis nodes has responded yet. Without any, the
    /// gateway has its embedded node. No other gateway uses that, so it folds names at once.
    pub fn new(agreement: Agreement, nodes: Vec<NodeName>) -> Self {
        let quorum = Quorum::of(nodes.len().max(1));
        let names = if nodes.is_empty() {
            NameRule::decided(agreement, true)
        } else {
            NameRule::of_nodes(agreement, quorum)
        };
        Self {
            clock: Arc::new(ClusterClock::new(quorum)),
            names: Arc::new(names),
            generation: Generation::new(agreement, nodes),
            addresses: Addresses::default(),
        }
    }

    /// Records the marker and the high-water mark that a node has stored.
    pub(crate) fn observe(&self, node: usize, marker: Option<&str>, high_water_us: u64) {
        let offset_us = self.clock.offset_us(node).unwrap_or_default();
        let now_us = self.clock.estimate_us().saturating_add_signed(offset_us);
        let parsed = marker.and_then(|text| text.parse().ok());
        self.names.observe(node, marker);
        self.generation
            .observe(node, parsed.as_ref(), now_us.max(high_water_us));
    }
}
