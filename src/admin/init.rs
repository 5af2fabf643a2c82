//! Initializes a new cluster, so that its nodes vote without waiting out a quarantine.

use futures_util::future::join_all;

use crate::nodes::{ClusterClock, Fault, NamedNodes, Survey};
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
    /// Returns the error of the first node that has failed.
    pub(crate) fn first(nodes: &NamedNodes, results: &[Result<(), Fault>]) -> Option<Self> {
        nodes.iter().zip(results).find_map(|((node, _), result)| {
            let (node, fault) = (node.clone(), result.clone().err()?);
            Some(Self { node, fault })
        })
    }

    /// Returns whether waiting for the node can help.
    pub(crate) fn is_temporary(&self) -> bool {
        !matches!(self.fault, Fault::Unauthenticated(_))
    }
}

/// What the surveys before an initialization have shown.
pub enum Found {
    /// No node has voted. Contains the survey of each.
    New(Vec<Survey>),
    /// This node may have voted.
    Used(NodeName),
}

/// Ends the first quarantine of the nodes, without the operator's word that they are new. Changes
/// nothing if any node has a marker: a gateway may have quarantined it after it lost its leases.
pub(crate) async fn init_if_empty(nodes: &NamedNodes) -> Result<Option<NodeName>, NotReady> {
    match survey(nodes, |_marker| true).await? {
        Found::Used(node) => Ok(Some(node)),
        Found::New(surveys) => {
            let results = let_vote(nodes, &surveys).await;
            NotReady::first(nodes, &results).map_or(Ok(None), Err)
        }
    }
}

/// Finds out whether all nodes are new, without changing them. Only the operator can know that they
/// have never granted a lock: nodes that have all lost their data look the same.
pub async fn survey_new(nodes: &NamedNodes, clock: &ClusterClock) -> Result<Found, NotReady> {
    survey(nodes, |marker| {
        let now_ms = clock.estimate_us() / 1000;
        !marker
            .parse::<Marker>()
            .is_ok_and(|marker| marker.is_unused(now_ms))
    })
    .await
}

async fn survey(
    nodes: &NamedNodes,
    may_have_voted: impl Fn(&str) -> bool,
) -> Result<Found, NotReady> {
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
    let mut new = Vec::new();
    for (name, survey) in surveys {
        let survey = survey?;
        if survey.marker.as_deref().is_some_and(&may_have_voted) {
            return Ok(Found::Used(name.clone()));
        }
        new.push(survey);
    }
    Ok(Found::New(new))
}

/// Ends the quarantine of the nodes that `surveys` have found new. Returns the result for each.
pub async fn let_vote(nodes: &NamedNodes, surveys: &[Survey]) -> Vec<Result<(), Fault>> {
    let probes = nodes.iter().zip(surveys);
    let probes = join_all(probes.map(|((_, node), survey)| node.probe_new(survey))).await;
    // While a handshake was failing, the other nodes may have granted leases.
    let may_lack_leases = probes.iter().any(Result::is_err);
    let mut results = Vec::new();
    for ((_, node), probe) in nodes.iter().zip(probes) {
        results.push(match probe {
            Ok(probe) if !may_lack_leases => node.note_complete(Some(&probe.epoch.text)).await,
            probe => probe.map(drop),
        });
    }
    results
}
