//! Builds the nodes of a configuration, for the gateway and for the commands that need none.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rand::RngExt;
use tracing::{info, warn};

use super::AppError;
use crate::config::{Config, DISK_TIMEOUT};
use crate::diagnosis::{ONE_NODE_ADVICE, with_reconfigure};
use crate::nodes::redis::{NodeAddress, RedisNode, RedisSettings};
use crate::nodes::{
    ClusterClock, EmbeddedNode, LeftLocks, MAX_UNDER_WAY, Membership, NamedNodes, Node,
};
use crate::protocol::Quorum;
use crate::util::duration;

/// Returns the state in which no configured node has responded yet.
pub(crate) fn membership(config: &Config) -> Arc<Membership> {
    let names = config.nodes.iter().map(|node| node.name().clone());
    Arc::new(Membership::new(config.agreement(), names.collect()))
}

/// Returns the configured Redis nodes, without connecting to them. They report what they read to
/// the `membership`.
pub(crate) fn redis_nodes(
    config: &Config,
    membership: &Arc<Membership>,
) -> Result<NamedNodes, AppError> {
    let node = |(index, address): (usize, &NodeAddress)| {
        let name = address.name().clone();
        let settings = RedisSettings {
            index,
            address: address.clone(),
            agreement: config.agreement(),
            membership: Arc::clone(membership),
            trusts_persistence: config.trust_persistence,
            lock_prefix: config.lock_prefix.clone(),
            pool_size: config.node_concurrency.max(MAX_UNDER_WAY),
            node_timeout: config.node_timeout,
        };
        match RedisNode::new(settings) {
            Ok(node) => Ok((name, Arc::new(node) as Arc<dyn Node>)),
            Err(fault) => Err(AppError::Node { name, fault }),
        }
    };
    config.nodes.iter().enumerate().map(node).collect()
}

/// Fails if two nodes are databases of one server. A handshake refuses two names for the same
/// database.
pub(crate) async fn check_distinct(config: &Config, nodes: &NamedNodes) -> Result<(), AppError> {
    let database = |index: usize| config.nodes[index].database();
    if (1..nodes.len()).all(|index| database(index) == database(0)) {
        return Ok(());
    }
    let surveys = join_all(nodes.iter().map(|(_, node)| node.survey())).await;
    let run_id = |index: usize| {
        surveys[index]
            .as_ref()
            .ok()
            .map(|survey| &survey.facts.run_id)
    };
    let mut pairs =
        (0..nodes.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
    let twins = pairs.find(|&(first, second)| {
        run_id(first).is_some_and(|id| Some(id) == run_id(second))
            && database(first) != database(second)
    });
    match twins {
        Some((first, second)) => Err(AppError::SameServer(
            nodes[first].0.clone(),
            nodes[second].0.clone(),
        )),
        None => Ok(()),
    }
}

pub(super) fn embedded(config: &Config, clock: &Arc<ClusterClock>) -> Result<NamedNodes, AppError> {
    let run_id = format!("{:032x}", rand::rng().random::<u128>());
    let (data_dir, clock) = (&config.data_dir, Arc::clone(clock));
    let (agreement, waits) = (config.agreement(), config.wait_on_new_data);
    let node = EmbeddedNode::open(data_dir, agreement, waits, run_id, clock)?;
    Ok(vec![(EmbeddedNode::name(), Arc::new(node))])
}

/// Returns the held locks of the embedded node that a gateway on Redis replaces, and logs them.
pub(super) fn left_locks(config: &Config) -> Option<LeftLocks> {
    if config.nodes.is_empty() {
        return None;
    }
    let locks = LeftLocks::find(&config.data_dir, config.max_ttl)?;
    let wait = duration::rounded(locks.time_left()?);
    warn!(
        data_dir = %config.data_dir.display(),
        "granting no lock for {wait}, because the embedded node in data_dir has held locks, which the Redis nodes would grant again. If none of their holders is still running, remove node.redb from data_dir and restart the gateway"
    );
    Some(locks)
}

/// Returns the timeout of a call to a node. The embedded node has a minimum, because there is no
/// other node to fall back on.
pub(super) fn node_timeout(config: &Config) -> Duration {
    if config.nodes.is_empty() {
        config.node_timeout.max(DISK_TIMEOUT)
    } else {
        config.node_timeout
    }
}

/// Logs which nodes the gateway uses.
pub(super) fn announce(config: &Config) {
    let quorum = Quorum::of(config.nodes.len().max(1));
    if config.nodes.is_empty() {
        let data_dir = std::path::absolute(&config.data_dir);
        let data_dir = data_dir.as_deref().unwrap_or(&config.data_dir).display();
        info!(%data_dir, "running on one embedded node: locks survive a restart, but not the loss of this machine");
        info!(
            "for a quorum, start three or five Redis servers and name each: --node redis://HOST:PORT --node …; to take held locks along, raise generation and run redlockd reconfigure"
        );
        return;
    }
    if quorum.nodes() == 1 {
        info!("running on one Redis node: while it is down, no lock is granted");
        if !config.trust_persistence {
            let wait = duration::rounded(config.agreement().quarantine());
            warn!(
                "after every restart of the only node, no lock is granted or extended for {wait}. {ONE_NODE_ADVICE}"
            );
        }
        return;
    }
    info!(
        nodes = quorum.nodes(),
        required = quorum.required(),
        "running on a quorum of Redis nodes"
    );
    if quorum.nodes().is_multiple_of(2) {
        warn!(
            nodes = quorum.nodes(),
            "an even number of nodes tolerates no more failures than one node fewer. {}",
            with_reconfigure!("Use an odd number.")
        );
    }
}
