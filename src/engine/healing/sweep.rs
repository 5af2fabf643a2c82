//! Background repair: copies leases to the nodes that lack them, without waiting for an extend.
//!
//! A node that votes again has missed leases and extensions, and a node that competing callers asked
//! may have refused a lease. Until a lease is on all nodes for its whole time, the failure of another
//! node could end it. A node may also have missed releases, so a sweep removes the copies of leases
//! that have ended.
//!
//! Stale copies are removed first, because they can block a repair. The leases of one lock are then
//! repaired in groups of up to 64, or more if a node has a high latency.
//!
//! When a node lacks no lease and has no stale copy, the sweep writes the node's marker to the key
//! `redlockd:complete`. So does a commit of `redlockd reconfigure`. A gateway that has seen an
//! outage of the node runs its own sweep, whatever the key says.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::prune::prune;
use super::repair::repair;
use super::{Healer, MAX_COPIES, MAX_GROUPS, MAX_NEAR_REPAIRS};
use crate::engine::pauses::retry_delay;
use crate::nodes::{Batcher, MAX_VIEWED, PROBE_INTERVAL};
use crate::protocol::node::Agreement;
use crate::protocol::{
    Abstention, Answer, Gap, InspectVote, LeaseKey, LockKey, NodeSet, incomplete, is_blocked,
    stale_leases,
};

/// Maximum number of keys that the log names when a sweep cannot repair them.
const MAX_LOGGED_KEYS: usize = 20;
/// The pause between passes that fail on the same lock. Each pass reads all locks.
const STUCK_PAUSE: Duration = Duration::from_secs(2);

/// Returns the age at which any lease can be repaired, including a margin for clock differences.
pub(super) fn ripe_after(agreement: &Agreement) -> Duration {
    agreement.vote_lifetime()
}

/// A scheduled scan that repairs the leases that nodes missed while they did not vote.
struct Sweep {
    /// The index and marker of each node that may lack leases.
    nodes: Vec<(usize, Arc<str>)>,
    /// For each node of the cluster, how often it had recovered when the sweep was scheduled.
    recoveries: Vec<u32>,
    /// When the sweep may start, because every lease that the nodes missed is old enough to repair.
    begins: Instant,
    /// Node time at which the missed leases are old enough to repair. Later leases reach all nodes
    /// without a sweep.
    ripe_us: u64,
    /// The first locks that the last pass could not repair.
    unrepaired: BTreeSet<LockKey>,
    /// The locks that the log has last named.
    logged: BTreeSet<LockKey>,
}

impl Sweep {
    /// Records the locks that a pass could not repair. Those that two passes in a row have failed
    /// on are logged, and the next pass is delayed.
    fn record(&mut self, unrepaired: BTreeSet<LockKey>) {
        let stuck = &unrepaired & &self.unrepaired;
        self.unrepaired = unrepaired;
        if stuck.is_empty() {
            return;
        }
        self.begins = Instant::now() + STUCK_PAUSE;
        if !stuck.is_subset(&self.logged) {
            let keys: Vec<_> = stuck.iter().map(LockKey::name).collect();
            warn!(
                ?keys,
                "these locks differ between the nodes and cannot be repaired yet; the nodes are not settled until they are repaired, released or have expired"
            );
            self.logged = stuck;
        }
    }
}

/// Runs a sweep whenever a node may lack leases, until the healer is dropped.
pub(crate) async fn keep_sweeping(healer: Weak<Healer>) {
    let mut sweep: Option<Sweep> = None;
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(healer) = healer.upgrade() else {
            return;
        };
        let batchers = healer.cluster.batchers.iter();
        let incomplete = |batcher: &Arc<Batcher>| batcher.health.incomplete();
        let markers = batchers.map(|batcher| Some((batcher.index, incomplete(batcher)?)));
        let nodes: Vec<_> = markers.flatten().collect();
        sweep = match sweep {
            _ if nodes.is_empty() => None,
            Some(mut sweep) if sweep.nodes == nodes => {
                if sweep.begins <= Instant::now() && healer.complete(&mut sweep).await {
                    None
                } else {
                    Some(sweep)
                }
            }
            _ => {
                let ripe_after = ripe_after(&healer.cluster.settings.agreement);
                let batchers = healer.cluster.batchers.iter();
                Some(Sweep {
                    nodes,
                    recoveries: batchers.map(|node| node.health.recoveries()).collect(),
                    // Every gateway sweeps. The jitter is far too short to let one of them finish first.
                    begins: Instant::now() + ripe_after + retry_delay(&healer.cluster, None),
                    ripe_us: healer.cluster.clock.estimate_us() + ripe_after.as_micros() as u64,
                    unrepaired: BTreeSet::new(),
                    logged: BTreeSet::new(),
                })
            }
        };
    }
}

