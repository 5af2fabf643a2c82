//! Releasing a lease. A release is complete when a majority confirms that the lease does not hold
//! the lock, or no longer holds it.

use std::sync::Arc;

use super::{
    Answer, Ballot, ErrorCode, FencingToken, NodeName, QuorumError, Vote, VoteLabel, Votes,
};

/// Why a release is not complete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseError {
    #[error("another lease holds the lock")]
    HeldByOther,
    /// The lease holds the lock under this newer fencing token, and keeps it.
    #[error("the lease holds the lock under a newer token")]
    HeldNewer(FencingToken),
    /// Too few nodes have responded since the gateway started, so it does not know their time.
    /// Nothing was sent.
    #[error("too few nodes have responded since the gateway started")]
    NotStarted(QuorumError),
    /// Too few nodes voted. The release continues in the background.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

impl ReleaseError {
    /// Returns the machine-readable code, which is also the outcome in metrics and in the audit
    /// log.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::HeldByOther | Self::HeldNewer(_) => ErrorCode::NotHolder,
            Self::NotStarted(error) | Self::Quorum(error) => error.code(),
        }
    }
}

/// A node's vote on a release of all records up to a ballot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReleaseVote {
    /// The lease held the lock until now.
    Freed,
    /// The lock is free.
    NotHeld,
    HeldByOther,
    /// The lease holds the lock under a ballot above the one up to which it was released.
    Newer {
        ballot: Ballot,
    },
}

impl Vote for ReleaseVote {
    fn label(&self) -> VoteLabel {
        match self {
            Self::Freed => VoteLabel::Freed,
            Self::NotHeld => VoteLabel::NotHeld,
            Self::HeldByOther => VoteLabel::HeldByOther,
            Self::Newer { .. } => VoteLabel::Newer,
        }
    }
}

/// The outcome of the votes on a release.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReleaseDecision {
    NextRound(ReleaseRound),
    /// Contains whether the lease held the lock until now.
    Done(Result<bool, ReleaseError>),
}

/// A round in which all nodes are asked to release records up to a ballot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReleaseRound {
    pub number: u8,
    pub up_to: Ballot,
    /// Whether a node freed a record in an earlier round.
    pub freed: bool,
}

impl ReleaseRound {
    /// The maximum number of rounds. A client that keeps acquiring a lease while also releasing it
    /// must resolve that race itself.
    pub(crate) const MAX: u8 = 3;

    pub(crate) fn first(up_to: Ballot) -> Self {
        Self {
            number: 1,
            up_to,
            freed: false,
        }
    }
}

/// Counts the votes of one round.
#[derive(Debug)]
pub(crate) struct ReleaseTally {
    votes: Votes<ReleaseVote>,
    /// The highest ballot that any round may release.
    reach: Ballot,
    round: ReleaseRound,
}

impl ReleaseTally {
    /// Creates a tally. `reach` is the fencing token that the caller sent, or [`Ballot::MAX`] if it
    /// sent none.
    pub(crate) fn new(nodes: &Arc<[NodeName]>, reach: Ballot, round: ReleaseRound) -> Self {
        Self {
            votes: Votes::new(nodes),
            reach,
            round,
        }
    }

    /// Counts a node's response, and returns a decision once the votes allow one.
    pub(crate) fn vote(
        &mut self,
        node: usize,
        answer: Answer<ReleaseVote>,
    ) -> Option<ReleaseDecision> {
        self.votes.record(node, answer);
        let required = self.votes.quorum().required();
        let pending = self.votes.pending();
        let other = self.votes.count(|vote| *vote == ReleaseVote::HeldByOther);
        let beyond = self.newer().filter(|ballot| self.reach < *ballot).count();
        // These records have to be released in another round.
        let within = self.newer().count() - beyond;
        let done = self.votes.cast().count() - within;

        let newest_within = self.newer().filter(|ballot| *ballot <= self.reach).max();
        if let Some(up_to) = newest_within
            && pending == 0
            && self.round.number < ReleaseRound::MAX
        {
            return Some(ReleaseDecision::NextRound(ReleaseRound {
                number: self.round.number + 1,
                up_to,
                freed: self.has_freed(),
            }));
        }
        if other >= required {
            return Some(ReleaseDecision::Done(Err(ReleaseError::HeldByOther)));
        }
        if let Some(newest) = self.newer().max()
            && beyond >= required
        {
            let error = ReleaseError::HeldNewer(FencingToken::of(newest));
            return Some(ReleaseDecision::Done(Err(error)));
        }
        let may_be_another = !self.has_freed() && other > 0 && other + pending >= required;
        let may_be_newer = within > 0 || (beyond > 0 && beyond + pending >= required);
        let is_open = pending > 0 && (may_be_another || may_be_newer);
        if done >= required && !is_open {
            return Some(ReleaseDecision::Done(Ok(self.has_freed())));
        }
        if pending > 0 && (done + pending >= required || may_be_newer) {
            return None;
        }
        Some(ReleaseDecision::Done(Err(self.votes.shortage(done).into())))
    }

    /// Returns whether a majority had the lease until this release. If not, an acquire for the
    /// lease may still be in flight.
    pub(crate) fn was_granted(&self) -> bool {
        let freed = self.votes.count(|vote| *vote == ReleaseVote::Freed);
        freed >= self.votes.quorum().required()
    }

    fn has_freed(&self) -> bool {
        self.round.freed || self.votes.count(|vote| *vote == ReleaseVote::Freed) > 0
    }

