//! Initializes a new cluster, so that its nodes vote without waiting out a quarantine:
//! [`survey_new`] checks them, and [`let_vote`] changes them.

use futures_util::future::join_all;

use crate::nodes::{ClusterClock, Fault, NamedNodes, Purpose, Survey};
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
    /// Fails with the first node whose result is a fault.
    pub(crate) fn check(nodes: &NamedNodes, results: &[Result<(), Fault>]) -> Result<(), Self> {
        nodes
            .iter()
            .zip(results)
            .try_for_each(|((node, _), result)| {
                let node = node.clone();
                result.clone().map_err(|fault| Self { node, fault })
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

/// What a node's marker must show for the node to count as new.
#[derive(Clone, Copy)]
pub enum Newness<'a> {
    /// There must be none. A gateway may have quarantined the node after it lost its leases.
    NoMarker,
    /// It must say that the node has never voted, by this clock. That needs the operator's word as
    /// well, because nodes that have all lost their data look the same.
    NeverVoted(&'a ClusterClock),
}

impl Newness<'_> {
    fn admits(self, marker: Option<&str>) -> bool {
        match (self, marker) {
            (_, None) => true,
            (Self::NoMarker, Some(_)) => false,
            (Self::NeverVoted(clock), Some(marker)) => {
                let now_ms = clock.estimate_us() / 1000;
                marker
                    .parse::<Marker>()
                    .is_ok_and(|marker| marker.is_unused(now_ms))
            }
        }
    }
}

/// Finds out whether all nodes are new, without changing them.
pub async fn survey_new(nodes: &NamedNodes, newness: Newness<'_>) -> Result<Found, NotReady> {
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
        if !newness.admits(survey.marker.as_deref()) {
            return Ok(Found::Used(name.clone()));
        }
        new.push(survey);
    }
    Ok(Found::New(new))
}

/// Ends the quarantine of the nodes that `surveys` have found new. Returns the result for each.
pub async fn let_vote(nodes: &NamedNodes, surveys: &[Survey]) -> Vec<Result<(), Fault>> {
    let probes = nodes.iter().zip(surveys);
    let probes =
        join_all(probes.map(|((_, node), survey)| node.probe(Purpose::Init(&survey.facts)))).await;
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
