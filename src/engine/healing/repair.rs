//! Repair: copies a lease back to nodes that lack it because they restarted, were cut off or never
//! received it.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::nodes::Nodes;
use crate::engine::operation::{self, Question, vote};
use crate::protocol::node::{Command, Reply};
use crate::protocol::{Answer, LeaseHash, LockKey, RepairTally, RestoreVote};

/// Restores a lease on the nodes that lack it, provided that a majority reports it with at least
/// `shortest` remaining.
///
/// Returns true if nothing is left to repair: all nodes now have the lease, or it is a set that no
/// majority has in full. Otherwise the next repair finds the gap again.
pub(crate) async fn repair(
    nodes: Arc<Nodes>,
    key: LockKey,
    lease: LeaseHash,
    shortest: Duration,
) -> bool {
    let ballot = nodes.ballots.draw();
    let margin = nodes.settings.margin();
    let mut tally = RepairTally::with_margin(nodes.quorum(), shortest, margin);
    let count = move |node, answer: Answer<Reply>, _| {
        let vote = vote!(answer, Prepare);
        let repair = tally.vote(node, vote)?;
        Some((repair, tally.is_lost()))
    };
    let prepare = Command::Prepare {
        key: key.clone(),
        lease,
        ballot,
    };
    let timeout = nodes.longest_call();
    let question = Question::new(&nodes, prepare, timeout, count);
    let (repair, is_lost) = operation::start(&nodes, question).result().await;
    let Some((copy, missing)) = repair else {
        // The remaining locks of a broken set appear to need repair until they expire.
        return is_lost && key.is_set();
    };
    if missing.is_empty() {
        return true;
    }
    let restore = Command::Restore {
        key,
        lease,
        copy,
        ballot,
    };
    let metrics = Arc::clone(&nodes.metrics);
    let (mut replies, mut restored) = (0, 0);
    let count = move |_, answer, _| {
        if answer == Ok(Reply::Restore(RestoreVote::Restored)) {
            metrics.leases_restored.inc();
            restored += 1;
        }
        replies += 1;
        (missing.len() == replies).then_some(restored == replies)
    };
    let question = Question::new(&nodes, restore, timeout, count).only(missing);
    operation::start(&nodes, question).result().await
}
