//! Decides whether lock names are folded, so that names that look the same are one lock.
//!
//! If one gateway folds names and another does not, both can grant the same lock. The choice is
//! therefore part of the agreement that the nodes check, and gateways adopt the choice that they
//! find on the nodes.

use parking_lot::Mutex;

use crate::protocol::node::{Agreement, Marker};
use crate::protocol::{KeyError, LockKey, Quorum, fold, fold_prefix};

/// The rule by which this gateway maps lock names to keys.
#[derive(Debug)]
pub struct NameRule {
    /// The agreement without name folding.
    plain: Agreement,
    quorum: Quorum,
    seen: Mutex<Decision>,
}

#[derive(Debug)]
struct Decision {
    /// Whether names are folded. `None` until that is decided.
    folds: Option<bool>,
    /// How often the decision has been reversed.
    changes: u32,
    /// What each node had when it last responded.
    nodes: Vec<Option<Found>>,
}

/// What the marker of a node says about names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    /// The node has no marker of this generation.
    Nothing,
    Ours {
        folds: bool,
    },
    /// The marker has this generation but another hash, which does not show how it reads names.
    OtherCluster {
        is_voter: bool,
    },
}

/// Why a string cannot be mapped to a lock.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NameError {
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("too few nodes have responded to tell which lock this name means")]
    Undecided,
}

impl NameRule {
    /// Creates a rule that is decided by the markers on the nodes.
    pub(crate) fn of_nodes(plain: Agreement, quorum: Quorum) -> Self {
        let seen = Decision {
            folds: None,
            changes: 0,
            nodes: vec![None; quorum.nodes()],
        };
        Self {
            plain,
            quorum,
            seen: seen.into(),
        }
    }

    /// Creates a rule that is already decided.
    pub fn decided(plain: Agreement, folds: bool) -> Self {
        let rule = Self::of_nodes(plain, Quorum::of(1));
        rule.seen.lock().folds = Some(folds);
        rule
    }

    /// Records the marker of a node.
    ///
    /// The first marker of this generation and cluster decides. If a majority has no marker of this
    /// generation, the cluster is new and folds names. If all servers have lost their markers,
    /// another gateway may have decided differently, and then the majority wins.
    pub(crate) fn observe(&self, node: usize, marker: Option<&str>) {
        let marker = marker.and_then(|text| text.parse::<Marker>().ok());
        let found = marker.map_or(Found::Nothing, |marker| self.judge(&marker));
        let mut seen = self.seen.lock();
        seen.nodes[node] = Some(found);
        let majority_has = |marker| {
            let same = seen.nodes.iter().filter(|node| **node == Some(marker));
            same.count() >= self.quorum.required()
        };
        match (seen.folds, found) {
            (None, Found::Ours { folds }) => seen.folds = Some(folds),
            (None, _) if majority_has(Found::Nothing) => seen.folds = Some(true),
            (Some(folds), _) if majority_has(Found::Ours { folds: !folds }) => {
                seen.folds = Some(!folds);
                seen.changes += 1;
            }
            _ => {}
        }
    }

    fn judge(&self, marker: &Marker) -> Found {
        let theirs = marker.agreement;
        if theirs.generation != self.plain.generation {
            Found::Nothing
        } else if theirs.cluster == self.plain.cluster {
            Found::Ours { folds: false }
        } else if theirs.cluster == self.plain.folded().cluster {
            Found::Ours { folds: true }
        } else {
            let is_voter = marker.is_voter();
            Found::OtherCluster { is_voter }
        }
    }

    /// Returns whether the node votes in this generation for gateways that may have another list of
    /// nodes.
    pub(crate) fn votes_in_other_cluster(&self, node: usize) -> bool {
        self.seen.lock().nodes.get(node) == Some(&Some(Found::OtherCluster { is_voter: true }))
    }

    /// Returns whether names are folded, if that is known.
    pub(crate) fn folds(&self) -> Option<bool> {
        self.seen.lock().folds
    }

    /// Returns how often the meaning of names has changed.
    pub(crate) fn changes(&self) -> u32 {
        self.seen.lock().changes
    }

    pub(crate) fn generation(&self) -> u64 {
        self.plain.generation
    }

