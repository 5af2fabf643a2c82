//! Extending a lease. A majority of the nodes must still have the lease, all under the same ballot.

use std::sync::Arc;
use std::time::Duration;

use super::{
    Answer, Ballot, ErrorCode, FencingToken, NodeName, NodeSet, QuorumError, Shortage, Vote,
    VoteLabel, Votes, validity,
};

/// An extended lease. It lasts at least as long as before.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Extended {
    pub fencing_token: FencingToken,
    /// How long the holder can rely on the lease, counted from the start of the extend.
    pub valid_for: Duration,
    pub(crate) granted: usize,
    /// How long the lease lasts on a majority, without the allowance for clocks in `valid_for`.
    pub(crate) left: Duration,
}

/// Why a lease was not extended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExtendError {
    #[error("the lease has ended")]
    Expired,
    #[error("another lease holds the lock")]
    HeldByOther,
    /// The TTL is too short for the latency of the nodes. Contains the shortest TTL that works.
    #[error("the ttl is too short for the latency to the nodes")]
    TtlTooShort(Duration),
    /// Too few nodes voted. The lease lasts at least until its previous deadline.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

impl ExtendError {
    /// Returns the machine-readable code, which is also the outcome in metrics and in the audit
    /// log.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Expired => ErrorCode::LeaseExpired,
            Self::HeldByOther => ErrorCode::NotHolder,
            Self::TtlTooShort(_) => ErrorCode::InvalidRequest,
            Self::Quorum(error) => error.code(),
        }
    }
}

impl QuorumError {
    /// Returns whether a majority voted on an extend, which failed because some of these nodes lack
    /// the lease.
    pub(crate) fn is_lease_missing(&self) -> bool {
        let count = |label| self.votes.iter().filter(|node| node.vote == label).count();
        let extended = count(VoteLabel::Extended);
        let lacking = count(VoteLabel::Gone) + count(VoteLabel::HeldByOther);
        extended < self.required && extended + lacking >= self.required
    }
}

/// A node's vote on an extend.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ExtendVote {
    /// The lease holds the lock under `ballot`, and now ends after `left`. It never ends earlier
    /// than before.
    Extended {
        ballot: Ballot,
        left: Duration,
    },
    /// The lease does not hold the lock, and the node reports no other exclusive holder.
    Gone,
    HeldByOther,
}

impl Vote for ExtendVote {
    fn label(&self) -> VoteLabel {
        match self {
            Self::Extended { .. } => VoteLabel::Extended,
            Self::Gone => VoteLabel::Gone,
            Self::HeldByOther => VoteLabel::HeldByOther,
        }
    }
}

/// Counts the votes on one extend.
///
/// If the lease turns out to be lost, the records that a minority extended are left to expire.
/// Releasing them is unsafe: the release could arrive after the lock was granted again to the same
/// lease id, and would end the new lease.
#[derive(Debug)]
pub(crate) struct ExtendTally {
    /// The setting `clock_jump_margin`.
    margin: Duration,
    votes: Votes<ExtendVote>,
}

impl ExtendTally {
    pub(crate) fn new(nodes: &Arc<[NodeName]>, margin: Duration) -> Self {
        Self {
            margin,
            votes: Votes::new(nodes),
        }
    }

    /// Counts a node's response, and returns the result once the votes decide. `elapsed` is
    /// measured from before the first command was sent.
    pub(crate) fn vote(
        &mut self,
        node: usize,
        answer: Answer<ExtendVote>,
        elapsed: Duration,
    ) -> Option<Result<Extended, ExtendError>> {
        self.votes.record(node, answer);
        let required = self.votes.quorum().required();
        let blocking = self.votes.quorum().blocking();
        let pending = self.votes.pending();
        let (ballot, extended) = self.most_of_one_ballot();
        let other = self.votes.count(|vote| *vote == ExtendVote::HeldByOther);
        let refused = other + self.votes.count(|vote| *vote == ExtendVote::Gone);

        if extended >= required {
            return Some(self.extended(ballot, extended, elapsed));
        }
        if other >= required {
            return Some(Err(ExtendError::HeldByOther));
        }
        if extended.max(other) + pending >= required {
            return None;
        }
        if blocking <= refused {
            return Some(Err(ExtendError::Expired));
        }
        if blocking <= refused + pending {
            return None;
        }
        Some(Err(self.votes.shortage(extended).into()))
    }

    /// Returns whether a node that has voted lacks the lease, or has it under another ballot than the
    /// most nodes. Such a record is left from an earlier round of the acquire, and does not count.
    pub(crate) fn has_gap(&self) -> bool {
        let (_, extended) = self.most_of_one_ballot();
        extended < self.votes.cast().count()
    }

