//! Where a listing continues: at which node, and at which position of its scan.
//!
//! As a string, a cursor is `NODE.SCANNED.POSITION`. Gateways of the last release continue from it,
//! so its form must stay.

use std::fmt;

use super::epoch_hashes::EpochHashes;
use crate::cluster::Cluster;
use crate::protocol::{NodeSet, QuorumError};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The node that is being scanned.
    pub node: usize,
    /// The nodes that have been scanned completely. Their locks were on earlier pages.
    pub scanned: NodeSet,
    /// The position at which the scan of `node` continues. It is empty at the start.
    pub position: String,
    /// The epochs in which `position` and `scanned` are valid.
    epochs: EpochHashes,
    /// Whether a scanned node has restarted, so that it may have locks that its scan did not list.
    /// The other nodes then list all their locks, some for the second time.
    may_repeat: bool,
}

impl Cursor {
    pub(super) fn first(cluster: &Cluster) -> Self {
        Self::begin_at(cluster, 0, NodeSet::default())
    }

    /// Returns `None` unless a gateway of this cluster could have written the string.
    pub(super) fn parse(text: &str, cluster: &Cluster) -> Option<Self> {
        let (node, scanned, position) = split(text, cluster.quorum().nodes())?;
        let now = epochs(cluster, node, scanned);
        let (then, position) = now.split(position);
        Some(Self {
            node,
            scanned,
            position,
            epochs: EpochHashes {
                node: then.node,
                ..now
            },
            may_repeat: then.scanned != now.scanned,
        })
    }

    /// Returns whether every lock on the scanned nodes was on an earlier page.
    pub(super) fn has_listed_scanned(&self, cluster: &Cluster) -> bool {
        !self.may_repeat && self.epochs.scanned == epochs(cluster, self.node, self.scanned).scanned
    }

    /// Returns the start of the node if it has restarted, which makes the position meaningless.
    pub(super) fn after_restart(&self, cluster: &Cluster) -> Option<Self> {
        let node = epochs(cluster, self.node, self.scanned).node;
        (node != self.epochs.node).then(|| Self {
            position: String::new(),
            epochs: EpochHashes {
                node,
                ..self.epochs
            },
            ..*self
        })
    }

    /// Returns the cursor after a scan call that has returned `position`, which is `None` at the end
    /// of the node. Returns `None` if enough nodes were scanned.
    pub(super) fn advance(
        self,
        position: Option<String>,
        cluster: &Cluster,
    ) -> Result<Option<Self>, QuorumError> {
        match position {
            Some(position) => Ok(Some(Self { position, ..self })),
            None => self.next_node(self.scanned.union(NodeSet::of(self.node)), cluster),
        }
    }

    /// Works like [`Self::advance`] for a node that does not reply.
    pub(super) fn skip_node(self, cluster: &Cluster) -> Result<Option<Self>, QuorumError> {
        self.next_node(self.scanned, cluster)
    }

    fn next_node(&self, scanned: NodeSet, cluster: &Cluster) -> Result<Option<Self>, QuorumError> {
        let quorum = cluster.quorum();
        if quorum.blocking() <= scanned.len() {
            return Ok(None);
        }
        if quorum.nodes() <= self.node + 1 {
            return Err(cluster.unavailable());
        }
        Ok(Some(Self {
            may_repeat: !self.has_listed_scanned(cluster),
            ..Self::begin_at(cluster, self.node + 1, scanned)
        }))
    }

    /// Returns the start of the next node to scan. Skips nodes that may still be missing leases, if
    /// enough others follow, because a lease that reaches a node after its scan would count as
    /// already listed.
    fn begin_at(cluster: &Cluster, first: usize, scanned: NodeSet) -> Self {
        let batchers = cluster.batchers[first..].iter();
        let settled = batchers.filter(|batcher| batcher.health.status().is_settled());
        let settled: Vec<_> = settled.map(|batcher| batcher.index).collect();
        let are_enough = cluster.quorum().blocking() <= scanned.len() + settled.len();
        let node = if are_enough { settled[0] } else { first };
        Self {
            node,
            scanned,
            position: String::new(),
            epochs: epochs(cluster, node, scanned),
            may_repeat: false,
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The form has no field for the flag. A hash that does not match has the same effect.
        let scanned = self.epochs.scanned ^ u64::from(self.may_repeat);
        let position = EpochHashes {
            scanned,
            ..self.epochs
        }
        .join(&self.position);
        write!(f, "{}.{}.{position}", self.node, self.scanned.bits())
    }
}

/// Returns the hashes of the present epochs.
fn epochs(cluster: &Cluster, node: usize, scanned: NodeSet) -> EpochHashes {
    let epoch = |node: usize| cluster.batchers[node].node().scan_epoch();
    EpochHashes::from_epochs(epoch(node), scanned.iter().filter_map(epoch))
}

/// Returns the node, the scanned nodes and the position with its hashes.
fn split(text: &str, nodes: usize) -> Option<(usize, NodeSet, &str)> {
    let mut parts = text.splitn(3, '.');
    let node = parts.next()?.parse().ok().filter(|node| *node < nodes)?;
    let scanned: u32 = parts.next()?.parse().ok()?;
    let are_earlier = scanned >> node == 0;
    are_earlier.then_some((node, NodeSet::from_bits(scanned), parts.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_can_be_parsed_again_and_others_are_refused() {
        let cursor = Cursor {
            node: 1,
            scanned: NodeSet::default(),
            position: "orders/4.2".into(),
            epochs: EpochHashes::from_epochs(None, [].into_iter()),
            may_repeat: false,
        };
        assert_eq!(cursor.to_string(), "1.0.orders/4.2");
        assert_eq!(
            split("1.0.orders/4.2", 3),
            Some((1, NodeSet::default(), "orders/4.2"))
        );
        assert!(split("2.3.", 3).is_some());
        for bad in [
            "",
            "1",
            "1.2",
            "x.0.",
            "-1.0.",
            "0.1.",
            "1.2.",
            "3.0.",
            "0.4294967295.",
            "0.18446744073709551615.",
            "4294967296.0.",
        ] {
            assert_eq!(split(bad, 3), None, "{bad:?}");
        }
    }
}
