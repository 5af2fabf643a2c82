//! Asks the nodes how they would vote on a request, without taking the lock.
//!
//! A forecast is an acquire whose ballot is too old for any node to accept. Nodes check the ballot
//! last, so they refuse it as they would refuse an attempt, and otherwise vote `Stale`. An
//! inspection would show no hold-back and only one lock of a set, and is slow with many holders.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use super::refusal::Refusal;
use crate::cluster::Cluster;
use crate::cluster::operation::{self, Question, vote};
use crate::protocol::node::{Acquire, Command, Reply};
use crate::protocol::{
    AcquireDecision, AcquireError, AcquireRequest, AcquireTally, Answer, AttemptId, Ballot, Holder,
    HolderLabels, LeaseId, Lifetime,
};

/// What an attempt would find.
pub(super) enum Forecast {
    /// For a semaphore, the nodes may have named the holder of another slot.
    Free {
        holder: Option<Holder>,
    },
    /// The nodes have records of the request's lease.
    Own,
    Refused(Refusal),
}

/// Returns what an attempt with this `lease` id, or with a new one, would find now.
pub(super) async fn forecast(
    cluster: &Arc<Cluster>,
    request: &AcquireRequest,
    lease: Option<&LeaseId>,
) -> Forecast {
    let command = stale_acquire(request, lease, Duration::ZERO);
    let now = Ballot::from_micros(cluster.clock.estimate_us());
    let mut tally = AcquireTally::new(
        &cluster.names,
        request,
        cluster.settings.clock_jump_margin,
        now,
    );
    let count = move |node, answer: Answer<Reply>, elapsed| {
        let decision = tally.vote(node, tally.round(), vote!(answer, Acquire), elapsed);
        Forecast::from_decision(decision, &tally)
    };
    let question = Question::new(
        cluster,
        command,
        cluster.call_timeout(request.ttl.get()),
        count,
    );
    operation::start(cluster, question.first(cluster.first_majority()))
        .result()
        .await
}

/// Returns an acquire that no node accepts, with this `lease` id or a new one. Where readers have
/// the lock, it `holds_back` new ones as an attempt does.
pub(super) fn stale_acquire(
    request: &AcquireRequest,
    lease: Option<&LeaseId>,
    holds_back: Duration,
) -> Command {
    let new_lease = || LeaseId::from_random(rand::rng().random()).hash();
    let lease = lease.map_or_else(new_lease, LeaseId::hash);
    let stale = Ballot::from_micros(1);
    Command::Acquire(Acquire {
        key: request.locks.record_key(lease),
        lease,
        attempt: AttemptId(rand::rng().random()),
        ballot: stale,
        // This replaces no record, but avoids the fast path, which writes before it checks.
        over: Some(stale),
        ttl: request.ttl.get(),
        labels: HolderLabels::default(),
        lifetime: Lifetime::default(),
        mode: request.mode.at(1),
        holds_back,
        members: request.locks.members().into(),
    })
}

impl Forecast {
    /// Returns whether the nodes refuse new readers in favor of a writer.
    pub(super) fn is_held_back(&self) -> bool {
        matches!(
            self,
            Self::Refused(Refusal { error: AcquireError::Held(holder), .. }) if holder.is_hold_back()
        )
    }

    fn from_decision(decision: AcquireDecision, tally: &AcquireTally) -> Option<Self> {
        let has_other_slot = |error: &AcquireError| match error {
            AcquireError::SlotHeld { taken, .. } => {
                taken.others(tally.mode().limit()).next().is_some()
            }
            _ => false,
        };
        Some(match decision {
            AcquireDecision::Pending => return None,
            _ if tally.has_own_record() => Self::Own,
            AcquireDecision::Done(Err(error)) if !has_other_slot(&error) => {
                Self::Refused(Refusal::new(error, tally))
            }
            AcquireDecision::Done(Err(AcquireError::SlotHeld { holder, .. })) => {
                Self::Free { holder }
            }
            AcquireDecision::Done(_) | AcquireDecision::NextRound { .. } => {
                Self::Free { holder: None }
            }
        })
    }
}
