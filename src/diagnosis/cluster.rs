//! The rules about the nodes as a whole, and about the settings.

use std::net::IpAddr;
use std::time::Duration;

use super::finding::{finding, warning, with_reconfigure};
use super::{Diagnosis, Finding, Severity};
use crate::cluster::NodeView;
use crate::nodes::{Cause, NodeState};
use crate::protocol::Quorum;
use crate::util::duration;

/// The `max_ttl` above which a quarantine of all nodes is too long to wait out.
const LONG_TTL: Duration = Duration::from_secs(3600);
/// How the only Redis node can vote right after a restart.
pub(crate) const ONE_NODE_ADVICE: &str = with_reconfigure!(
    "To make that about a second, run Redis with appendonly yes, appendfsync always and io-threads 1, and set trust_persistence."
);

impl Diagnosis {
    /// Finds nodes that vote for gateways which may have another list of nodes.
    pub(super) fn other_settings(&self, nodes: &[NodeView]) -> Option<Finding> {
        let mut names = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            if node.status.state == NodeState::Refused && self.names.votes_in_other_cluster(index) {
                names.push(node.name.as_str());
            }
        }
        if names.is_empty() {
            return None;
        }
        finding(
            Severity::Unsafe,
            "other_settings",
            format!(
                "generation {} has another list of nodes or other shared settings on {}",
                self.names.generation(),
                names.join(", ")
            ),
            "If gateways on both sides had a majority, a lock could be granted twice.",
            "Check the addresses. To change the nodes or their settings, raise generation, run redlockd reconfigure, and then restart the gateways. If it refuses, see \"Settings changed without a new generation\" in docs/how-to/change-nodes.md.",
        )
    }

    pub(super) fn one_node(&self, nodes: &[NodeView]) -> Option<Finding> {
        let (problem, why) = match (nodes.len(), self.hosts.is_empty()) {
            (1, true) => (
                "locks are kept on one embedded node",
                "They survive a restart, but not the loss of this machine.",
            ),
            (1, false) if !self.trusts_persistence => {
                let max_ttl = duration::format(self.max_ttl);
                let problem = format!(
                    "there is only one node, and each restart of it stops all locks for max_ttl, {max_ttl}"
                );
                let why = "It has no other node from which to learn its locks.";
                return warning("one_node", problem, why, ONE_NODE_ADVICE);
            }
            (1, false) => (
                "there is only one node",
                "While it is down, no lock can be acquired.",
            ),
            _ => return None,
        };
        let advice = with_reconfigure!("Use three or five independent Redis or Valkey servers.");
        warning("one_node", problem, why, advice)
    }

    /// Finds a host that runs a majority of the nodes.
    pub(super) fn one_host(&self) -> Option<Finding> {
        let nodes_on = |host: &str| {
            let others = self.hosts.iter();
            others.filter(|other| is_same_host(other, host)).count()
        };
        let host = self.hosts.iter().max_by_key(|host| nodes_on(host))?;
        let (nodes, together) = (self.hosts.len(), nodes_on(host));
        if together < 2 || together < Quorum::of(nodes).required() {
            return None;
        }
        warning(
            "one_host",
            format!("{together} of {nodes} nodes are on {host}"),
            "They fail together, and the majority with them.",
            "Run each node on its own machine.",
        )
    }

    pub(super) fn long_quarantine(&self) -> Option<Finding> {
        if self.max_ttl <= LONG_TTL || self.trusts_persistence || self.hosts.is_empty() {
            return None;
        }
        warning(
            "long_quarantine",
            format!(
                "max_ttl is {}, and trust_persistence is off",
                duration::format(self.max_ttl)
            ),
            "If a majority of the nodes restarts at once, no lock is granted for that long.",
            with_reconfigure!(
                "Let the nodes write every change to disk, and set trust_persistence."
            ),
        )
    }

    pub(super) fn expired_authority(&self) -> Option<Finding> {
        let verifier = self.clients.as_ref()?.borrow();
        let (name, end) = verifier.trust.expired().next()?;
        let end = humantime::format_rfc3339_seconds(end);
        warning(
            "client_ca_expired",
            format!("the CA certificate {name:?} in tls_client_ca_file expired at {end}"),
            "The gateway still accepts certificates of this CA. Other programs refuse them.",
            "Give the clients certificates of a new CA, and remove the old one from the file.",
        )
    }

    pub(super) fn names_not_folded(&self) -> Option<Finding> {
        if self.names.folds() != Some(false) {
            return None;
        }
        warning(
            "names_not_folded",
            "names that look the same can be different locks",
            "These nodes were first used without Unicode normalization. Two callers that encode é differently can both get the lock.",
            "Raise generation on all gateways. That ends every lease, and stops all locks for max_ttl.",
        )
    }
}

pub(super) fn unfinished_change(nodes: &[NodeView]) -> Option<Finding> {
    if !nodes
        .iter()
        .any(|node| node.status.cause == Some(Cause::Sealed))
    {
        return None;
    }
    finding(
        Severity::Unsafe,
        "unfinished_change",
        "redlockd reconfigure has sealed nodes, and has not finished",
        "Sealed nodes do not vote.",
        "If the command is no longer running, run it again with the same options. It finishes or undoes the change.",
    )
}

pub(super) fn clock_step(pause_left: Duration) -> Option<Finding> {
    finding(
        Severity::Unsafe,
        "clock_step",
        format!(
            "the clocks of most nodes were set forward, so this gateway grants no lock for {}",
            duration::rounded(pause_left)
        ),
        "The step has ended leases early, and their holders need time to stop.",
        "Wait. If no holder still works, as after a virtual machine was frozen, a restart of the gateway ends the pause.",
    )
}

pub(super) fn even_nodes(nodes: &[NodeView]) -> Option<Finding> {
    if nodes.is_empty() || !nodes.len().is_multiple_of(2) {
        return None;
    }
    warning(
        "even_nodes",
        format!("{} is an even number of nodes", nodes.len()),
        "It tolerates no more failures than one node fewer.",
        with_reconfigure!("Use three or five nodes."),
    )
}

fn is_same_host(one: &str, other: &str) -> bool {
    let is_loopback = |host: &str| {
        let address = host.parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    };
    one == other || is_loopback(one) && is_loopback(other)
}

/// Finds two nodes with the same run id, which means that they are the same server.
pub(super) fn same_server(nodes: &[NodeView]) -> Option<Finding> {
    let run_id = |node: &NodeView| {
        let facts = node.status.facts.as_ref()?;
        Some(facts.run_id.clone()).filter(|id| !id.is_empty())
    };
    let (first, second) = nodes.iter().enumerate().find_map(|(index, node)| {
        let id = run_id(node)?;
        let mut earlier = nodes[..index].iter();
        let twin = earlier.find(|earlier| run_id(earlier).as_ref() == Some(&id))?;
        Some((twin, node))
    })?;
    finding(
        Severity::Unsafe,
        "same_server",
        format!("{} and {} are the same server", first.name, second.name),
        "It votes twice, so two majorities may have no server in common.",
        "Configure each server once: keep generation, give one of the two names the address of an empty server, and restart the gateways.",
    )
}
