//! Tracks the change to a new generation across all nodes, and limits what a handshake may do
//! meanwhile.
//!
//! A node stores only its own latest marker, and loses it with its data. During the change, the
//! gateway therefore tracks for all nodes how long earlier leases may last, and whether gateways of
//! an older generation may still have a majority.
//!
//! The remaining quarantine of a marker is measured from the node's high-water mark if that is
//! ahead of its clock. The gateway tracks the longest one with its own clock, until a majority
//! votes.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::nodes::Fault;
use crate::protocol::node::{Agreement, HandshakeRefusal, Marker};
use crate::protocol::{NodeName, Quorum};

/// The progress of the nodes towards this gateway's generation.
#[derive(Debug)]
pub struct Generation {
    /// The agreement of this gateway, without name folding.
    plain: Agreement,
    names: Vec<NodeName>,
    seen: Mutex<Observations>,
}

#[derive(Debug, Default)]
struct Observations {
    /// When each node last responded, and the stage of its marker.
    nodes: Vec<Option<(Instant, Stage)>>,
    /// Why nodes of a newer generation, or of this one with other settings, refuse this gateway.
    conflicts: BTreeMap<usize, Fault>,
    /// The latest time until which earlier leases may last, according to any observed marker.
    protected_until: Option<Instant>,
    /// Whether a majority has had this generation. From then on, older generations have no
    /// majority.
    is_established: bool,
    /// Whether a majority has voted in this generation. By then, all earlier leases have ended.
    has_voted: bool,
    /// Whether a conflict has shown while a majority was in its first quarantine, as when an old
    /// server was away at the start. It lasts until no node has a conflict.
    is_contested: bool,
}

/// How a node's marker relates to this gateway's generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The node has no marker, or one that a handshake can replace or reject without waiting.
    Unrelated,
    /// The marker is from an older generation with different settings.
    OtherSettings,
    /// `redlockd reconfigure` has sealed the node.
    Sealed,
    Quarantined,
    Voting,
}

/// How long a node counts as responsive after a response. Probes of a high-latency node take
/// seconds.
const RESPONSIVE_FOR: Duration = Duration::from_secs(5);

impl Generation {
    /// Creates the initial state, in which no node has been observed.
    pub fn new(plain: Agreement, names: Vec<NodeName>) -> Self {
        let seen = Observations {
            nodes: vec![None; names.len()],
            ..Observations::default()
        };
        Self {
            plain,
            names,
            seen: seen.into(),
        }
    }

    /// Records the marker of a node. `latest_us` is the highest time that the node's clock has
    /// shown.
    pub fn observe(&self, node: usize, marker: Option<&Marker>, latest_us: u64) {
        let judged = marker.map(|marker| self.judge(marker, latest_us));
        let (stage, protected) = judged.unwrap_or((Stage::Unrelated, Duration::ZERO));
        let now = Instant::now();
        let mut seen = self.seen.lock();
        seen.nodes[node] = Some((now, stage));
        match marker.and_then(|marker| self.conflict_with(marker)) {
            Some(fault) => seen.conflicts.insert(node, fault),
            None => seen.conflicts.remove(&node),
        };
        seen.protected_until = seen.protected_until.max(now.checked_add(protected));
        let required = Quorum::of(self.names.len()).required();
        let have = |least| {
            let nodes = seen.nodes.iter().flatten();
            nodes.filter(|(_, stage)| least <= *stage).count() >= required
        };
        let (is_established, votes) = (have(Stage::Quarantined), have(Stage::Voting));
        seen.is_established |= is_established;
        seen.has_voted |= votes;
        let mut stages = seen.nodes.iter().flatten();
        let has_votes = seen.has_voted || stages.any(|(_, stage)| *stage == Stage::Voting);
        let is_forming = seen.is_established && !has_votes;
        seen.is_contested = !seen.conflicts.is_empty() && (seen.is_contested || is_forming);
    }

    /// Records the marker that has refused a handshake, if it belongs to other gateways. Once a
    /// majority has this generation, nothing else reads that marker.
    pub(crate) fn observe_refusal(&self, node: usize, refusal: &HandshakeRefusal, now_us: u64) {
        let marker = match refusal {
            HandshakeRefusal::NewerGeneration(marker)
            | HandshakeRefusal::OtherNode(marker)
            | HandshakeRefusal::OtherSettings(marker) => marker,
            HandshakeRefusal::ClockOff { .. } | HandshakeRefusal::Corrupt => return,
        };
        // A seal may yet be undone.
        if !marker.is_sealed() && self.conflict_with(marker).is_some() {
            self.observe(node, Some(marker), now_us);
        }
    }