impl Healer {
    /// Runs a sweep, which gives all nodes the same leases. Returns whether every lease is repaired.
    /// If so, also tries to mark the swept nodes as complete.
    async fn complete(&self, sweep: &mut Sweep) -> bool {
        let quorum = self.cluster.quorum();
        // A lease that is on a majority is on at least one of this many nodes.
        let mut unscanned = quorum.blocking();
        // A stale copy may be on a swept node only.
        let swept: NodeSet = sweep.nodes.iter().map(|(node, _)| *node).collect();
        let others = NodeSet::all(quorum).without(swept);
        let (mut is_complete, unrepaired) = (true, Mutex::default());
        for node in swept.iter().chain(others.iter()) {
            if unscanned == 0 && !swept.contains(node) {
                break;
            }
            match self
                .repair_leases_on(node, sweep.ripe_us, &unrepaired)
                .await
            {
                Ok(is_repaired) => {
                    is_complete &= is_repaired;
                    unscanned = unscanned.saturating_sub(1);
                }
                Err(_) => is_complete &= !swept.contains(node),
            }
        }
        sweep.record(unrepaired.into_inner());
        if !is_complete || unscanned > 0 {
            return false;
        }
        for (node, marker) in &sweep.nodes {
            let batcher = &self.cluster.batchers[*node];
            // After another outage, it may lack leases that were too young for this sweep.
            if batcher.health.recoveries() != sweep.recoveries[*node] {
                continue;
            }
            batcher.health.record_sweep();
            if batcher.node().note_complete(Some(marker)).await.is_ok() {
                info!(node = %batcher.name, "every lease is on the node again");
                batcher.refresh().await;
            }
        }
        true
    }

    /// Scans a node and repairs those of its leases that other nodes lack. Returns whether all were
    /// repaired, and adds the keys of the others to `unrepaired`.
    async fn repair_leases_on(
        &self,
        node: usize,
        ripe_us: u64,
        unrepaired: &Mutex<BTreeSet<LockKey>>,
    ) -> Answer<bool> {
        let is_complete = &AtomicBool::new(true);
        let in_quarantine = false;
        let parts = self.cluster.pages(node, in_quarantine).map_ok(|page| {
            let parts: Vec<_> = page
                .chunks(MAX_VIEWED)
                .map(|part| Ok(part.to_vec()))
                .collect();
            stream::iter(parts)
        });
        let repair = |keys: Vec<LockKey>| async move {
            let left = self.repair_locks(&keys, ripe_us, |_| true).await;
            if !left.as_ref().is_ok_and(Vec::is_empty) {
                is_complete.store(false, Ordering::Relaxed);
            }
            let mut unrepaired = unrepaired.lock();
            unrepaired.extend(left.into_iter().flatten().map(|(key, _)| key));
            while unrepaired.len() > MAX_LOGGED_KEYS {
                unrepaired.pop_last();
            }
            Ok(())
        };
        parts
            .try_flatten()
            .try_for_each_concurrent(MAX_GROUPS, repair)
            .await?;
        Ok(is_complete.load(Ordering::Relaxed))
    }

