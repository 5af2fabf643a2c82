//! Quorum sizes, and the responses of the nodes to one command.

use std::sync::Arc;
use std::time::Duration;

use super::{ErrorCode, NodeName, VoteLabel};

/// The number of nodes, and the size of their majority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Quorum {
    nodes: usize,
}

impl Quorum {
    /// The maximum number of nodes, which fits into a [`NodeSet`]. The practical limit is seven.
    pub(crate) const MAX_NODES: usize = 31;

    /// Creates the quorum of 1 to [`Quorum::MAX_NODES`] nodes. The configuration checks that range.
    pub fn of(nodes: usize) -> Self {
        debug_assert!((1..=Self::MAX_NODES).contains(&nodes));
        Self { nodes }
    }

    pub fn nodes(self) -> usize {
        self.nodes
    }

    /// Returns the size of a majority. Any two majorities share a node.
    pub fn required(self) -> usize {
        self.nodes / 2 + 1
    }

    /// Returns the smallest number of missing votes that makes a majority impossible.
    pub(crate) fn blocking(self) -> usize {
        self.nodes - self.required() + 1
    }
}

/// The time during which no lock can be granted, because too many nodes are in quarantine. Without
/// a voting majority, none of them can rejoin early.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "no lock for {}: too many nodes may have lost locks, and wait until every lease has expired",
    crate::util::duration::rounded(*.0)
)]
pub(crate) struct Pause(pub Duration);

impl Pause {
    /// Returns the pause that results from quarantines with the remaining times `lefts`, or `None`
    /// if a majority can still vote.
    pub(crate) fn of(quorum: Quorum, lefts: impl IntoIterator<Item = Duration>) -> Option<Self> {
        let mut lefts: Vec<_> = lefts.into_iter().collect();
        lefts.sort_unstable();
        let last_needed = lefts.len().checked_sub(quorum.blocking())?;
        Some(Self(lefts[last_needed]))
    }
}

/// A set of nodes, by their index in the configuration.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct NodeSet(u32);

impl NodeSet {
    pub(crate) fn all(quorum: Quorum) -> Self {
        (0..quorum.nodes()).collect()
    }

    pub(crate) fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// Returns the set as a bit mask, with one bit per node.
    pub(crate) fn bits(self) -> u32 {
        self.0
    }

    pub(crate) fn of(node: usize) -> Self {
        Self(1 << node)
    }

    pub(crate) fn contains(self, node: usize) -> bool {
        self.0 & 1 << node != 0
    }

    pub(crate) fn insert(&mut self, node: usize) {
        self.0 |= 1 << node;
    }

    pub(crate) fn remove(&mut self, node: usize) {
        self.0 &= !(1 << node);
    }

    pub(crate) fn union(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub(crate) fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    pub(crate) fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Iterates in the order of the configuration.
    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..Quorum::MAX_NODES).filter(move |node| self.contains(*node))
    }
}

impl FromIterator<usize> for NodeSet {
    fn from_iter<I: IntoIterator<Item = usize>>(nodes: I) -> Self {
        let mut set = Self::default();
        nodes.into_iter().for_each(|node| set.insert(node));
        set
    }
}

/// A node's response to one command: its vote, or the reason why it did not vote.
pub type Answer<V> = Result<V, Abstention>;

/// Why a node did not vote.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Abstention {
    /// The node may have lost data. It waits until every lease that it may have granted has ended.
    Quarantined { left: Duration },
    /// The node has restarted or its settings have changed since this gateway's handshake.
    Epoch,
    /// The node's clock stepped back below its high-water mark.
    ClockBack,
    /// Nothing was sent: the node is down, or cannot be connected to.
    Unreachable,
    /// Nothing was sent: the node must not be used in its current state.
    Refused,
    /// Nothing was sent: the queue for the node is full.
    Overloaded,
    /// No response arrived. The node may have executed the command.
    Silent,
    /// The node could not execute the command, for example because it is out of memory. Contains
    /// the node's error message.
    Failed(String),
}

