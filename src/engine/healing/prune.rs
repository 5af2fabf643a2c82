//! Removes the [stale copies](crate::protocol::stale_leases) of a lease.

use std::sync::Arc;

use crate::cluster::Cluster;
use crate::cluster::operation::{self, Question};
use crate::protocol::node::{Command, Reply};
use crate::protocol::{Answer, Ballot, LeaseHash, LockKey, NodeSet, ReleaseVote};

/// Removes the records of a lease up to `ballot`, if no majority has the lease or can get it back.
/// Returns whether they are gone from all nodes that vote.
///
/// Reading the nodes is not enough. While they are read one by one, a repair may move the lease from
/// a node that is read later to one that was read already.
pub(crate) async fn prune(
    cluster: &Arc<Cluster>,
    key: &LockKey,
    lease: LeaseHash,
    ballot: Ballot,
) -> bool {
    let release = |up_to| Command::Release {
        key: key.clone(),
        lease: Some(lease),
        members: [].into(),
        up_to,
    };
    let all = NodeSet::all(cluster.quorum());
    // A release below every ballot frees nothing. Its release mark refuses a repair.
    let barred = nodes_where(cluster, all, release(Ballot::default()), |reply| {
        matches!(
            reply,
            Reply::Release(ReleaseVote::NotHeld | ReleaseVote::HeldByOther)
        )
    });
    // The release does not show a placeholder or a quarantine.
    let inspect = Command::Inspect { key: key.clone() };
    let lacking = nodes_where(
        cluster,
        barred.await,
        inspect,
        move |reply| matches!(reply, Reply::Inspect(view) if view.lacks(lease)),
    )
    .await;
    if lacking.len() < cluster.quorum().blocking() {
        return false;
    }
    let freed = nodes_where(cluster, all.without(lacking), release(ballot), |_| true).await;
    freed.union(lacking).len() >= cluster.voting()
}

/// Sends a command to the `asked` nodes, and returns those whose reply `is_wanted`.
async fn nodes_where(
    cluster: &Arc<Cluster>,
    asked: NodeSet,
    command: Command,
    is_wanted: impl Fn(&Reply) -> bool + Send + 'static,
) -> NodeSet {
    if asked.is_empty() {
        return asked;
    }
    let (mut pending, mut found) = (asked, NodeSet::default());
    let count = move |node, answer: Answer<Reply>, _| {
        pending.remove(node);
        if answer.as_ref().is_ok_and(&is_wanted) {
            found.insert(node);
        }
        pending.is_empty().then_some(found)
    };
    let question = Question::new(cluster, command, cluster.longest_call(), count).only(asked);
    operation::start(cluster, question).result().await
}