    /// Repairs or removes the leases of `keys` that are old enough at `ripe_us` and that `is_wanted`
    /// selects. Returns those that a node may still lack, or have in vain.
    pub(super) async fn repair_locks(
        &self,
        keys: &[LockKey],
        ripe_us: u64,
        is_wanted: impl Fn(&LeaseKey) -> bool,
    ) -> Answer<Vec<LeaseKey>> {
        let quorum = self.cluster.quorum();
        let window = self.cluster.settings.agreement.window;
        let now_us = self.cluster.clock.estimate_us();
        // Every voting node must reply, because a silent one may be the one that lacks the lease.
        let needed = quorum.required().max(self.cluster.voting());
        let (mut leases, mut blocked, mut stale) = (Vec::new(), BTreeSet::new(), Vec::new());
        let mut has_short_copy = false;
        for (key, views) in keys.iter().zip(self.cluster.all_views(keys).await) {
            if views.len() < needed {
                return Err(Abstention::Silent);
            }
            let mut has_blocked = false;
            let incomplete = incomplete(&views, quorum, ripe_us, window).into_iter();
            for (lease, gap) in incomplete
                .map(|(lease, gap)| ((key.clone(), lease), gap))
                .filter(|(lease, _)| is_wanted(lease))
            {
                has_short_copy |= gap == Gap::Short;
                if is_blocked(&views, lease.1, quorum, now_us, window) {
                    has_blocked = true;
                    blocked.insert(lease.clone());
                    // If the lock belongs to a set, the repair names the record of the set.
                    blocked.insert((LockKey::of_set(lease.1), lease.1));
                }
                leases.push(lease);
            }
            // The record of a set blocks no lock.
            if !key.is_set() {
                // Any stale copy may be the record that blocks a lease.
                let ripe_us = if has_blocked { now_us } else { ripe_us };
                let ended = stale_leases(&views, quorum, ripe_us, window).into_iter();
                let ended = ended.map(|(lease, ballot)| ((key.clone(), lease), ballot));
                stale.extend(ended.filter(|(lease, _)| has_blocked || is_wanted(lease)));
            }
        }
        if has_short_copy {
            // A distant gateway's extension may be on its way. The repair then finds nothing to do.
            sleep(window).await;
        }
        let leases = self.with_whole_sets(leases).await?;
        let permits = self.permits_per_repair();
        let prunes = stale.into_iter().map(async |((key, lease), ballot)| {
            let _permit = self.copies.acquire_many(permits).await;
            let is_gone = prune(&self.cluster, &key, lease, ballot).await;
            (!is_gone).then_some((key, lease))
        });
        let mut left: Vec<_> = join_all(prunes).await.into_iter().flatten().collect();
        left.extend(self.repair_by_lock(leases, &blocked).await);
        Ok(left)
    }

    /// Repairs the leases of each lock together, as far as the permits allow. Returns those that a
    /// node may still lack.
    async fn repair_by_lock(
        &self,
        leases: BTreeSet<LeaseKey>,
        blocked: &BTreeSet<LeaseKey>,
    ) -> Vec<LeaseKey> {
        let permits = self.permits_per_repair();
        let leases = Vec::from_iter(leases);
        let mut repairs = Vec::new();
        for of_lock in leases.chunk_by(|(one, _), (other, _)| one == other) {
            for group in of_lock.chunks(MAX_COPIES / permits as usize) {
                repairs.push(async move {
                    let _permit = self.copies.acquire_many(permits * group.len() as u32).await;
                    let (key, _) = &group[0];
                    let leases = group.iter().map(|(_, lease)| *lease).collect();
                    // For a blocked lease, a lead would only slow other callers down.
                    let may_retry = |lease| !blocked.contains(&(key.clone(), lease));
                    let left =
                        repair(&self.cluster, &self.lead_backoff, key, leases, may_retry).await;
                    Vec::from_iter(left.into_iter().map(|lease| (key.clone(), lease)))
                });
            }
        }
        join_all(repairs).await.concat()
    }

    /// Returns how many of the permits for concurrent copies one repair takes.
    fn permits_per_repair(&self) -> u32 {
        let mut batchers = self.cluster.batchers.iter();
        if batchers.any(|batcher| batcher.health.distance.is_far()) {
            1
        } else {
            (MAX_COPIES / MAX_NEAR_REPAIRS) as u32
        }
    }

    /// Replaces the member locks of a set with the set's record, so that the set is repaired as a
    /// whole. Every node that has the set also has its record, so if a majority lacks the record,
    /// no majority has the set.
    async fn with_whole_sets(&self, leases: Vec<LeaseKey>) -> Answer<BTreeSet<LeaseKey>> {
        let records = leases.iter().map(|(_, lease)| LockKey::of_set(*lease));
        let views = self.cluster.all_views(&records.collect::<Vec<_>>()).await;
        let whole = |((key, lease), views): (LeaseKey, Vec<InspectVote>)| {
            if views.len() < self.cluster.quorum().required() {
                return Err(Abstention::Silent);
            }
            let is_member = views.iter().any(|view| match view {
                InspectVote::Held { members, .. } => members.contains(&key),
                _ => false,
            });
            Ok((
                if is_member {
                    LockKey::of_set(lease)
                } else {
                    key
                },
                lease,
            ))
        };
        leases.into_iter().zip(views).map(whole).collect()
    }
}
