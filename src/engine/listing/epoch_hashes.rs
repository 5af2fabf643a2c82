//! Detects whether a node has restarted since the previous page of a list.
//!
//! A Redis server orders its keys differently after each start, and would continue from an old scan
//! position without an error. It uses only the low bits of a position, so the high bits can carry
//! hashes of the epochs.
//!
//! ```text
//! bits 63 to 42   41 to 32   31 to 0
//!      node       scanned    position
//! ```

use std::sync::Arc;

use crate::protocol::node::ClusterHash;

/// Hashes of the epochs that a position depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochHashes {
    /// The hash for the node that is being scanned, or 0 if its positions need no hashes.
    pub node: u64,
    /// The combined hash for the nodes that were scanned before.
    pub scanned: u64,
}

impl EpochHashes {
    pub(crate) fn from_epochs(
        node: Option<Arc<str>>,
        scanned: impl Iterator<Item = Arc<str>>,
    ) -> Self {
        let hash = |epoch: Arc<str>| ClusterHash::of([], &epoch).number();
        Self {
            node: node.map_or(0, |epoch| 1 + hash(epoch) % 0x3f_ffff),
            scanned: scanned.map(hash).fold(0, |all, one| all ^ one) % 0x400,
        }
    }

    /// Encodes the hashes into a scan position. An empty position is the start of the scan.
    pub(crate) fn join(self, position: &str) -> String {
        if self.node == 0 {
            return position.to_owned();
        }
        let position: u64 = position.parse().unwrap_or_default();
        (self.node << 42 | self.scanned << 32 | position).to_string()
    }

    /// Decodes a string into its hashes and the scan position. If it has no hashes, returns `self`
    /// and the unchanged string.
    pub(crate) fn split(self, text: &str) -> (Self, String) {
        match text.parse::<u64>() {
            Ok(number) if self.node != 0 && number >> 42 != 0 => {
                let (node, scanned) = (number >> 42, number >> 32 & 0x3ff);
                let position = Some(number as u32).filter(|position| *position != 0);
                let position = position.map(|position| position.to_string());
                (Self { node, scanned }, position.unwrap_or_default())
            }
            _ => (self, text.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(node: Option<&str>, scanned: &str) -> EpochHashes {
        EpochHashes::from_epochs(node.map(Arc::from), [scanned.into()].into_iter())
    }

    #[test]
    fn a_position_keeps_the_hashes_of_its_time() {
        let (old, new) = (hashes(Some("a"), "b"), hashes(Some("c"), "d"));
        assert!(old.node != new.node && old.scanned != new.scanned);
        for position in ["", "17", "4294967295"] {
            assert_eq!(new.split(&old.join(position)), (old, position.into()));
        }
    }

    #[test]
    fn positions_without_hashes_and_those_of_the_embedded_node_are_unchanged() {
        let (redis, embedded) = (hashes(Some("a"), ""), hashes(None, ""));
        assert_eq!(redis.split("17"), (redis, "17".into()));
        let name = u64::MAX.to_string();
        assert_eq!(embedded.split(&embedded.join(&name)), (embedded, name));
    }
}
