//! Health checks, metrics and the state of the nodes, for operators.

use std::time::Duration;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use nix::unistd::gethostname;
use serde::Serialize;
use utoipa::ToSchema;

use super::AppState;
use super::accept::JsonOnly;
use super::auth::Admin;
use super::extract::Params;
use super::json::Json;
use super::params::NoParams;
use super::problem::{AnyProblem, Problem, ProblemBody};
use crate::cluster::NodeView;
use crate::diagnosis::Finding;
use crate::nodes::{EmbeddedNode, LeftLocks, NodeFacts, NodeState};
use crate::protocol::ErrorCode;
use crate::util::duration;
use crate::util::warning::Warning;

#[derive(Serialize, ToSchema)]
#[schema(as = Alive)]
pub(crate) struct AliveBody {
    /// Always true.
    alive: bool,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Ready)]
pub(crate) struct ReadyBody {
    /// Always true. A gateway that is not ready responds with status 503.
    ready: bool,
    /// The number of nodes that vote now.
    #[schema(example = 5)]
    voting: usize,
    /// The number of nodes that have to agree.
    #[schema(example = 3)]
    required: usize,
    /// The number of configured nodes.
    #[schema(example = 5)]
    nodes: usize,
}

#[derive(Serialize, ToSchema)]
#[schema(as = NodeOverview)]
pub(crate) struct NodesBody {
    /// The name of the machine or pod that served this request.
    #[schema(example = "redlockd-7c9f5d6b8-x2x4q")]
    gateway: Option<String>,
    /// The gateway's version of redlockd.
    #[schema(example = "0.13.0")]
    version: &'static str,
    /// How callers are authenticated: `off`, `certificates` or `tokens`.
    #[schema(example = "tokens")]
    authentication: &'static str,
    /// The number of nodes that vote now.
    #[schema(example = 5)]
    voting: usize,
    /// The number of nodes that have to agree.
    #[schema(example = 3)]
    required: usize,
    /// Whether every node votes and has a copy of every lease, apart from pending repairs. Restart the next node when this is true on every gateway.
    settled: bool,
    /// The state of each node.
    nodes: Vec<NodeBody>,
    /// Weak or unsafe settings and states, the worst first, as `redlockd doctor` reports them.
    findings: Vec<Finding>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Node)]
pub(crate) struct NodeBody {
    /// The name of the node.
    #[schema(example = "n1")]
    name: String,
    /// `up`, `quarantined`, `refused` or `down`.
    #[schema(example = "up")]
    state: &'static str,
    /// Present and true while the node votes, but may still lack copies of some leases.
    // Not named `settled`, because scripts search the response for that field of the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    copying: bool,
    /// The maximum time until a quarantined node votes again.
    #[serde(skip_serializing_if = "Option::is_none")]
    ready_in_ms: Option<u64>,
    /// Why the node is down or refused and what to do, or what a quarantined node waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The round-trip time of the last probe.
    #[schema(example = 120)]
    latency_us: Option<u64>,
    /// How far the clock of the node is ahead of the median of all nodes.
    #[schema(example = 0.3)]
    clock_offset_ms: Option<f64>,
    /// The server's product and version.
    #[schema(example = "Redis 7.0.15")]
    version: Option<String>,
    /// `master` or `slave`.
    #[schema(example = "master")]
    role: Option<String>,
    /// What the node writes to disk before it responds: `every_change`, `not_every_change` or `unknown`.
    #[schema(example = "every_change")]
    persistence: Option<&'static str>,
    /// The `maxmemory-policy` of the node.
    #[schema(example = "noeviction")]
    eviction: Option<String>,
    /// The server's `run_id`, which changes when it restarts.
    run_id: Option<String>,
}

impl From<&NodeView> for NodeBody {
    fn from(node: &NodeView) -> Self {
        let ready_in_ms = match node.status.state {
            NodeState::Quarantined { left } => Some(left.as_millis() as u64),
            _ => None,
        };
        let facts = node.status.facts.as_ref();
        let text = |field: fn(&NodeFacts) -> &String| {
            facts.map(field).filter(|text| !text.is_empty()).cloned()
        };
        Self {
            name: node.name.to_string(),
            state: node.status.state.as_str(),
            copying: node.status.state == NodeState::Up && !node.status.is_settled(),
            ready_in_ms,
            reason: node.status.reason.clone(),
            latency_us: node.status.round_trip.map(|time| time.as_micros() as u64),
            clock_offset_ms: node.clock_offset_us.map(|us| us as f64 / 1000.0),
            version: text(|facts| &facts.version),
            role: facts.and_then(|facts| Some(facts.role.as_ref()?.as_str().to_owned())),
            persistence: facts.map(|facts| facts.persistence.as_str()),
            eviction: text(|facts| &facts.eviction),
            run_id: text(|facts| &facts.run_id),
        }
    }
}

