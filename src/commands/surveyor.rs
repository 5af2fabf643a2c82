//! Tells a command what a gateway would make of each node, without changing any.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::app::{self, AppError};
use crate::config::Config;
use crate::nodes::{
    Cause, Fault, Membership, NamedNodes, NodeState, NodeStatus, PROBE_INTERVAL, Survey,
};
use crate::protocol::Quorum;
use crate::protocol::node::disk::Durability;
use crate::protocol::node::{HandshakeRefusal, HandshakeRequest, Marker, State};

/// The Redis nodes of a configuration, and what their surveys have shown about all of them.
pub(super) struct Surveyor<'a> {
    pub nodes: NamedNodes,
    pub membership: Arc<Membership>,
    config: &'a Config,
}

impl<'a> Surveyor<'a> {
    /// Creates the nodes, without connecting to them.
    pub(super) fn new(config: &'a Config, membership: Arc<Membership>) -> Result<Self, AppError> {
        Ok(Self {
            nodes: app::redis_nodes(config, &membership)?,
            membership,
            config,
        })
    }

    pub(super) fn quorum(&self) -> Quorum {
        Quorum::of(self.nodes.len())
    }

    /// Returns a survey of each node, and its [status](Self::status).
    pub(super) async fn survey(&self) -> Vec<(Result<Survey, Fault>, NodeStatus)> {
        let surveys = join_all(self.nodes.iter().map(|(_, node)| node.survey())).await;
        let with_status = |(index, survey)| {
            let status = self.status(index, &survey);
            (survey, status)
        };
        surveys.into_iter().enumerate().map(with_status).collect()
    }

    /// Returns whether a node has every lease and syncs every write, but the running gateways keep it
    /// marked as not durable. They do if they have seen an earlier run of it that was not.
    pub(super) async fn is_distrusted(&self, index: usize, survey: &Result<Survey, Fault>) -> bool {
        let lacks_flag = |survey: &Survey| {
            let (facts, is_trusted) = (&survey.facts, self.config.trust_persistence);
            let marker = survey
                .marker
                .as_ref()
                .and_then(|text| text.parse::<Marker>().ok());
            survey.is_complete
                && facts.durability(is_trusted) == Durability::Durable
                && marker.is_some_and(|marker| {
                    !marker.durable && marker.has_same_data(&facts.fingerprint())
                })
        };
        let Some(survey) = survey.as_ref().ok().filter(|survey| lacks_flag(survey)) else {
            return false;
        };
        // Each probe raises the high-water mark. That of a trusting gateway also corrects the marker.
        sleep(3 * PROBE_INTERVAL).await;
        let later = self.nodes[index].1.survey().await;
        later.is_ok_and(|later| lacks_flag(&later) && later.high_water_us > survey.high_water_us)
    }

    /// Returns the status that a node would have in a gateway. Survey all nodes first.
    pub(super) fn status(&self, index: usize, survey: &Result<Survey, Fault>) -> NodeStatus {
        let survey = match survey {
            Ok(survey) => survey,
            Err(fault) => return NodeStatus::of_fault(fault),
        };
        let (facts, is_trusted) = (&survey.facts, self.config.trust_persistence);
        let Membership {
            clock,
            names,
            generation,
            ..
        } = &*self.membership;
        let request = HandshakeRequest {
            agreement: names.agreement().unwrap_or(self.config.agreement()),
            node: self.nodes[index].0.to_string(),
            fingerprint: facts.fingerprint(),
            reference_us: clock.estimate_us(),
            durability: facts.durability(is_trusted),
            confirmed: None,
            is_init: false,
            shortest_quarantine: generation.shortest_quarantine(),
            reclaims: false,
        };
        let offset_us = clock.offset_us(index).unwrap_or_default();
        let now_us = request.reference_us.saturating_add_signed(offset_us);
        let refusal = generation.refusal_for(index);
        let predicted = predict(survey, now_us, &request)
            .and_then(|predicted| refusal.map_or(Ok(predicted), Err));
        NodeStatus {
            round_trip: Some(survey.round_trip),
            facts: Some(facts.clone()),
            ..predicted.unwrap_or_else(|fault| NodeStatus::of_fault(&fault))
        }
    }
}

/// Predicts the handshake of a gateway by running it on a copy of the node's state.
fn predict(survey: &Survey, now_us: u64, request: &HandshakeRequest) -> Result<NodeStatus, Fault> {
    survey.facts.check_fitness()?;
    let fault = |refusal| Fault::of_handshake(&refusal, &request.agreement);
    let stored = survey.marker.as_ref().map(|text| text.parse::<Marker>());
    let stored = stored
        .transpose()
        .map_err(|_| fault(HandshakeRefusal::Corrupt))?;
    let mut node = State::default();
    node.load_marker(stored.clone(), survey.high_water_us);
    let certified = node.handshake(now_us, request);
    let marker = certified.map_err(fault)?.marker;
    let takeover = node.takeover().or(survey.takeover.as_ref());
    let (state, cause) = match marker.quarantine_left(now_us) {
        Duration::ZERO => (NodeState::Up, None),
        left if marker.is_unused(now_us / 1000) => {
            (NodeState::Quarantined { left }, Some(Cause::Unused))
        }
        left => {
            let is_early = takeover.is_some_and(|takeover| takeover.is_resumable(&marker));
            (
                NodeState::Quarantined { left },
                is_early.then_some(Cause::EarlyGateway),
            )
        }
    };
    Ok(NodeStatus {
        reason: stored
            .is_none()
            .then(|| "no gateway has used it yet".to_owned()),
        cause,
        is_complete: survey.is_complete && stored == Some(marker),
        ..NodeStatus::new(state)
    })
}
