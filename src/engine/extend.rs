//! Extends a lease on a majority of the nodes.

use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use super::healing::repair::repair;
use super::operation::{self, Question, vote};
use crate::protocol::node::{Command, Reply};
use crate::protocol::{
    Answer, ExtendError, ExtendTally, ExtendVote, Extended, LeaseId, Locks, Metadata, Ttl,
    may_be_repaired,
};

impl Engine {
    /// Extends a live lease to at least `ttl` from now, and replaces its metadata if `metadata` is
    /// given. Never shortens a lease and never creates one. Nodes that have lost the lease are
    /// repaired in the background.
    pub async fn extend(
        self: &Arc<Self>,
        locks: &Locks,
        lease: &LeaseId,
        ttl: Ttl,
        metadata: Option<Metadata>,
    ) -> Result<Extended, ExtendError> {
        if let Some(shortest) = self.nodes.too_short(ttl.get()) {
            return Err(ExtendError::TtlTooShort(shortest));
        }
        let lease = lease.hash();
        let key = locks.record_key(lease);
        // A lease that is extended must be on all nodes, so replicate it now. The copies may arrive
        // after the extend, so they carry the new TTL and metadata themselves.
        let replication = &self.replication;
        replication.send_now(&key, lease, ttl.get(), metadata.as_ref());
        let margin = self.nodes.settings.clock_jump_margin;
        let mut tally = ExtendTally::new(&self.nodes.names, margin);
        let nodes = Arc::clone(&self.nodes);
        let record = key.clone();
        let (mut is_missing, mut may_repair) = (false, true);
        let count = move |node, answer: Answer<Reply>, elapsed| {
            let vote = vote!(answer, Extend);
            is_missing |= vote == Ok(ExtendVote::Gone);
            let result = tally.vote(node, vote, elapsed);
            if let Some(Ok(extended)) = &result
                && is_missing
                && may_repair
            {
                may_repair = false;
                let ballot = extended.fencing_token.ballot();
                let now_us = nodes.clock.estimate_us();
                if may_be_repaired(ballot, now_us, nodes.settings.agreement.window) {
                    tokio::spawn(repair(
                        Arc::clone(&nodes),
                        record.clone(),
                        lease,
                        Duration::ZERO,
                    ));
                }
            }
            result
        };
        let command = Command::Extend {
            key,
            lease,
            members: locks.members().into(),
            ttl: ttl.get(),
            metadata,
        };
        let timeout = self.nodes.call_timeout(ttl.get());
        let pending = operation::start(
            &self.nodes,
            Question::new(&self.nodes, command, timeout, count),
        );
        pending.result().await
    }
}
