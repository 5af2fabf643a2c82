//! Releases a lease on a majority of the nodes, and retries in the background on nodes that do not
//! reply.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::finish::Finish;
use super::operation::{self, Question, vote};
use super::{Engine, LeaseKey};
use crate::nodes::Notice;
use crate::protocol::node::{Command, Reply};
use crate::protocol::{
    Answer, Ballot, ErrorCode, FencingToken, Holder, InspectVote, LeaseHash, LeaseId, LockKey,
    LockStatus, Locks, NodeSet, QuorumError, ReleaseDecision, ReleaseError, ReleaseRound,
    ReleaseTally,
};

/// The error of a forced release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForceError {
    #[error("no majority of the nodes agrees on the holder")]
    Contended,
    /// Another program holds the lock. It would not notice the loss.
    #[error("a program other than redlockd holds the lock")]
    Foreign,
    /// The holder is unknown, and nothing was released.
    #[error(transparent)]
    Inspect(#[from] QuorumError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
}

impl ForceError {
    /// Returns the machine-readable error code, which is also the outcome in metrics and in the
    /// audit log.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Contended => ErrorCode::Contended,
            Self::Foreign => ErrorCode::NotHolder,
            Self::Inspect(error) => error.code(),
            Self::Release(error) => error.code(),
        }
    }
}

/// A decision, and whether a majority had the lease until now.
type Decision = (ReleaseDecision, bool);

/// The time allowed for a peer to handle a notification, in addition to its delivery through a
/// node.
const PEER_HANDLING_TIME: Duration = Duration::from_millis(10);

impl Engine {
    /// Releases the locks of a lease. If `token` is given, releases only grants up to that fencing
    /// token. Returns whether the lease held the locks until now.
    ///
    /// `ballot` is the only ballot under which the lease was granted, if that is known. A release
    /// that is limited to that ballot is cheaper for the nodes.
    ///
    /// Safe to retry. Once started, the release completes even if the future is dropped, because
    /// other callers may be waiting for the locks.
    pub async fn release(
        self: &Arc<Self>,
        locks: Locks,
        lease: LeaseId,
        token: Option<FencingToken>,
        ballot: Option<Ballot>,
    ) -> Result<bool, ReleaseError> {
        let engine = Arc::clone(self);
        let lease = lease.hash();
        Finish::new(async move {
            let key = locks.record_key(lease);
            // If `ballot` is known, this gateway generated the lease id, so no request can be
            // waiting with it.
            if token.is_none() && ballot.is_none() {
                return engine.give_up(&locks, (key, lease)).await;
            }
            let reach = token.map_or(Ballot::from_micros(Ballot::MAX), FencingToken::ballot);
            let releasing = engine.release_up_to(&locks, &key, Some(lease), reach, ballot);
            releasing.await.0
        })
        .await
    }

    /// Cancels the requests that still wait with this lease id, and releases any locks it holds.
    async fn give_up(
        self: &Arc<Self>,
        locks: &Locks,
        record: LeaseKey,
    ) -> Result<bool, ReleaseError> {
        let arrived_us = self.nodes.clock.estimate_us();
        let has_ended = self.requests.end(&record, arrived_us).await;
        let (key, lease) = &record;
        let reach = Ballot::from_micros(Ballot::MAX);
        let release = || self.release_up_to(locks, key, Some(*lease), reach, None);
        match release().await {
            // The cancelled request had not been granted the lock yet.
            (Err(ReleaseError::HeldByOther), _) if has_ended => Ok(false),
            (result, was_granted) if has_ended || was_granted => result,
            (Err(error @ (ReleaseError::Quorum(_) | ReleaseError::NotStarted(_))), _) => Err(error),
            (result, _) => {
                // A request may be waiting in another gateway, and be granted the lock right now.
                self.peers.notify_given_up(record.clone(), arrived_us);
                sleep(PEER_HANDLING_TIME + 2 * self.nodes.latency.get()).await;
                let (again, _) = release().await;
                if result == Ok(true) { result } else { again }
            }
        }
    }