    /// Returns the agreement, including name folding, once the rule is decided.
    pub fn agreement(&self) -> Option<Agreement> {
        self.folds().map(|folds| {
            if folds {
                self.plain.folded()
            } else {
                self.plain
            }
        })
    }

    /// Maps a name from a caller to its key. Fails if the name is invalid, or if folding would
    /// change it and the rule is not decided yet.
    pub(crate) fn key(&self, name: &str) -> Result<LockKey, NameError> {
        let folded = fold(name);
        if folded == name {
            return Ok(LockKey::new(name)?);
        }
        match self.folds() {
            Some(true) => Ok(LockKey::new(&folded)?),
            Some(false) => Ok(LockKey::new(name)?),
            None => Err(NameError::Undecided),
        }
    }

    /// Folds a prefix from a caller, unless names are known not to be folded.
    pub(crate) fn prefix(&self, prefix: &str) -> String {
        match self.folds() {
            Some(false) => prefix.to_owned(),
            _ => fold_prefix(prefix).into_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;
    use crate::protocol::node::ClusterHash;

    const PLAIN: &str = "cafe\u{301}";

    fn agreement(generation: u64) -> Agreement {
        Agreement {
            generation,
            max_ttl: Duration::from_secs(60),
            window: Duration::from_millis(500),
            cluster: ClusterHash::of(["n1", "n2", "n3"], ""),
        }
    }

    fn marker(agreement: Agreement) -> String {
        let marker = Marker {
            agreement,
            node: "n1".into(),
            run_id: "0a".into(),
            ready_at_ms: 7,
            durable: false,
            is_new: false,
        };
        marker.to_string()
    }

    #[test]
    fn a_gateway_follows_the_first_marker_that_it_finds() {
        for folds in [false, true] {
            let found = NameRule::decided(agreement(2), folds);
            let rule = NameRule::of_nodes(agreement(2), Quorum::of(3));
            rule.observe(0, None);
            assert_matches!(rule.key(PLAIN), Err(NameError::Undecided));
            assert_eq!(rule.key("a").unwrap().name(), "a");
            rule.observe(1, Some(&marker(found.agreement().unwrap())));
            // The servers have lost their markers. The rule stays.
            (0..3).for_each(|node| rule.observe(node, None));
            assert_eq!(rule.agreement(), found.agreement());
            let name = if folds { "café" } else { PLAIN };
            assert_eq!(rule.key(PLAIN).unwrap().name(), name);
            assert_eq!(rule.prefix(PLAIN), name);
        }
    }

    #[test]
    fn the_majority_counts_if_gateways_have_decided_differently() {
        let rule = NameRule::of_nodes(agreement(2), Quorum::of(3));
        (0..2).for_each(|node| rule.observe(node, None));
        assert_eq!((rule.folds(), rule.changes()), (Some(true), 0));
        let plain = marker(agreement(2));
        rule.observe(1, Some(&plain));
        assert_eq!((rule.folds(), rule.changes()), (Some(true), 0));
        rule.observe(2, Some(&plain));
        assert_eq!((rule.folds(), rule.changes()), (Some(false), 1));
    }

    #[test]
    fn the_marker_of_another_cluster_counts_neither_as_unfolded_nor_as_absent() {
        let other = marker(Agreement {
            cluster: ClusterHash::of(["n1"], "").with_folding(),
            ..agreement(2)
        });
        for folds in [false, true] {
            let rule = NameRule::of_nodes(agreement(2), Quorum::of(3));
            rule.observe(0, Some(&other));
            rule.observe(1, None);
            assert_eq!(rule.folds(), None);
            let ours = NameRule::decided(agreement(2), folds).agreement().unwrap();
            rule.observe(2, Some(&marker(ours)));
            rule.observe(1, Some(&other));
            assert_eq!((rule.folds(), rule.changes()), (Some(folds), 0));
        }
    }

    #[test]
    fn a_new_generation_folds_names() {
        let rule = NameRule::of_nodes(agreement(2), Quorum::of(3));
        let old = marker(agreement(1));
        for node in [0, 0] {
            rule.observe(node, Some(&old));
            assert_eq!(rule.folds(), None);
        }
        rule.observe(2, None);
        assert_eq!(rule.folds(), Some(true));
    }
}
