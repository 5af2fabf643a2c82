//! `redlockd reconfigure`: changes the nodes or their settings, and keeps the leases.
//!
//! [`protocol::reconfigure`](crate::protocol::reconfigure) decides what to do. This module does it,
//! over direct connections to the servers and without a gateway.

mod give_up;
mod participants;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::nodes::Maintenance;
use crate::protocol::NodeName;
use crate::protocol::reconfigure::{
    EmbeddedUse, Location, Plan, Refusal, Request, Retry, Round, Step, Unchanged,
};
pub use crate::protocol::reconfigure::{Failure, Outcome};
pub use give_up::GiveUp;
use participants::{Participants, has_leases};

/// How long a run waits for the outcome of another one, or for a node during its commit.
const MAX_WAIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The furthest that the clock of an embedded node may be ahead of the new nodes.
const MAX_AHEAD: Duration = Duration::from_secs(60);

pub type Servers = Vec<(NodeName, Arc<dyn Maintenance>)>;

/// One run of the command.
pub struct Reconfiguration {
    pub request: Request,
    pub nodes: Servers,
    pub source: Source,
    /// A random number, so that runs that start together have different stamps.
    pub nonce: u64,
}

/// Where the locks are now.
pub enum Source {
    /// On those of the new nodes that have an older marker. If none has, on this embedded node.
    Markers(Option<(Arc<dyn Maintenance>, EmbeddedUse)>),
    Nodes(Servers),
}

/// What a run would do.
#[derive(Debug)]
pub(crate) enum Preview {
    Nothing(Unchanged),
    Change(Box<Summary>),
    /// Finish the commit of an earlier run.
    Finish,
    /// Undo the seals of an earlier run, for this reason or because its change is not wanted.
    TakeBack(Option<Refusal>),
}

/// A change that has passed all checks.
#[derive(Debug)]
pub(crate) struct Summary {
    pub plan: Plan,
    /// Whether any server joins or leaves the list.
    pub changes_servers: bool,
    /// The number of valid leases.
    pub leases: usize,
    /// An estimate of the time without grants.
    pub pause: Duration,
}

/// The step that a run begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Sealing,
    /// Waiting for requests to expire that were sent before the seals.
    Waiting(Duration),
    Copying,
    Committing,
    Undoing,
    /// Waiting for another run that has replaced the seals of this one.
    Following,
}

type Observer<'a> = &'a (dyn Fn(Progress) + Sync);

impl Reconfiguration {
    /// Returns whether a run would have nothing to do, or why that is unknown. Reads no locks.
    pub(crate) async fn is_done(&self) -> Result<bool, Refusal> {
        let (_, step) = self.assess().await?;
        Ok(matches!(step, Step::Nothing(_)))
    }

    /// Runs all checks, and changes nothing.
    pub(crate) async fn preview(&self) -> Result<Preview, Refusal> {
        let (participants, step) = self.assess().await?;
        Ok(match step {
            Step::Nothing(unchanged) => Preview::Nothing(unchanged),
            Step::Finish { .. } => Preview::Finish,
            Step::TakeBack(reason) => Preview::TakeBack(reason),
            Step::Change(plan) => match self.summarize(&participants, *plan).await {
                Ok(summary) => Preview::Change(summary.into()),
                Err(refusal) if participants.is_sealed() => Preview::TakeBack(Some(refusal)),
                Err(refusal) => return Err(refusal),
            },
        })
    }