/// A vote or an abstention, which has a label for metrics and error bodies.
pub trait Vote {
    fn label(&self) -> VoteLabel;
}

impl Abstention {
    /// Returns whether the node may have executed the command even though it did not vote.
    pub(crate) fn may_have_written(&self) -> bool {
        matches!(self, Self::Silent | Self::Failed(_))
    }
}

impl Vote for Abstention {
    fn label(&self) -> VoteLabel {
        match self {
            Self::Quarantined { .. } => VoteLabel::Quarantined,
            Self::Epoch => VoteLabel::Epoch,
            Self::ClockBack => VoteLabel::ClockBack,
            Self::Unreachable => VoteLabel::Unreachable,
            Self::Refused => VoteLabel::Refused,
            Self::Overloaded => VoteLabel::Overloaded,
            Self::Silent => VoteLabel::Silent,
            Self::Failed(_) => VoteLabel::Failed,
        }
    }
}

impl<V: Vote> Vote for Answer<V> {
    fn label(&self) -> VoteLabel {
        match self {
            Ok(vote) => vote.label(),
            Err(abstention) => abstention.label(),
        }
    }
}

/// Too few nodes voted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{shortage}")]
pub struct QuorumError {
    pub(crate) shortage: Shortage,
    /// The response of each node.
    pub votes: Vec<NodeVote>,
    pub required: usize,
    /// How long quarantines prevent a majority, as far as the responses show.
    pub(crate) pause: Option<Pause>,
}

/// Whether an operation may have taken effect even though too few nodes voted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Shortage {
    /// No majority can have agreed.
    #[error("too few nodes could vote")]
    NoQuorum,
    /// The missing responses could complete a majority.
    #[error("responses from the nodes were lost or late")]
    Indeterminate,
}

/// A node, and the label of its response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeVote {
    pub(crate) node: NodeName,
    pub vote: VoteLabel,
    /// The node's error message, if it could not execute the command.
    pub(crate) reason: Option<String>,
}

impl QuorumError {
    /// Returns the machine-readable code, which is also the label in metrics.
    pub(crate) fn code(&self) -> ErrorCode {
        match self.shortage {
            Shortage::NoQuorum => ErrorCode::NoQuorum,
            Shortage::Indeterminate => ErrorCode::Indeterminate,
        }
    }
}

/// The responses of one round, at most one per node.
#[derive(Debug)]
pub(crate) struct Votes<V> {
    nodes: Arc<[NodeName]>,
    answers: Vec<Option<Answer<V>>>,
}

impl<V> Votes<V> {
    pub(crate) fn new(nodes: &Arc<[NodeName]>) -> Self {
        Self {
            nodes: Arc::clone(nodes),
            answers: nodes.iter().map(|_| None).collect(),
        }
    }

    pub(crate) fn quorum(&self) -> Quorum {
        Quorum::of(self.nodes.len())
    }

    /// Discards the responses, to start a new round.
    pub(crate) fn clear(&mut self) {
        self.answers.fill_with(|| None);
    }

    /// Records a node's response. Only its first response in a round counts.
    pub(crate) fn record(&mut self, node: usize, answer: Answer<V>) {
        if let Some(slot @ None) = self.answers.get_mut(node) {
            *slot = Some(answer);
        }
    }

    /// Iterates over the votes, without the abstentions.
    pub(crate) fn cast(&self) -> impl Iterator<Item = &V> {
        self.answers.iter().flatten().flatten()
    }

    pub(crate) fn count(&self, holds: impl Fn(&V) -> bool) -> usize {
        self.cast().filter(|vote| holds(vote)).count()
    }

    /// Returns the nodes whose vote `holds`.
    pub(crate) fn voters(&self, holds: impl Fn(&V) -> bool) -> NodeSet {
        (0..self.answers.len())
            .filter(|node| matches!(&self.answers[*node], Some(Ok(vote)) if holds(vote)))
            .collect()
    }

    /// Returns the number of nodes that have not responded yet.
    pub(crate) fn pending(&self) -> usize {
        self.answers
            .iter()
            .filter(|answer| answer.is_none())
            .count()
    }

