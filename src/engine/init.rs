//! Initializes a new cluster, so that its nodes vote without waiting out a quarantine.

use futures_util::future::join_all;

use super::NamedNodes;
use crate::nodes::{ClusterClock, Fault, Probe};
use crate::protocol::NodeName;
use crate::protocol::node::Marker;

/// The error for a node that is not ready to be initialized.
#[derive(Debug, thiserror::Error)]
#[error("node {node} is not ready: {fault}")]
pub struct NotReady {
    node: NodeName,
    fault: Fault,
}

impl NotReady {
    /// Returns whether waiting for the node can help.
    pub(crate) fn is_temporary(&self) -> bool {
        !matches!(self.fault, Fault::Unauthenticated(_))
    }
}

/// Ends the initial quarantine of the nodes. If any node may have voted before, changes nothing and
/// returns that node's name.
///
/// Only the operator can know that the nodes have never granted a lock: nodes that have all lost
/// their data are indistinguishable from new ones.
pub async fn init(nodes: &NamedNodes, clock: &ClusterClock) -> Result<Option<NodeName>, NotReady> {
    init_unless(nodes, |marker| {
        let now_ms = clock.estimate_us() / 1000;
        !marker
            .parse::<Marker>()
            .is_ok_and(|marker| marker.is_unused(now_ms))
    })
    .await
}

/// Like [`init`], for callers that do not have the operator's word that the nodes are new. Changes
/// nothing if any node has a marker: a gateway may have quarantined it after it lost its leases.
pub(crate) async fn init_if_empty(nodes: &NamedNodes) -> Result<Option<NodeName>, NotReady> {
    init_unless(nodes, |_marker| true).await
}

async fn init_unless(
    nodes: &NamedNodes,
    may_have_voted: impl Fn(&str) -> bool,
) -> Result<Option<NodeName>, NotReady> {
    let not_ready = |node: &NodeName| {
        let node = node.clone();
        |fault| NotReady { node, fault }
    };
    // The surveys sample every node's clock. The first handshake needs the median.
    let surveys = join_all(nodes.iter().map(|(_, node)| node.survey())).await;
    let mut surveys: Vec<_> = nodes
        .iter()
        .zip(surveys)
        .map(|((name, _), survey)| (name, survey.map_err(not_ready(name))))
        .collect();
    // A node that is still starting must not hide the wrong password of another.
    surveys.sort_by_key(|(_, survey)| survey.as_ref().is_err_and(NotReady::is_temporary));
    for (name, survey) in surveys {
        if survey?.marker.as_deref().is_some_and(&may_have_voted) {
            return Ok(Some(name.clone()));
        }
    }
    let probes = join_all(nodes.iter().map(|(_, node)| node.probe(Probe::INIT))).await;
    for ((name, node), probe) in nodes.iter().zip(probes) {
        let marker = probe.map_err(not_ready(name))?.epoch.text;
        // No lease exists yet, so the node cannot be missing one.
        let noted = node.note_complete(Some(&marker)).await;
        noted.map_err(not_ready(name))?;
    }
    Ok(None)
}