    /// Takes the lock from its current holders, but not from a later one, and sends them a notice.
    /// Returns those holders, or an empty list if the lock was free. If no majority agrees on a
    /// holder, every older lease that any node has counts as one.
    ///
    /// If `asks_first` is set, the holders are first asked to release the lock themselves, and have
    /// until their leases would expire to do so.
    ///
    /// The next grant has a greater fencing token, so a resource that checks tokens refuses late
    /// writes of the old holder.
    pub async fn force_release(
        self: &Arc<Self>,
        key: &LockKey,
        by: &str,
        reason: &str,
        asks_first: bool,
    ) -> Result<Vec<Holder>, ForceError> {
        self.force_release_up_to(key, None, by, reason, asks_first)
            .await
    }

    /// Works like [`Self::force_release`], but spares holders with a greater fencing token than
    /// `token`. It is then safe to retry.
    pub(crate) async fn force_release_up_to(
        self: &Arc<Self>,
        key: &LockKey,
        token: Option<FencingToken>,
        by: &str,
        reason: &str,
        asks_first: bool,
    ) -> Result<Vec<Holder>, ForceError> {
        let status = self.inspect(key).await?;
        let is_contended = status == LockStatus::Contended;
        let mut holders = status.into_holders();
        let is_agreed = !holders.is_empty();
        if !is_agreed {
            holders = self.disputed_holders(key).await;
        }
        if is_contended && holders.is_empty() {
            return Err(ForceError::Contended);
        }
        if let Some(token) = token {
            holders.retain(|holder| holder.ballot <= Some(token.ballot()));
            if is_agreed && holders.is_empty() {
                return Err(ReleaseError::HeldByOther.into());
            }
        }
        let Some(left) = holders.iter().map(|holder| holder.left).max() else {
            return Ok(holders);
        };
        let newest = holders.iter().filter_map(|holder| holder.ballot).max();
        let newest = newest.ok_or(ForceError::Foreign)?;
        let notice = |is_forced| Notice {
            is_forced,
            up_to: newest,
            by: by.to_owned(),
            reason: reason.to_owned(),
        };
        let _request = asks_first.then(|| self.ask_holders(key, notice(false)));
        if asks_first {
            let released = self.until_released(key, newest);
            let is_released = timeout(left.unwrap_or_default(), released).await.is_ok();
            // Stale copies have no holder that would release them.
            if is_released && is_agreed {
                return Ok(holders);
            }
        }
        let locks = Locks::One(key.clone());
        let releasing = self.release_up_to(&locks, key, None, newest, None);
        releasing.await.0?;
        self.nodes
            .metrics
            .leases_forced
            .inc_by(holders.len() as u64);
        self.notify_holders(key, notice(true));
        Ok(holders)
    }

    /// Returns the leases that any node has, except those whose acquire may still be in flight.
    async fn disputed_holders(&self, key: &LockKey) -> Vec<Holder> {
        let age_us = self.nodes.settings.agreement.vote_lifetime().as_micros() as u64;
        let newest = Ballot::from_micros(self.nodes.clock.estimate_us().saturating_sub(age_us));
        let views = self.all_views(std::slice::from_ref(key)).await.concat();
        let mut leases: Vec<_> = views.iter().flat_map(InspectVote::leases).collect();
        leases.retain(|(.., holder)| holder.ballot <= Some(newest));
        leases.sort_by_key(|(lease, _, holder)| (*lease, Reverse((holder.ballot, holder.left))));
        leases.dedup_by_key(|(lease, ..)| *lease);
        leases
            .into_iter()
            .map(|(.., holder)| holder.clone())
            .collect()
    }