/// Check liveness
///
/// Does not contact the nodes, because restarting a gateway cannot restore a quorum.
#[utoipa::path(get, path = "/livez", tag = "operations", responses((status = 200, description = "The process is alive.", body = AliveBody)))]
pub(crate) async fn livez() -> Json<AliveBody> {
    Json(AliveBody { alive: true })
}

/// Check readiness
///
/// Ready means that a majority of the nodes votes, callers can be authenticated, and the gateway is not shutting down.
#[utoipa::path(
    get, path = "/readyz", tag = "operations",
    responses(
        (status = 200, description = "The gateway is ready.", body = ReadyBody),
        (status = 503, description = "`no_quorum`, `draining` or `no_keys`.", body = ProblemBody, content_type = "application/problem+json"),
    )
)]
pub(crate) async fn readyz(State(state): State<AppState>) -> Result<Json<ReadyBody>, Problem> {
    if state.service.leaving.is_cancelled() {
        return Err(Problem::draining());
    }
    if !state.authenticator.is_ready() {
        return Err(Problem::no_keys());
    }
    state.check_left_locks()?;
    let (voting, quorum) = (state.service.voting(), state.service.quorum());
    let (required, nodes) = (quorum.required(), quorum.nodes());
    if voting < required {
        let mut detail = format!(
            "{voting} of {nodes} nodes vote, and {required} are required. GET /nodes shows what is wrong with the others."
        );
        // This endpoint needs no authentication, so it reveals only public details.
        let views = state.service.nodes();
        if let Some(pause) = NodeView::pause(&views) {
            detail += &format!(" Expect {pause}. {}", state.diagnosis.public_advice(&views));
        }
        let embedded = views.iter().find(|view| view.name == EmbeddedNode::name());
        if let Some(reason) = embedded.and_then(|view| view.status.reason.as_ref()) {
            detail = format!("The embedded node does not vote: {reason}.");
        }
        return Err(Problem::new(ErrorCode::NoQuorum, detail));
    }
    Ok(Json(ReadyBody {
        ready: true,
        voting,
        required,
        nodes,
    }))
}

/// Read metrics
///
/// Metrics in the Prometheus text format. No label contains a lock, an owner or a lease.
#[utoipa::path(get, path = "/metrics", tag = "operations", responses((status = 200, description = "All series.", body = String, content_type = "text/plain"), AnyProblem))]
pub(crate) async fn metrics(_: Admin, state: State<AppState>) -> Result<Response, Problem> {
    open_metrics(state).await
}

/// Serves the metrics without authentication, for the separate metrics address.
pub(crate) async fn open_metrics(State(state): State<AppState>) -> Result<Response, Problem> {
    state.service.count_locks().await;
    state.service.update_metrics();
    let has_stale_keys = state.authenticator.has_stale_keys();
    state.metrics.jwks_stale.set(has_stale_keys.into());
    let findings = findings(&state, &state.service.nodes());
    let labels = findings
        .iter()
        .map(|finding| (finding.severity.as_str(), finding.code));
    state.metrics.set_findings(labels);
    let text = state.metrics.render();
    let text = text.map_err(|_| Problem::internal("The metrics could not be written."))?;
    let content_type = (CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
    Ok(([content_type], text).into_response())
}

/// Inspect the nodes
///
/// Shows for each node whether it votes, and if not, why and for how long.
#[utoipa::path(get, path = "/nodes", tag = "operations", responses((status = 200, description = "All nodes.", body = NodesBody), AnyProblem))]
pub(crate) async fn nodes(
    _: Admin,
    State(state): State<AppState>,
    _: JsonOnly,
    _: Params<NoParams>,
) -> Json<NodesBody> {
    state.service.probe_nodes().await;
    let views = state.service.nodes();
    let host = gethostname().ok();
    Json(NodesBody {
        gateway: host.and_then(|name| name.into_string().ok()),
        version: env!("CARGO_PKG_VERSION"),
        authentication: state.authenticator.mode(),
        voting: state.service.voting(),
        required: state.service.quorum().required(),
        settled: views.iter().all(|view| view.status.is_settled()),
        nodes: views.iter().map(NodeBody::from).collect(),
        findings: findings(&state, &views),
    })
}

/// Returns the findings about the nodes, the settings and the tokens file. The worst come first.
fn findings(state: &AppState, views: &[NodeView]) -> Vec<Finding> {
    let mut findings = state
        .diagnosis
        .findings_of_gateway(views, state.service.pause_left());
    let left = state.left_locks.as_ref().and_then(LeftLocks::time_left);
    findings.extend(left.map(|left| Finding::of_warning(left_locks(left))));
    findings.extend(state.authenticator.file_warning().map(Finding::of_warning));
    findings
}

fn left_locks(left: Duration) -> Warning {
    Warning {
        code: "embedded_locks",
        problem: format!(
            "this gateway grants no lock for {}, until those of its former embedded node have expired",
            duration::rounded(left)
        ),
        why: "The Redis nodes do not know those locks.",
        advice: "Wait. If no holder is still running, remove node.redb from data_dir and restart the gateway.",
    }
}
