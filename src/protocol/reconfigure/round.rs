//! How a run goes on after something has disturbed it, and how it can end.

use std::time::Duration;

use super::{Refusal, Step, Unchanged};

/// How a run has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Nothing(Unchanged),
    Changed {
        leases: usize,
        pause: Duration,
    },
    /// The change is complete, with the help of another run or after a retry.
    Finished,
    /// The seals of a change that is not wanted have been undone.
    TakenBack,
}

/// How a run has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("nothing was changed: {0}")]
    Refused(Refusal),
    #[error("the change was undone, and the nodes are as they were: {0}")]
    Undone(Refusal),
    #[error(
        "the change is unfinished, and nodes may be sealed until you run the command again: {0}"
    )]
    Unfinished(Refusal),
}

/// Why a run assesses the nodes again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// A marker changed before the commit. The run must not seal again, or rival runs would take
    /// each other's seals for ever.
    Replaced(Refusal),
    /// The commit has begun, and must not be undone.
    Committing(Refusal),
}

/// How one round of a run has ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Round {
    Done(Outcome),
    Failed(Failure),
    Again(Retry),
}

impl Round {
    /// Returns how a round ends whose assessment has failed. `retry` ended the previous round.
    pub(crate) fn after_refusal(refusal: Refusal, retry: Option<&Retry>) -> Self {
        match (retry, refusal) {
            (None, refusal) => Self::Failed(Failure::Refused(refusal)),
            (Some(Retry::Committing(_)), refusal) => Self::Again(Retry::Committing(refusal)),
            (_, refusal @ Refusal::Unusable { .. }) => Self::Again(Retry::Replaced(refusal)),
            (_, refusal) => Self::Failed(Failure::Unfinished(refusal)),
        }
    }
}

impl Retry {
    /// Returns how the next round ends without taking `step`, or `None` if it takes the step.
    pub(crate) fn instead_of(&self, step: &Step, is_sealed: bool) -> Option<Round> {
        const VOTING: Unchanged = Unchanged::Configured {
            quarantine: Duration::ZERO,
        };
        Some(match (step, self.clone()) {
            (Step::Finish { .. }, _) => return None,
            (Step::Nothing(VOTING), _) => Round::Done(Outcome::Finished),
            (_, retry @ Self::Replaced(_)) if is_sealed => Round::Again(retry),
            (Step::Nothing(_), Self::Replaced(reason) | Self::Committing(reason)) => {
                Round::Failed(Failure::Unfinished(reason))
            }
            (_, Self::Replaced(reason)) => Round::Failed(Failure::Undone(reason)),
            // No node has the commit, so the run may start over.
            (_, Self::Committing(_)) => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REASON: Refusal = Refusal::Interrupted;

    #[test]
    fn a_run_whose_seals_were_replaced_never_writes_another_seal() {
        let (replaced, step) = (Retry::Replaced(REASON), Step::TakeBack(None));
        let waits = Round::Again(replaced.clone());
        assert_eq!(replaced.instead_of(&step, true), Some(waits));
        let undone = Round::Failed(Failure::Undone(REASON));
        assert_eq!(replaced.instead_of(&step, false), Some(undone));
        assert_eq!(Retry::Committing(REASON).instead_of(&step, true), None);
    }

    #[test]
    fn a_disturbed_run_succeeds_only_if_the_new_nodes_vote() {
        for retry in [Retry::Replaced(REASON), Retry::Committing(REASON)] {
            let after = |quarantine| {
                retry.instead_of(&Step::Nothing(Unchanged::Configured { quarantine }), false)
            };
            assert_eq!(after(Duration::ZERO), Some(Round::Done(Outcome::Finished)));
            let unfinished = Round::Failed(Failure::Unfinished(REASON));
            assert_eq!(after(Duration::from_secs(1)), Some(unfinished));
        }
    }

    #[test]
    fn a_refusal_ends_a_run_unless_its_commit_has_begun() {
        let (replaced, committing) = (Retry::Replaced(REASON), Retry::Committing(REASON));
        for (retry, round) in [
            (None, Round::Failed(Failure::Refused(REASON))),
            (Some(&replaced), Round::Failed(Failure::Unfinished(REASON))),
            (Some(&committing), Round::Again(committing.clone())),
        ] {
            assert_eq!(Round::after_refusal(REASON, retry), round);
        }
    }
}