    /// Returns the ballots under which nodes still have the lease.
    fn newer(&self) -> impl Iterator<Item = Ballot> {
        self.votes.cast().filter_map(|vote| match vote {
            ReleaseVote::Newer { ballot } => Some(*ballot),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ReleaseVote::{Freed, HeldByOther, NotHeld};
    use super::*;
    use crate::protocol::Abstention;
    use crate::protocol::quorum::tests::{labels, nodes};

    type Answers = Vec<Answer<ReleaseVote>>;

    fn ballot(micros: u64) -> Ballot {
        Ballot::from_micros(micros)
    }

    fn newer(micros: u64) -> Answer<ReleaseVote> {
        let ballot = ballot(micros);
        Ok(ReleaseVote::Newer { ballot })
    }

    fn silent() -> Answer<ReleaseVote> {
        Err(Abstention::Silent)
    }

    /// Returns the decision after nodes 0, 1, 2 and so on have responded. Only the last response
    /// may decide.
    fn after(reach: Ballot, round: ReleaseRound, answers: Answers) -> ReleaseDecision {
        let count = answers.len().max(3);
        let mut tally = ReleaseTally::new(&nodes(count), reach, round);
        let mut decision = None;
        for (node, answer) in answers.into_iter().enumerate() {
            assert_eq!(decision, None, "before node {node}");
            decision = tally.vote(node, answer);
        }
        decision.expect("the answers decide")
    }

    fn with_token(answers: Answers) -> ReleaseDecision {
        after(ballot(5), ReleaseRound::first(ballot(5)), answers)
    }

    fn without_token(answers: Answers) -> ReleaseDecision {
        let newest = ballot(Ballot::MAX);
        after(newest, ReleaseRound::first(newest), answers)
    }

    fn done(released: bool) -> ReleaseDecision {
        ReleaseDecision::Done(Ok(released))
    }

    #[test]
    fn a_majority_that_does_not_hold_the_lock_completes_a_release() {
        assert_eq!(with_token(vec![Ok(Freed), Ok(Freed)]), done(true));
        assert_eq!(with_token(vec![Ok(NotHeld), Ok(Freed)]), done(true));
        assert_eq!(with_token(vec![Ok(NotHeld), Ok(NotHeld)]), done(false));
        let held = without_token(vec![Ok(HeldByOther), Ok(HeldByOther)]);
        assert_eq!(held, ReleaseDecision::Done(Err(ReleaseError::HeldByOther)));
    }

    #[test]
    fn the_tally_waits_for_all_nodes_while_a_minority_reports_another_holder() {
        let votes = [NotHeld, HeldByOther, NotHeld, HeldByOther, HeldByOther];
        let held = ReleaseDecision::Done(Err(ReleaseError::HeldByOther));
        assert_eq!(with_token(votes.map(Ok).to_vec()), held);
        assert_eq!(
            with_token(vec![Ok(NotHeld), Ok(HeldByOther), Ok(NotHeld)]),
            done(false)
        );
    }

    #[test]
    fn a_lease_that_a_majority_holds_under_a_newer_token_keeps_the_lock() {
        let token = FencingToken::of(ballot(9));
        let kept = ReleaseDecision::Done(Err(ReleaseError::HeldNewer(token)));
        assert_eq!(with_token(vec![newer(9), newer(8)]), kept);
        assert_eq!(with_token(vec![newer(9), Ok(NotHeld), newer(9)]), kept);
        assert_eq!(
            with_token(vec![newer(9), Ok(NotHeld), Ok(Freed)]),
            done(true)
        );
        assert_eq!(
            with_token(vec![newer(9), Ok(NotHeld), silent()]),
            done(false)
        );
    }

    #[test]
    fn a_newer_ballot_within_the_reach_is_released_in_another_round() {
        let round = |up_to, freed| ReleaseRound {
            number: 2,
            up_to: ballot(up_to),
            freed,
        };
        let below_token = with_token(vec![newer(4), Ok(NotHeld), newer(9)]);
        assert_eq!(below_token, ReleaseDecision::NextRound(round(4, false)));
        let newest = without_token(vec![Ok(Freed), newer(8), newer(9)]);
        assert_eq!(newest, ReleaseDecision::NextRound(round(9, true)));
        let second = after(
            ballot(Ballot::MAX),
            round(9, true),
            vec![Ok(NotHeld), Ok(NotHeld)],
        );
        assert_eq!(second, done(true));
    }

    #[test]
    fn the_third_round_is_the_last() {
        let last = ReleaseRound {
            number: ReleaseRound::MAX,
            ..ReleaseRound::first(ballot(9))
        };
        let answers = vec![newer(7), newer(7), Ok(NotHeld)];
        let decision = after(ballot(Ballot::MAX), last, answers);
        let ReleaseDecision::Done(Err(ReleaseError::Quorum(error))) = decision else {
            panic!("{decision:?}")
        };
        assert_eq!(error.code(), ErrorCode::NoQuorum);
        assert_eq!(labels(&error), ["newer", "newer", "not_held"]);
    }

    #[test]
    fn too_few_responses_do_not_complete_a_release() {
        let decision = with_token(vec![Ok(Freed), silent(), silent()]);
        let ReleaseDecision::Done(Err(error)) = decision else {
            panic!("{decision:?}")
        };
        assert_eq!(error.code(), ErrorCode::Indeterminate);
    }
}
