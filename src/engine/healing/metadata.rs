//! Updates the metadata of copies that have reached their nodes after an extension.
//!
//! The gateway that granted a lease [copies](super::replicate) it with the metadata of the acquire.
//! It does not know that an extension through another gateway has replaced that in the meantime.
//!
//! The holder may replace the metadata again at any time. So each round reads the current value,
//! and the next round checks that its write has not overtaken a newer one.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::cluster::operation::{self, Question};
use crate::protocol::node::{Command, Reply, SHOWN_METADATA};
use crate::protocol::{Answer, InspectVote, LeaseHash, LockKey, Locks, NodeSet};

/// The pause before the first round, which outlasts the delay of a copy. It doubles for each round.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of rounds. Their pauses add up to about 3 s.
const MAX_ROUNDS: u32 = 6;
/// An extension by this TTL changes only the metadata, because it never shortens a lease.
const SHORTEST_TTL: Duration = Duration::from_millis(1);

/// Waits until the other nodes have the lease, and gives them the metadata of the `sources`.
pub(super) async fn update_copies(
    cluster: &Arc<Cluster>,
    locks: &Locks,
    lease: LeaseHash,
    sources: NodeSet,
) {
    for round in 0..MAX_ROUNDS {
        sleep(FIRST_PAUSE * 2_u32.pow(round)).await;
        if try_update(cluster, locks, lease, sources).await {
            return;
        }
    }
}

/// Runs one round. Returns whether it has found nothing to write and no copy to wait for.
async fn try_update(
    cluster: &Arc<Cluster>,
    locks: &Locks,
    lease: LeaseHash,
    sources: NodeSet,
) -> bool {
    let key = locks.record_key(lease);
    let mut views = read_all(cluster, &key).await;
    // With more holders, a view leaves out their metadata.
    views.retain(|(_, view)| view.leases().len() <= SHOWN_METADATA);
    let current = views
        .iter()
        .filter(|(node, _)| sources.contains(*node))
        .find_map(|(_, view)| view.holder_of(lease));
    let Some(current) = current else {
        return true;
    };
    let (mut outdated, mut is_copy_missing) = (NodeSet::default(), false);
    for (node, view) in views.iter().filter(|(node, _)| !sources.contains(*node)) {
        let copy = view.holder_of(lease);
        match copy.filter(|copy| copy.ballot == current.ballot) {
            Some(copy) if copy.labels.metadata == current.labels.metadata => {}
            Some(_) => outdated.insert(*node),
            None => is_copy_missing = true,
        }
    }
    if outdated.is_empty() {
        return !is_copy_missing;
    }
    let extend = Command::Extend {
        key,
        lease,
        members: locks.members().into(),
        ttl: SHORTEST_TTL,
        metadata: Some(current.labels.metadata.clone()),
    };
    let mut pending = outdated;
    let count = move |node: usize, _: Answer<Reply>, _: Duration| {
        pending.remove(node);
        pending.is_empty().then_some(())
    };
    let question = Question::new(cluster, extend, cluster.longest_call(), count).only(outdated);
    operation::start(cluster, question).result().await;
    false
}

/// Returns the view of each node that responds, with its index.
async fn read_all(cluster: &Arc<Cluster>, key: &LockKey) -> Vec<(usize, InspectVote)> {
    let all = NodeSet::all(cluster.quorum());
    let (mut pending, mut views) = (all, Vec::new());
    let count = move |node: usize, answer: Answer<InspectVote>| {
        pending.remove(node);
        if let Ok(view) = answer {
            views.push((node, view));
        }
        pending.is_empty().then(|| take(&mut views))
    };
    cluster.read_lock(key, all, count).await
}
