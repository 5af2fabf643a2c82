//! Builds the gateway from its configuration, runs it and shuts it down.

mod node_certificates;
mod nodes;
mod open_files;

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use axum_server::Handle;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use nodes::{announce, embedded, left_locks, node_timeout};
pub(crate) use nodes::{check_distinct, membership, redis_nodes};
pub use open_files::Capacities;
pub(crate) use open_files::fit_open_files;

use crate::admin::init::{Found, Newness, NotReady, let_vote, survey_new};
use crate::auth::{Authenticator, Credentials, CredentialsError};
use crate::cluster::{Cluster, ClusterSettings};
use crate::config::Config;
use crate::diagnosis::Diagnosis;
use crate::engine::Engine;
use crate::http::{Api, AppState, HttpSettings, Shared, operations_router, router};
use crate::limits::RateLimit;
use crate::nodes::redis::NodeAddress;
use crate::nodes::{
    EmbeddedError, EmbeddedNode, Fault, LeftLocks, Membership, NameRule, PROBE_INTERVAL,
};
use crate::ops::audit::AuditLog;
use crate::ops::log_throttle::LogThrottle;
use crate::ops::metrics::Metrics;
use crate::protocol::NodeName;
use crate::server::{Acceptor, Capacity, FIRST_HEAD_TIMEOUT, Tls, server};
use crate::service::LockService;
use crate::tls::trust::ClientVerifier;
use crate::util::files::FileError;

/// The gateway, ready to run.
pub struct App {
    state: AppState,
    audit: AuditLog,
    acceptor: Acceptor,
    capacities: Capacities,
    nodes_stopped: CancellationToken,
    drain_delay: Duration,
    grace: Duration,
    /// The `data_dir` of a gateway on Redis.
    unused_data_dir: Option<PathBuf>,
}

/// Returns advice to append to the error message if the system forbids the port.
fn advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::PermissionDenied => {
            "; ports below 1024 need the capability CAP_NET_BIND_SERVICE, see docs/how-to/install.md for the service"
        }
        _ => "",
    }
}