    /// Returns the nodes that have extended the lease under `granted`.
    pub(crate) fn extended_on(&self, granted: Ballot) -> NodeSet {
        self.votes.voters(
            |vote| matches!(vote, ExtendVote::Extended { ballot, .. } if *ballot == granted),
        )
    }

    fn extended(
        &self,
        ballot: Ballot,
        granted: usize,
        elapsed: Duration,
    ) -> Result<Extended, ExtendError> {
        let mut left: Vec<_> = self
            .live()
            .filter(|(other, _)| *other == ballot)
            .map(|(_, left)| left)
            .collect();
        left.sort_unstable_by(|a, b| b.cmp(a));
        let left = left[self.votes.quorum().required() - 1];
        let valid_for = validity(left, self.margin);
        // No validity remains, but the records may outlive it by the allowance for clock
        // differences.
        if valid_for <= elapsed {
            return Err(self.votes.error(Shortage::Indeterminate).into());
        }
        Ok(Extended {
            fencing_token: FencingToken::of(ballot),
            valid_for,
            granted,
            left,
        })
    }

    fn live(&self) -> impl Iterator<Item = (Ballot, Duration)> {
        self.votes.cast().filter_map(|vote| match vote {
            ExtendVote::Extended { ballot, left } => Some((*ballot, *left)),
            _ => None,
        })
    }

    /// Returns the ballot under which the most nodes have the lease, and the number of those nodes.
    fn most_of_one_ballot(&self) -> (Ballot, usize) {
        let count = |ballot| self.live().filter(|(other, _)| *other == ballot).count();
        self.live()
            .map(|(ballot, _)| (ballot, count(ballot)))
            .max_by_key(|(_, count)| *count)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::ExtendVote::{Gone, HeldByOther};
    use super::*;
    use crate::protocol::Abstention;
    use crate::protocol::quorum::tests::{labels, nodes};

    fn extended(ballot: u64, left_s: u64) -> Answer<ExtendVote> {
        Ok(ExtendVote::Extended {
            ballot: Ballot::from_micros(ballot),
            left: Duration::from_secs(left_s),
        })
    }

    /// Returns the result after nodes 0, 1, 2 and so on have responded. Only the last response may
    /// decide.
    fn after(count: usize, answers: Vec<Answer<ExtendVote>>) -> Result<Extended, ExtendError> {
        let mut tally = ExtendTally::new(&nodes(count), Duration::ZERO);
        let mut result = None;
        for (node, answer) in answers.into_iter().enumerate() {
            assert_eq!(result, None, "before node {node}");
            result = tally.vote(node, answer, Duration::from_millis(1));
        }
        result.expect("the answers decide")
    }

    #[test]
    fn a_majority_under_one_ballot_extends_for_as_long_as_its_shortest_record() {
        let answers = [(90, 30), (80, 60), (90, 10), (90, 30)];
        let answers = answers.map(|(ballot, left_s)| extended(ballot, left_s));
        let expected = Extended {
            fencing_token: FencingToken::of(Ballot::from_micros(90)),
            valid_for: Duration::from_millis(9_898),
            granted: 3,
            left: Duration::from_secs(10),
        };
        assert_eq!(after(5, answers.to_vec()), Ok(expected));
    }

    #[test]
    fn a_lease_that_most_nodes_do_not_have_is_lost() {
        let expired = after(3, vec![Ok(Gone), extended(90, 1), Ok(Gone)]);
        assert_eq!(expired, Err(ExtendError::Expired));
        let mixed = [Gone, HeldByOther, Gone, HeldByOther, HeldByOther];
        for (count, votes) in [(3, &[HeldByOther, HeldByOther][..]), (5, &mixed)] {
            let answers = votes.iter().cloned().map(Ok).collect();
            assert_eq!(after(count, answers), Err(ExtendError::HeldByOther));
        }
    }

    #[test]
    fn too_few_responses_decide_nothing() {
        let gone = || Err(Abstention::Unreachable);
        let silent = || Err(Abstention::Silent);
        for (answers, code, votes) in [
            (
                vec![extended(90, 9), silent(), gone()],
                "indeterminate",
                ["extended", "silent", "unreachable"],
            ),
            (
                vec![gone(), extended(90, 9), gone()],
                "no_quorum",
                ["unreachable", "extended", "unreachable"],
            ),
            (
                vec![extended(90, 9), extended(80, 9), gone()],
                "no_quorum",
                ["extended", "extended", "unreachable"],
            ),
            // The lease has no validity left, but its records may still exist.
            (
                vec![extended(90, 0), extended(90, 0)],
                "indeterminate",
                ["extended", "extended", "pending"],
            ),
        ] {
            let Err(ExtendError::Quorum(error)) = after(3, answers) else {
                panic!("decided: {votes:?}")
            };
            assert_eq!(
                (error.code().as_str(), labels(&error)),
                (code, votes.to_vec())
            );
        }
    }
}
