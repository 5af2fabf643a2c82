//! Reads who holds a lock.

use std::sync::Arc;

use super::Cluster;
use super::operation::{self, Question, vote};
use crate::nodes::MAX_VIEWED;
use crate::protocol::node::{Command, Reply};
use crate::protocol::{
    AcquireRequest, Answer, InspectTally, InspectVote, LeaseHash, LockKey, LockStatus, Locks,
    NodeSet, QuorumError, Ttl, TtlBounds, Votes,
};

impl Cluster {
    /// Returns who holds the lock, according to a majority of the nodes.
    pub(crate) async fn inspect(
        self: &Arc<Self>,
        key: &LockKey,
    ) -> Result<LockStatus, QuorumError> {
        let mut tally = InspectTally::new(&self.names);
        let count = move |node, vote| tally.vote(node, vote);
        self.read_lock(key, self.first_majority(), count).await
    }

    /// Returns whether the lease may exist: either a node reports it, or fewer than a majority
    /// reply that they do not have it.
    pub(crate) async fn may_exist(self: &Arc<Self>, locks: &Locks, lease: LeaseHash) -> bool {
        let mut votes = Votes::new(&self.names);
        let count = move |node, vote: Answer<InspectVote>| {
            votes.record(node, vote);
            if votes.cast().any(|vote| vote.names(lease)) {
                Some(true)
            } else if votes.cast().count() >= votes.quorum().required() {
                Some(false)
            } else {
                (votes.pending() == 0).then_some(true)
            }
        };
        let first = self.first_majority();
        self.read_lock(&locks.record_key(lease), first, count).await
    }

    /// Returns whether a majority reports the request's lease among the holders of the lock.
    pub(crate) async fn has_own_lease(self: &Arc<Self>, request: &AcquireRequest) -> bool {
        let (Some(lease), [key]) = (&request.lease, request.locks.keys()) else {
            return false;
        };
        self.is_holder(key, lease.hash()).await
    }

    /// Returns whether a majority reports the lease among the holders of the lock.
    pub(crate) async fn is_holder(self: &Arc<Self>, key: &LockKey, lease: LeaseHash) -> bool {
        let mut votes = Votes::new(&self.names);
        let count = move |node, vote: Answer<InspectVote>| {
            votes.record(node, vote);
            let shown = votes.count(|vote| vote.names(lease));
            let required = votes.quorum().required();
            if shown >= required {
                Some(true)
            } else {
                (shown + votes.pending() < required).then_some(false)
            }
        };
        self.read_lock(key, self.first_majority(), count).await
    }

    /// Returns the TTL that the acquire of a lease has [stored](crate::protocol::Metadata::with_ttl),
    /// if any. One node that has it is enough.
    pub(crate) async fn stored_ttl(
        self: &Arc<Self>,
        locks: &Locks,
        lease: LeaseHash,
    ) -> Result<Option<Ttl>, QuorumError> {
        let mut votes = Votes::new(&self.names);
        let count = move |node, vote: Answer<InspectVote>| {
            votes.record(node, vote);
            let holders = || votes.cast().filter_map(|vote| vote.holder_of(lease));
            if let Some(ttl) = holders().find_map(|holder| holder.labels.metadata.ttl()) {
                return Some(Ok(Some(ttl)));
            }
            // A copy that a node has learned in its quarantine has no labels, and counts as over.
            let is_known = holders().any(|holder| !holder.is_over);
            let has_majority = votes.cast().count() >= votes.quorum().required();
            if is_known || has_majority && (holders().next().is_none() || votes.pending() == 0) {
                return Some(Ok(None));
            }
            (votes.pending() == 0).then(|| Err(votes.shortage(0)))
        };
        let (key, first) = (&locks.keys()[0], self.first_majority());
        let stored = self.read_lock(key, first, count).await?;
        // `max_ttl` may have been lowered since.
        let settings = &self.settings;
        let bounds = TtlBounds::new(settings.agreement.max_ttl, settings.clock_jump_margin);
        Ok(stored.map(|ttl| bounds.clamp(ttl)))
    }

    /// Reads the locks on all nodes. Returns, for each lock, the views of the nodes that replied.
    pub(crate) async fn all_views(self: &Arc<Self>, keys: &[LockKey]) -> Vec<Vec<InspectVote>> {
        let mut views = Vec::with_capacity(keys.len());
        while let Some(keys @ [_, ..]) = keys.get(views.len()..) {
            views.extend(self.first_views(keys).await);
        }
        views
    }

    /// Works like [`Self::all_views`] for as many of the locks as fit into one reply, at least one.
    pub(crate) async fn first_views(self: &Arc<Self>, keys: &[LockKey]) -> Vec<Vec<InspectVote>> {
        let all = NodeSet::all(self.quorum());
        let mut outstanding = all.len();
        let mut replies = Vec::new();
        let count = move |_, answer: Answer<Vec<InspectVote>>| {
            outstanding -= 1;
            replies.extend(answer.ok());
            (outstanding == 0).then(|| std::mem::take(&mut replies))
        };
        let replies = self.view(keys, all, count).await;
        let shown = replies.iter().map(Vec::len).min().unwrap_or(keys.len());
        let mut replies: Vec<_> = replies.into_iter().map(Vec::into_iter).collect();
        (0..shown.max(1))
            .map(|_| replies.iter_mut().flat_map(Iterator::next).collect())
            .collect()
    }

    /// Reads a lock on the `first` nodes, and on the others if those do not decide. `count` takes a
    /// node's index and its view, and returns the result once it is decided.
    pub(crate) async fn read_lock<T: Send + 'static>(
        self: &Arc<Self>,
        key: &LockKey,
        first: NodeSet,
        mut count: impl FnMut(usize, Answer<InspectVote>) -> Option<T> + Send + 'static,
    ) -> T {
        let count = move |node, answer: Answer<Reply>, _| count(node, vote!(answer, Inspect));
        let command = Command::Inspect { key: key.clone() };
        let question = Question::new(self, command, self.longest_call(), count);
        operation::start(self, question.first(first)).result().await
    }

    /// Reads up to [`MAX_VIEWED`] locks, as [`Self::read_lock`] reads one. A node's reply may cover
    /// only the first few of the keys.
    pub(crate) async fn view<T: Send + 'static>(
        self: &Arc<Self>,
        keys: &[LockKey],
        first: NodeSet,
        mut count: impl FnMut(usize, Answer<Vec<InspectVote>>) -> Option<T> + Send + 'static,
    ) -> T {
        let count = move |node, answer: Answer<Reply>, _| count(node, vote!(answer, Views));
        let keys = keys[..keys.len().min(MAX_VIEWED)].into();
        let command = Command::View { keys };
        let question = Question::new(self, command, self.longest_call(), count);
        operation::start(self, question.first(first).with_long_hedge_delay())
            .result()
            .await
    }
}