/// Why the gateway cannot start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    #[error("cannot listen on {address}: {source}{}", advice(source))]
    Listen {
        address: SocketAddr,
        source: std::io::Error,
    },
    #[error(transparent)]
    Embedded(#[from] EmbeddedError),
    #[error("{path} does not exist; configure the nodes, or set data_dir to the directory of the embedded node", path = .0.display())]
    NoData(PathBuf),
    #[error("cannot use node {name}: {fault}")]
    Node { name: NodeName, fault: Fault },
    #[error("{0} and {1} are the same server, which would vote twice; configure each server once")]
    SameServer(NodeName, NodeName),
    #[error(transparent)]
    NotReady(#[from] NotReady),
    #[error("cannot use the tokens: {0}")]
    Tokens(#[from] CredentialsError),
    #[error("cannot use the certificates: {0}")]
    Tls(#[from] FileError),
    #[error("the server failed: {0}")]
    Server(#[from] std::io::Error),
    #[error(
        "the task that talks to the nodes has panicked; start the gateway again, and please report the message above as a bug"
    )]
    NodesStopped,
}

/// How the gateway shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// Waits for `drain_delay`, so that load balancers notice it.
    Gently,
    /// Does not wait, because a user pressed Ctrl-C.
    Promptly,
}

/// The sockets of the gateway.
pub struct Listeners {
    pub requests: TcpListener,
    /// The listener for metrics and health probes only.
    pub metrics: Option<TcpListener>,
}

/// Timeout for the first request head on the metrics listener. It is short, because scrapers and
/// probes send their request as soon as they connect.
const METRICS_FIRST_HEAD_TIMEOUT: Duration = Duration::from_secs(1);

impl App {
    /// Opens the embedded node or connects to the Redis nodes. Returns when each node has responded
    /// or failed once.
    pub async fn build(
        config: &Config,
        capacities: Capacities,
        metrics: Arc<Metrics>,
    ) -> Result<Self, AppError> {
        node_certificates::start_reloading(config, &metrics);
        let membership = membership(config);
        let names = Arc::clone(&membership.names);
        let engine = engine(config, &membership, Arc::clone(&metrics)).await?;
        let unused_data_dir = (!config.nodes.is_empty()).then(|| config.data_dir.clone());
        let left_locks = left_locks(config);
        if let Some(data_dir) = &unused_data_dir {
            note_redis(&engine, data_dir.clone(), left_locks.clone());
        }
        let nodes_stopped = engine.cluster.stopped.clone();
        let audit = if config.audit {
            AuditLog::to(std::io::stdout(), metrics.audit_dropped.clone())?
        } else {
            AuditLog::disabled()
        };
        let authenticator = authenticator(config, &metrics).await?;
        info!("{}", authenticator.explanation());
        let start_tls = |files| Tls::start(files, &metrics);
        let tls = config.tls().map(start_tls).transpose()?;
        let clients = tls.as_ref().and_then(|tls| tls.clients.clone());
        let limits = config.caller_limits();
        let service = LockService::new(engine, audit.clone(), Arc::clone(&metrics), limits);
        let state = AppState::new(Shared {
            service,
            settings: HttpSettings {
                hosts: config.hosts.clone(),
                ttl_bounds: config.ttl_bounds(),
                default_ttl: config.ttl_bounds().clamp(config.default_ttl),
                max_wait: config.max_wait,
                max_requests: config.max_requests,
                is_tls: config.tls().is_some(),
            },
            authenticator,
            rate_limit: RateLimit::new(NonZeroU32::new(config.rate_limit)),
            refusal_log: LogThrottle::default(),
            metrics,
            diagnosis: diagnosis(config, &names, clients),
            names,
            left_locks,
        });
        let acceptor = Acceptor::with_capacity(
            capacities.requests,
            tls,
            FIRST_HEAD_TIMEOUT,
            Arc::clone(&state.metrics),
            Arc::clone(&state.service.overload),
        );
        Ok(Self {
            state,
            audit,
            acceptor,
            capacities,
            nodes_stopped,
            drain_delay: config.drain_delay,
            grace: config.grace,
            unused_data_dir,
        })
    }

    pub fn router(&self) -> Api<Body> {
        router(self.state.clone())
    }

    pub fn service(&self) -> &LockService {
        &self.state.service
    }

    /// Serves requests until `shutdown`, and for the drain delay after that. Then it grants no new
    /// locks, finishes the running requests, and undoes failed attempts.
    pub async fn run(
        self,
        listeners: Listeners,
        shutdown: impl Future<Output = Shutdown> + Send + 'static,
    ) -> Result<(), AppError> {
        let Capacities { requests, metrics } = self.capacities;
        let handle = Handle::new();
        let server = server(listeners.requests, self.acceptor)?.handle(handle.clone());
        // Metrics are served until the process exits, so that operators can monitor the shutdown.
        if let Some(listener) = listeners.metrics {
            tokio::spawn(metrics_server(listener, metrics, self.state.clone())?);
        }
        let service = self.state.service.clone();
        let (drain_delay, grace) = (self.drain_delay, self.grace);
        tokio::spawn(async move {
            let delay = match shutdown.await {
                Shutdown::Gently => drain_delay,
                Shutdown::Promptly => Duration::ZERO,
            };
            info!("the gateway is shutting down: /readyz fails from now on");
            service.leaving.cancel();
            tokio::time::sleep(delay).await;
            info!("the gateway grants no new locks, and finishes the running requests");
            service.close();
            handle.graceful_shutdown(Some(grace));
        });
        let serving = server.serve(requests.pace(router(self.state.clone())));
        let served = self.nodes_stopped.run_until_cancelled(serving).await;
        served.ok_or(AppError::NodesStopped)??;
        if timeout(grace, self.state.service.settled()).await.is_err() {
            warn!(
                "some nodes did not confirm that failed attempts are undone; their records expire by themselves"
            );
        }
        // An embedded node may still have been running when this gateway started.
        if let Some(data_dir) = self.unused_data_dir {
            let left_locks = self.state.left_locks.clone();
            note_redis(&self.state.service.engine, data_dir, left_locks);
        }
        self.audit.flush();
        info!("stopped");
        Ok(())
    }
}

fn metrics_server(
    listener: TcpListener,
    capacity: Capacity,
    state: AppState,
) -> std::io::Result<impl Future<Output = ()> + Send> {
    let acceptor = Acceptor::with_capacity(
        capacity,
        None,
        METRICS_FIRST_HEAD_TIMEOUT,
        Arc::clone(&state.metrics),
        Arc::clone(&state.service.overload),
    );
    let server = server(listener, acceptor)?;
    Ok(async move {
        if let Err(error) = server.serve(capacity.pace(operations_router(state))).await {
            warn!("the metrics server failed: {error}");
        }
    })
}

/// Builds the authenticator, and keeps its credentials and keys up to date.
async fn authenticator(
    config: &Config,
    metrics: &Metrics,
) -> Result<Authenticator, CredentialsError> {
    let (source, issuer) = (config.token_source(), config.issuer());
    let credentials = match &source {
        Some(source) => source.read()?,
        None if issuer.is_some() => Credentials::default(),
        None if config.tls_client_ca_file.is_some() => return Ok(Authenticator::AnyCertificate),
        None => return Ok(Authenticator::Off),
    };
    let authenticator = Authenticator::required(credentials, issuer).await;
    if let Some(source) = source {
        let stale = metrics.credentials_stale.clone();
        tokio::spawn(source.reload(authenticator.clone(), stale));
    }
    Ok(authenticator)
}

/// Starts the engine on the configured nodes, or on an embedded one.
pub(crate) async fn engine(
    config: &Config,
    membership: &Arc<Membership>,
    metrics: Arc<Metrics>,
) -> Result<Arc<Engine>, AppError> {
    let clock = Arc::clone(&membership.clock);
    let nodes = if config.nodes.is_empty() {
        embedded(config, &clock)?
    } else {
        let nodes = redis_nodes(config, membership)?;
        check_distinct(config, &nodes).await?;
        nodes
    };
    announce(config);
    let settings = ClusterSettings {
        agreement: config.agreement(),
        clock_jump_margin: config.clock_jump_margin,
        node_timeout: node_timeout(config),
        in_flight: config.node_concurrency,
    };
    let cluster = Cluster::start(nodes, clock, settings, metrics).await;
    let engine = Engine::start(cluster, config.wait_bounds());
    tokio::spawn(keep_reporting(
        Arc::downgrade(&engine),
        diagnosis(config, &membership.names, None),
    ));
    Ok(engine)
}

/// Logs when the quorum is lost, with the command that ends a quarantine, and when it is back.
async fn keep_reporting(engine: Weak<Engine>, diagnosis: Diagnosis) {
    let mut reported = None;
    while let Some(nodes) = engine.upgrade().map(|engine| engine.cluster.views()) {
        let finding = diagnosis.no_quorum(&nodes);
        let advice = finding.as_ref().map(|finding| finding.advice);
        match finding {
            _ if advice == reported => {}
            Some(finding) => warn!("no quorum: {finding}"),
            None => info!("a majority of the nodes votes again"),
        }
        reported = advice;
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

/// Notes that the locks of this `data_dir` are on Redis: at once if it exists and has no embedded
/// node, and otherwise when the Redis nodes vote. Until then `redlockd reconfigure` can still move
/// an embedded node's locks, and a trial with a wrong address leaves nothing behind.
///
/// The note also waits for the `left_locks`, because a restart would not look for them after it.
fn note_redis(engine: &Arc<Engine>, data_dir: PathBuf, left_locks: Option<LeftLocks>) {
    let is_vacant = data_dir.is_dir() && !EmbeddedNode::path(&data_dir).exists();
    let write = move || {
        if let Err(error) = EmbeddedNode::note_redis(&data_dir) {
            info!(%error, "cannot note in data_dir that the locks are on Redis");
        }
    };
    let can_grant = move |engine: &Engine| {
        let wait = left_locks.as_ref().and_then(LeftLocks::time_left);
        wait.is_none() && engine.cluster.has_quorum()
    };
    if is_vacant || can_grant(engine) {
        return write();
    }
    let engine = Arc::downgrade(engine);
    tokio::spawn(async move {
        while let Some(is_due) = engine.upgrade().map(|engine| can_grant(&engine)) {
            if is_due {
                return write();
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    });
}

/// Ends the first quarantine of the nodes if no gateway has written to any of them.
pub async fn init_if_empty(config: &Config) -> Result<(), AppError> {
    let nodes = redis_nodes(config, &membership(config))?;
    if let Found::New(surveys) = survey_new(&nodes, Newness::NoMarker).await? {
        NotReady::check(&nodes, &let_vote(&nodes, &surveys).await)?;
    }
    Ok(())
}

/// Returns the diagnosis for a running gateway.
pub(crate) fn diagnosis(
    config: &Config,
    names: &Arc<NameRule>,
    clients: Option<watch::Sender<Arc<ClientVerifier>>>,
) -> Diagnosis {
    let hosts = config.nodes.iter().map(NodeAddress::host).collect();
    Diagnosis {
        window: config.clock_window,
        node_timeout: node_timeout(config),
        trusts_persistence: config.trust_persistence,
        max_ttl: config.max_ttl,
        hosts,
        names: Arc::clone(names),
        commands: config.node_commands(),
        clients,
    }
}