    /// Returns the number of nodes that responded without a vote, or timed out.
    pub(crate) fn abstained(&self) -> usize {
        self.answers.iter().flatten().filter(|a| a.is_err()).count()
    }
}

impl<V: Vote> Votes<V> {
    /// Returns the error for a round in which `agreed` nodes agreed and no majority can be
    /// confirmed. It is `Indeterminate` if the silent nodes could have completed a majority.
    pub(crate) fn shortage(&self, agreed: usize) -> QuorumError {
        let is_silent = |answer: &&Answer<V>| matches!(answer, Err(Abstention::Silent));
        let silent = self.answers.iter().flatten().filter(is_silent).count();
        let required = self.quorum().required();
        let shortage = if silent > 0 && agreed + silent >= required {
            Shortage::Indeterminate
        } else {
            Shortage::NoQuorum
        };
        self.error(shortage)
    }

    pub(crate) fn error(&self, shortage: Shortage) -> QuorumError {
        let vote = |(node, answer): (&NodeName, &Option<Answer<V>>)| NodeVote {
            node: node.clone(),
            vote: answer.as_ref().map_or(VoteLabel::Pending, Vote::label),
            reason: match answer {
                Some(Err(Abstention::Failed(reason))) => Some(reason.clone()),
                _ => None,
            },
        };
        let lefts = self.answers.iter().filter_map(|answer| match answer {
            Some(Err(Abstention::Quarantined { left })) => Some(*left),
            _ => None,
        });
        QuorumError {
            shortage,
            pause: Pause::of(self.quorum(), lefts),
            votes: self.nodes.iter().zip(&self.answers).map(vote).collect(),
            required: self.quorum().required(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    #[test]
    fn a_pause_lasts_until_a_majority_is_out_of_quarantine() {
        let pause = |lefts: &[u64]| {
            let lefts = lefts.iter().copied().map(Duration::from_secs);
            Pause::of(Quorum::of(3), lefts).map(|pause| pause.0.as_secs())
        };
        let pauses = [&[9][..], &[9, 5], &[9, 2, 5]].map(pause);
        assert_eq!(pauses, [None, Some(5), Some(5)]);
    }

    /// Returns `count` nodes with the names n1, n2 and so on.
    pub(crate) fn nodes(count: usize) -> Arc<[NodeName]> {
        let name = |number| NodeName::new(&format!("n{number}")).unwrap();
        (1..=count).map(name).collect()
    }

    /// Returns the labels of the votes in an error, in the order of the nodes.
    pub(crate) fn labels(error: &QuorumError) -> Vec<&'static str> {
        error.votes.iter().map(|vote| vote.vote.as_str()).collect()
    }

    #[test]
    fn two_majorities_always_share_a_node() {
        for (nodes, required, blocking) in [
            (1, 1, 1),
            (2, 2, 1),
            (3, 2, 2),
            (4, 3, 2),
            (5, 3, 3),
            (7, 4, 4),
        ] {
            let quorum = Quorum::of(nodes);
            assert_eq!(quorum.required(), required, "{nodes} nodes");
            assert_eq!(quorum.blocking(), blocking, "{nodes} nodes");
            assert!(nodes < 2 * quorum.required());
        }
    }

    #[test]
    fn a_node_set_contains_what_was_inserted_and_not_removed() {
        let all = NodeSet::all(Quorum::of(5));
        let mut some: NodeSet = [4, 1, 4].into_iter().collect();
        assert_eq!((all.len(), some.len()), (5, 2));
        assert_eq!(all.without(some).iter().collect::<Vec<_>>(), [0, 2, 3]);
        assert_eq!(all.without(some).union(some), all);
        assert_eq!(all.intersection(some), some);
        some.remove(4);
        assert!(some.contains(1) && !some.contains(4) && !some.is_empty());
        assert!(all.without(all).is_empty());
        let largest = NodeSet::all(Quorum::of(Quorum::MAX_NODES));
        assert_eq!(largest.len(), Quorum::MAX_NODES);
    }
}