    /// Returns the stage of a marker, and how much longer earlier leases may last according to it.
    fn judge(&self, marker: &Marker, latest_us: u64) -> (Stage, Duration) {
        let left = marker.quarantine_left(latest_us);
        let theirs = marker.agreement;
        let has_same_settings = self.plain.matches_but_for_generation(theirs);
        if marker.is_sealed() {
            (Stage::Sealed, theirs.quarantine())
        } else if theirs.generation < self.plain.generation {
            let stage = if has_same_settings {
                Stage::Unrelated
            } else {
                Stage::OtherSettings
            };
            // Gateways of the older generation may still grant a lease at any moment.
            (stage, left.max(theirs.quarantine()))
        } else if self.plain.generation < theirs.generation || !has_same_settings {
            (Stage::Unrelated, Duration::ZERO)
        } else if left.is_zero() {
            (Stage::Voting, left)
        } else {
            (Stage::Quarantined, left)
        }
    }

    /// Returns the refusal of a node with this marker, if no handshake of this gateway can replace
    /// its settings.
    fn conflict_with(&self, marker: &Marker) -> Option<Fault> {
        let (theirs, folded) = (marker.agreement, self.plain.folded());
        let refusal = match theirs.generation.cmp(&self.plain.generation) {
            Ordering::Less => return None,
            Ordering::Equal if self.plain.matches(theirs) => return None,
            Ordering::Equal => HandshakeRefusal::OtherSettings(marker.clone()),
            Ordering::Greater => HandshakeRefusal::NewerGeneration(marker.clone()),
        };
        let is_folded = theirs.cluster == folded.cluster;
        let ours = if is_folded { folded } else { self.plain };
        Some(Fault::of_handshake(&refusal, &ours))
    }

    /// Returns whether a majority has had this generation. Until then, a marker must be
    /// [observed](Self::observe) before a handshake replaces it.
    pub(crate) fn is_established(&self) -> bool {
        self.seen.lock().is_established
    }

    /// Returns the minimum length of a quarantine that a handshake starts now.
    pub(crate) fn shortest_quarantine(&self) -> Duration {
        let seen = self.seen.lock();
        let until = seen.protected_until.filter(|_| !seen.has_voted);
        until.map_or(Duration::ZERO, |until| {
            until.saturating_duration_since(Instant::now())
        })
    }

    /// Returns why the gateway must not perform a handshake with this node yet, and what the
    /// operator can do.
    pub(crate) fn refusal_for(&self, node: usize) -> Option<Fault> {
        self.refusal().or_else(|| self.conflict(node))
    }

    /// Returns a refusal while any node has settings that this gateway cannot replace. Otherwise
    /// empty servers could form a second majority beside the gateways that use that node.
    fn conflict(&self, node: usize) -> Option<Fault> {
        let seen = self.seen.lock();
        // A handshake with a conflicting node is harmless, and shows when it has been emptied.
        let is_contested = seen.is_contested && !seen.conflicts.contains_key(&node);
        let conflicts = (!seen.is_established || is_contested).then_some(&seen.conflicts)?;
        if let Some(own) = conflicts.get(&node) {
            return Some(own.clone());
        }
        let (other, fault) = conflicts.first_key_value()?;
        let advice = if is_contested {
            ". Do not restart the gateway with these settings, which could form a second cluster"
        } else {
            ""
        };
        Some(Fault::Refused(format!(
            "it is left alone while node {} refuses this gateway ({fault}){advice}",
            self.names[*other]
        )))
    }