    /// Makes the change, or finishes or undoes an earlier one. `stop` undoes a change whose commit
    /// has not begun. Dropping the future is safe, but may leave nodes sealed.
    pub async fn run(
        &self,
        stop: &CancellationToken,
        report: Observer<'_>,
    ) -> Result<Outcome, Failure> {
        let mut retry = None;
        let mut deadline = None;
        loop {
            let next = match self.round(retry, stop, report).await {
                Round::Done(outcome) => return Ok(outcome),
                Round::Failed(failure) => return Err(failure),
                Round::Again(next) => next,
            };
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + MAX_WAIT);
            let pause = stop.run_until_cancelled(sleep(POLL_INTERVAL));
            if pause.await.is_none() || deadline < Instant::now() {
                let (Retry::Replaced(reason) | Retry::Committing(reason)) = next;
                return Err(Failure::Unfinished(reason));
            }
            retry = Some(next);
        }
    }

    /// Assesses the nodes once, and acts on the result. `retry` ended the previous round.
    async fn round(
        &self,
        retry: Option<Retry>,
        stop: &CancellationToken,
        report: Observer<'_>,
    ) -> Round {
        let (mut participants, step) = match self.assess().await {
            Ok(assessed) => assessed,
            Err(refusal) => return Round::after_refusal(refusal, retry.as_ref()),
        };
        let is_sealed = participants.is_sealed();
        if let Some(round) = retry
            .as_ref()
            .and_then(|retry| retry.instead_of(&step, is_sealed))
        {
            return round;
        }
        let interrupted = || {
            if is_sealed {
                Round::Failed(Failure::Unfinished(Refusal::Interrupted))
            } else {
                Round::Failed(Failure::Refused(Refusal::Interrupted))
            }
        };
        match step {
            Step::Finish {
                agreement,
                stamp_ms,
            } => {
                report(Progress::Committing);
                match (participants.commit(agreement, stamp_ms).await, retry) {
                    (Ok(()), _) => Round::Done(Outcome::Finished),
                    (Err(reason), Some(Retry::Replaced(_))) => {
                        Round::Again(Retry::Replaced(reason))
                    }
                    (Err(reason), _) => Round::Again(Retry::Committing(reason)),
                }
            }
            _ if stop.is_cancelled() => interrupted(),
            Step::Nothing(unchanged) => Round::Done(Outcome::Nothing(unchanged)),
            Step::TakeBack(reason) => self.take_back(&mut participants, reason, report).await,
            Step::Change(plan) => {
                match stop
                    .run_until_cancelled(self.summarize(&participants, *plan))
                    .await
                {
                    None => interrupted(),
                    Some(Ok(summary)) => {
                        self.change(&mut participants, &summary.plan, stop, report)
                            .await
                    }
                    Some(Err(refusal)) if is_sealed => {
                        self.take_back(&mut participants, Some(refusal), report)
                            .await
                    }
                    Some(Err(refusal)) => Round::Failed(Failure::Refused(refusal)),
                }
            }
        }
    }

    /// Undoes the seals of an earlier run. Without a `reason`, that is what the operator asked for.
    async fn take_back(
        &self,
        participants: &mut Participants,
        reason: Option<Refusal>,
        report: Observer<'_>,
    ) -> Round {
        report(Progress::Undoing);
        match (participants.take_back(self.nonce).await, reason) {
            (Err(refusal), _) => Round::Failed(Failure::Unfinished(refusal)),
            (Ok(()), Some(reason)) => Round::Failed(Failure::Undone(reason)),
            (Ok(()), None) => Round::Done(Outcome::TakenBack),
        }
    }

    async fn assess(&self) -> Result<(Participants, Step), Refusal> {
        let (old_nodes, embedded): (&[_], _) = match &self.source {
            Source::Nodes(nodes) => (nodes, None),
            Source::Markers(embedded) => (&[], embedded.as_ref()),
        };
        let (mut participants, silent) = Participants::survey(&self.nodes, old_nodes).await?;
        if let Some((server, used)) = embedded {
            match self.request.locate(*used, &participants.members) {
                Location::Embedded => participants.add_embedded(Arc::clone(server)).await?,
                Location::RedisUnlessLeases if has_leases(server.as_ref()).await? => {
                    return Err(Refusal::TwoSources);
                }
                Location::Redis | Location::RedisUnlessLeases => {}
            }
        }
        let step = self.request.assess(&participants.members, silent)?;
        if matches!(step, Step::Nothing(Unchanged::Configured { .. }))
            && participants.has_embedded_leases().await?
        {
            return Err(Refusal::BothInUse);
        }
        Ok((participants, step))
    }

    /// Checks the servers and their locks for a change, as far as the markers cannot tell.
    async fn summarize(&self, participants: &Participants, plan: Plan) -> Result<Summary, Refusal> {
        let lock_prefix = &self.request.layout.lock_prefix;
        participants.rehearse(lock_prefix).await?;
        participants.verify(&plan).await?;
        let wait = wait_after_seals(participants, &plan)?;
        let began = Instant::now();
        let locks = transfer::collect(participants, &plan, lock_prefix).await?;
        let mut lists = participants.members.iter().zip(&plan.is_old);
        Ok(Summary {
            changes_servers: lists.any(|(member, is_old)| !is_old || member.new_name.is_none()),
            leases: transfer::count_leases(&locks),
            // Writing the locks takes about three times as long as reading them.
            pause: wait + 4 * began.elapsed(),
            plan,
        })
    }

    async fn change(
        &self,
        participants: &mut Participants,
        plan: &Plan,
        stop: &CancellationToken,
        report: Observer<'_>,
    ) -> Round {
        let began = Instant::now();
        let stamp_ms = participants.stamp(plan.sealed(), self.nonce);
        let prepared = stop
            .run_until_cancelled(self.prepare(participants, plan, stamp_ms, report))
            .await;
        let reason = match prepared.unwrap_or(Err(Refusal::Interrupted)) {
            Ok(leases) => {
                report(Progress::Committing);
                if let Err(reason) = participants.commit(plan.new, stamp_ms).await {
                    return Round::Again(Retry::Committing(reason));
                }
                let pause = began.elapsed();
                return Round::Done(Outcome::Changed { leases, pause });
            }
            Err(reason) => reason,
        };
        report(Progress::Undoing);
        let undone = participants.undo(stamp_ms).await;
        match (reason, undone) {
            (reason @ Refusal::MarkerChanged { .. }, _) => {
                report(Progress::Following);
                Round::Again(Retry::Replaced(reason))
            }
            (_, Err(refusal)) => Round::Failed(Failure::Unfinished(refusal)),
            (reason, Ok(())) if participants.is_sealed() => {
                Round::Failed(Failure::Unfinished(reason))
            }
            (reason, Ok(())) => Round::Failed(Failure::Undone(reason)),
        }
    }

    /// Seals all nodes, and copies the locks. Returns the number of valid leases.
    async fn prepare(
        &self,
        participants: &mut Participants,
        plan: &Plan,
        stamp_ms: u64,
        report: Observer<'_>,
    ) -> Result<usize, Refusal> {
        report(Progress::Sealing);
        participants.seal(plan.sealed(), stamp_ms).await?;
        let wait = wait_after_seals(participants, plan)?;
        report(Progress::Waiting(wait));
        sleep(wait).await;
        report(Progress::Copying);
        let lock_prefix = &self.request.layout.lock_prefix;
        let locks = transfer::collect(participants, plan, lock_prefix).await?;
        // A node that lost its data during the read would make the others lose theirs.
        participants.verify(plan).await?;
        transfer::distribute(participants, plan, lock_prefix, &locks).await?;
        participants.verify(plan).await?;
        Ok(transfer::count_leases(&locks))
    }
}

/// Returns the time after which the window of every new node refuses all ballots that an old node
/// has accepted. Fences then need not be copied.
fn wait_after_seals(participants: &Participants, plan: &Plan) -> Result<Duration, Refusal> {
    let ahead = participants.embedded_ahead();
    if ahead > MAX_AHEAD {
        return Err(Refusal::EmbeddedAhead { ahead });
    }
    Ok(ahead + plan.sealed().vote_lifetime())
}