    /// Waits until no lease up to this ballot holds the lock.
    async fn until_released(self: &Arc<Self>, key: &LockKey, newest: Ballot) {
        let mut watch = self.watch(key);
        loop {
            if let Ok(status) = watch.next().await
                && status != LockStatus::Contended
                && status
                    .into_holders()
                    .iter()
                    .all(|holder| Some(newest) < holder.ballot)
            {
                return;
            }
        }
    }

    /// Releases the records of `lease`, or of any lease, up to the ballot `reach`. The first round
    /// is limited to `ballot`, if given. Also returns whether a majority had the lease until now.
    async fn release_up_to(
        self: &Arc<Self>,
        locks: &Locks,
        key: &LockKey,
        lease: Option<LeaseHash>,
        reach: Ballot,
        ballot: Option<Ballot>,
    ) -> (Result<bool, ReleaseError>, bool) {
        if !self.nodes.clock.is_settled() {
            let error = ReleaseError::NotStarted(self.nodes.unavailable());
            return (Err(error), false);
        }
        // A node that has not received the lease has nothing to release. Cancelling the replication
        // ensures that it never will.
        let asked = lease.and_then(|lease| self.replication.cancel(locks, lease, reach));
        if asked.is_some() {
            self.nodes.metrics.replications_skipped.inc();
        }
        let first = asked.unwrap_or_else(|| NodeSet::all(self.nodes.quorum()));
        // This gateway's next ballot is greater than `up_to`, and therefore above the fence that
        // this release raises.
        let up_to = ballot.unwrap_or_else(|| self.nodes.ballots.draw());
        let up_to = up_to.min(reach);
        let question = self.release_question(locks, key, lease, reach, ReleaseRound::first(up_to));
        let mut pending = operation::start(&self.nodes, question.first(first));
        // The release is already queued for the nodes, so the next attempt can follow right behind.
        let handover = self.begin_handover(locks);
        let (result, was_granted) = loop {
            match pending.result().await {
                (ReleaseDecision::Done(result), was_granted) => break (result, was_granted),
                (ReleaseDecision::NextRound(round), _) => {
                    self.wait_for_clock(round.up_to).await;
                    let question = self.release_question(locks, key, lease, reach, round);
                    pending = operation::start(&self.nodes, question);
                }
            }
        };
        if result.is_ok() {
            self.complete_handover(locks, handover);
        }
        (result, was_granted)
    }

    fn release_question(
        &self,
        locks: &Locks,
        key: &LockKey,
        lease: Option<LeaseHash>,
        reach: Ballot,
        round: ReleaseRound,
    ) -> Question<impl FnMut(usize, Answer<Reply>, Duration) -> Option<Decision> + Send + use<>>
    {
        // Limit the release to the current cluster time, up to which every node can raise its
        // fence. A delayed release can therefore never free a newer grant.
        let now = Ballot::from_micros(self.nodes.clock.estimate_us());
        let command = Command::Release {
            key: key.clone(),
            lease,
            members: locks.members().into(),
            up_to: round.up_to.min(now),
        };
        let mut tally = ReleaseTally::new(&self.nodes.names, reach, round);
        let count = move |node, answer: Answer<Reply>, _| {
            let vote = vote!(answer, Release);
            let decision = tally.vote(node, vote)?;
            Some((decision, tally.was_granted()))
        };
        let settings = &self.nodes.settings;
        Question::new(&self.nodes, command, self.nodes.longest_call(), count)
            .retry_until(settings.agreement.max_ttl)
    }

    /// Waits until the cluster clock reaches a ballot, for at most two windows: no record is more
    /// than one window ahead of its node, and no node more than one window ahead of the median.
    async fn wait_for_clock(&self, ballot: Ballot) {
        let now_us = self.nodes.clock.estimate_us();
        let ahead = Duration::from_micros(ballot.micros().saturating_sub(now_us));
        sleep(ahead.min(2 * self.nodes.settings.agreement.window)).await;
    }
}