    /// Returns a refusal while a change to this generation is unfinished or must wait for nodes.
    pub(crate) fn refusal(&self) -> Option<Fault> {
        let seen = self.seen.lock();
        let is_seen = |stage| {
            seen.nodes
                .iter()
                .flatten()
                .any(|(_, found)| *found == stage)
        };
        if !seen.is_established && is_seen(Stage::Sealed) {
            let reason = "a node is sealed, because redlockd reconfigure is changing the cluster or was interrupted";
            return Some(Fault::Sealed(reason.to_owned()));
        }
        if seen.is_established || !is_seen(Stage::OtherSettings) {
            return None;
        }
        let silent = self.names.iter().zip(&seen.nodes);
        let silent =
            silent.filter(|(_, last)| last.is_none_or(|(at, _)| at.elapsed() > RESPONSIVE_FOR));
        let silent: Vec<_> = silent.map(|(name, _)| name.as_str()).collect();
        (!silent.is_empty()).then(|| {
            Fault::Refused(format!(
                "generation {} changes settings, so this gateway waits for {} to respond: older gateways could still grant locks there; start each, replace it by an empty server, or take it off the list",
                self.plain.generation,
                silent.join(", ")
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::protocol::node::ClusterHash;

    const NAMES: [&str; 3] = ["a", "b", "c"];
    const HOUR: Duration = Duration::from_secs(3600);

    fn marker(generation: u64, max_ttl_s: u64, left: Duration) -> Marker {
        Marker {
            agreement: Agreement {
                generation,
                max_ttl: Duration::from_secs(max_ttl_s),
                window: Duration::from_millis(500),
                cluster: ClusterHash::of(NAMES, ""),
            },
            node: "a".into(),
            run_id: "ab".into(),
            ready_at_ms: left.as_millis() as u64,
            durable: false,
            is_new: false,
        }
    }

    fn voting(generation: u64, max_ttl_s: u64) -> Marker {
        marker(generation, max_ttl_s, Duration::ZERO)
    }

    /// Returns generation 2, with a `max_ttl` of 5 s.
    fn second() -> Generation {
        let names = NAMES.map(|name| NodeName::new(name).unwrap());
        Generation::new(voting(2, 5).agreement, names.into())
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_quarantine_is_remembered_until_a_majority_votes() {
        let generation = second();
        generation.observe(0, Some(&marker(2, 5, HOUR)), 0);
        generation.observe(0, None, 0);
        advance(HOUR / 4).await;
        assert_eq!(generation.shortest_quarantine(), HOUR / 4 * 3);
        generation.observe(1, Some(&voting(2, 5)), 0);
        assert_eq!(generation.shortest_quarantine(), HOUR / 4 * 3);
        generation.observe(2, Some(&voting(2, 5)), 0);
        generation.observe(1, Some(&voting(1, 3600)), 0);
        assert_eq!(generation.shortest_quarantine(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn an_older_marker_counts_with_its_max_ttl_and_that_of_another_cluster_not_at_all() {
        for (marker, shortest_s) in [
            (voting(1, 100), 101),
            (marker(1, 100, HOUR), 3600),
            (marker(2, 100, HOUR), 0),
            (marker(3, 5, HOUR), 0),
        ] {
            let generation = second();
            generation.observe(0, Some(&marker), 0);
            assert_eq!(generation.shortest_quarantine().as_secs(), shortest_s);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn empty_nodes_are_left_alone_until_no_node_has_conflicting_settings() {
        for (conflicting, reason) in [
            (voting(2, 6), "max_ttl 6s"),
            (voting(3, 5), "it belongs to generation 3"),
        ] {
            let generation = second();
            generation.observe(1, None, 0);
            assert_eq!(generation.refusal_for(1), None);
            generation.observe(0, Some(&conflicting), 0);
            // The node may still vote for other gateways after it has stopped responding.
            advance(HOUR).await;
            let refusal = generation.refusal_for(1).unwrap().to_string();
            assert!(refusal.contains("node a refuses"), "{refusal}");
            assert!(refusal.contains(reason), "{refusal}");
            generation.observe(0, None, 0);
            assert_eq!(generation.refusal_for(1), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn conflicting_settings_do_not_stop_a_cluster_that_has_had_a_majority() {
        let generation = second();
        generation.observe(0, Some(&voting(2, 6)), 0);
        generation.observe(1, Some(&voting(2, 5)), 0);
        assert!(generation.refusal_for(2).is_some());
        generation.observe(2, Some(&voting(2, 5)), 0);
        generation.observe(2, None, 0);
        assert_eq!(generation.refusal_for(2), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_conflict_during_the_first_quarantine_lasts_until_the_node_is_emptied() {
        for refusal in [
            HandshakeRefusal::OtherSettings(voting(2, 6)),
            HandshakeRefusal::OtherNode(voting(2, 6)),
            HandshakeRefusal::NewerGeneration(voting(3, 5)),
        ] {
            let generation = second();
            for node in [1, 2] {
                generation.observe(node, Some(&marker(2, 5, HOUR)), 0);
            }
            assert_eq!(generation.refusal_for(1), None);
            generation.observe_refusal(0, &refusal, 0);
            assert!(generation.refusal_for(1).is_some());
            // A handshake that was in flight finds that the quarantine has ended.
            generation.observe(2, Some(&voting(2, 5)), 0);
            assert!(generation.refusal_for(1).is_some());
            assert_eq!(generation.refusal_for(0), None);
            generation.observe(0, Some(&marker(2, 5, HOUR)), 0);
            assert_eq!(generation.refusal_for(1), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_conflict_does_not_stop_a_cluster_in_which_a_node_votes() {
        let generation = second();
        generation.observe(1, Some(&voting(2, 5)), 0);
        generation.observe(2, Some(&marker(2, 5, HOUR)), 0);
        generation.observe_refusal(0, &HandshakeRefusal::OtherSettings(voting(2, 6)), 0);
        assert_eq!(generation.refusal_for(2), None);
    }

    #[tokio::test(start_paused = true)]
    async fn other_settings_wait_for_all_nodes_until_a_majority_has_them() {
        let generation = second();
        let waits_for = |names: &str| {
            let obstacle = generation.refusal().unwrap().to_string();
            assert!(obstacle.contains(&format!("for {names} to")), "{obstacle}");
        };
        generation.observe(0, Some(&voting(1, 5)), 0);
        assert_eq!(generation.refusal(), None);
        generation.observe(0, Some(&voting(1, 6)), 0);
        waits_for("b, c");
        advance(2 * RESPONSIVE_FOR).await;
        generation.observe(1, None, 0);
        generation.observe(2, None, 0);
        waits_for("a");
        generation.observe(0, Some(&voting(1, 6)), 0);
        assert_eq!(generation.refusal(), None);
        for node in [1, 2] {
            generation.observe(node, Some(&marker(2, 5, HOUR)), 0);
        }
        advance(2 * RESPONSIVE_FOR).await;
        generation.observe(1, Some(&voting(1, 6)), 0);
        assert_eq!(generation.refusal(), None);
    }
}
