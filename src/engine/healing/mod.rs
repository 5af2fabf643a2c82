//! Background work that brings every node up to date, although operations wait only for a majority.
//!
//! After a grant, `replicate` copies the lease to the nodes that were not asked. If an extension
//! has overtaken such a copy, `metadata` brings it up to date. A release or a cancel that a node
//! has missed is [retried](crate::cluster::retry) by the cluster itself.
//!
//! A node that has lost its data learns from `rejoin` which locks are held, so that it can vote
//! again. A `sweep` then compares it with the others, as it does a node that was cut off. It calls
//! `repair` for each lease that is missing, and `prune` for each that has ended. A lease that a
//! voting node has refused gets there through a `repair_queue`.

mod lead_backoff;
mod metadata;
mod prune;
mod rejoin;
mod repair;
mod repair_queue;
mod replicate;
mod sweep;

use std::sync::Arc;

use tokio::sync::Semaphore;

use lead_backoff::LeadBackoff;
use repair::repair_extended;
use repair_queue::{RepairQueue, keep_repairing};
pub(super) use replicate::{Replica, Replication};

use crate::cluster::Cluster;
use crate::protocol::{Ballot, LeaseHash, LockKey, Locks, NodeSet, may_be_repaired};

/// Maximum number of leases that are copied concurrently. For a high-latency node they fill twelve
/// batches, which leaves room for four more in flight.
const MAX_COPIES: usize = 768;
/// Maximum number of leases that are repaired concurrently if no node has a high latency: one
/// batch. More would time out in the gateway's own queue, and if a node misses its timeout, the
/// repaired lease gets a safety margin of several seconds beyond its TTL.
const MAX_NEAR_REPAIRS: usize = 64;
/// Maximum number of groups of locks that are read and copied concurrently.
const MAX_GROUPS: usize = 16;
/// Maximum number of leases whose copies wait for new metadata. Any others keep the old metadata
/// until an extension sends it again.
const MAX_METADATA_UPDATES: usize = 4096;

/// Copies leases to the nodes that lack them. It touches only the nodes, never a request.
pub(super) struct Healer {
    cluster: Arc<Cluster>,
    pub replication: Arc<Replication>,
    /// The leases that an extension could not repair. New leases have another queue, so that neither
    /// kind crowds out the other.
    unrepaired: Arc<RepairQueue>,
    lead_backoff: LeadBackoff,
    /// Limits the leases being copied, one permit each. With more, replies would time out.
    copies: Semaphore,
    metadata_updates: Arc<Semaphore>,
}

impl Healer {
    /// Starts the background tasks.
    pub(super) fn start(cluster: &Arc<Cluster>) -> Arc<Self> {
        let healer = Arc::new(Self {
            cluster: Arc::clone(cluster),
            replication: Replication::start(Arc::clone(cluster)),
            unrepaired: Arc::default(),
            lead_backoff: LeadBackoff::default(),
            copies: Semaphore::new(MAX_COPIES),
            metadata_updates: Arc::new(Semaphore::new(MAX_METADATA_UPDATES)),
        });
        tokio::spawn(rejoin::keep_trying(Arc::downgrade(&healer)));
        for queue in [&healer.replication.refusals, &healer.unrepaired] {
            tokio::spawn(keep_repairing(Arc::downgrade(&healer), Arc::clone(queue)));
        }
        tokio::spawn(sweep::keep_sweeping(Arc::downgrade(&healer)));
        healer
    }

    /// Repairs a lease that was just extended under `ballot`, unless it is too young. If that fails,
    /// queues it for the background.
    pub(super) fn start_repair(&self, key: LockKey, lease: LeaseHash, ballot: Ballot) {
        let (cluster, unrepaired) = (Arc::clone(&self.cluster), Arc::clone(&self.unrepaired));
        let now_us = cluster.clock.estimate_us();
        if may_be_repaired(ballot, now_us, cluster.settings.agreement.window) {
            tokio::spawn(async move {
                if !repair_extended(&cluster, &key, lease).await {
                    unrepaired.add_ripe(key, lease);
                }
            });
        }
    }

    /// Passes the metadata that an extension has written on the `sources` to the other nodes, once
    /// they have the lease. An older lease gets it by its repair.
    pub(super) fn start_metadata_update(
        &self,
        locks: Locks,
        lease: LeaseHash,
        ballot: Ballot,
        sources: NodeSet,
    ) {
        let cluster = Arc::clone(&self.cluster);
        let now_us = cluster.clock.estimate_us();
        if !may_be_repaired(ballot, now_us, cluster.settings.agreement.window)
            && let Ok(permit) = Arc::clone(&self.metadata_updates).try_acquire_owned()
        {
            tokio::spawn(async move {
                metadata::update_copies(&cluster, &locks, lease, sources).await;
                drop(permit);
            });
        }
    }
}
