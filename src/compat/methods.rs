//! Former methods. Most return a public field, or call what has replaced them.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::join;
use prometheus::{IntCounter, IntGauge};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::LogSettings;
use crate::app::{App, AppError, Capacities};
use crate::auth::{CredentialsSource, Issuer, IssuerKeys, JwksSource, JwtRules, KeySet};
use crate::config::Config;
use crate::diagnosis::Finding;
use crate::engine::{
    Audience, Ballots, Engine, EngineSettings, ForceError, ForceRequest, ForceTarget, Nodes,
    RetryQueue, WaitQueues,
};
use crate::limits::{CallerLimit, ConnectionPermit};
use crate::nodes::{
    AddressChange, Addresses, Batcher, ClusterClock, Generation, Health, LatencyAverage, Node,
    NodeFacts, Notice, OtherServer,
};
use crate::ops::audit::AuditLog;
use crate::ops::log_throttle::LogThrottle;
use crate::ops::metrics::{Metrics, NodeMetrics};
use crate::protocol::node::Agreement;
use crate::protocol::{Holder, LockKey, NodeName};
use crate::server::Tls;
use crate::service::{Client, LockService, ServiceError};

#[doc(hidden)]
impl Agreement {
    /// `4W + B + g`: the `clock_jump_margin` that preserves mutual exclusion while the clocks of a
    /// minority of nodes jump. A clock may step back by B + g unnoticed before it jumps, and two
    /// clocks that accept the same ballot may be 4W apart. With a smaller margin, the model finds
    /// two simultaneous holders.
    pub fn jump_margin(&self) -> Duration {
        4 * self.window + Self::STEP_BACK + Self::HIGH_WATER_LAG
    }
}

#[doc(hidden)]
impl App {
    /// Builds the gateway without regard to the limit of open files.
    pub async fn build(config: &Config, metrics: Arc<Metrics>) -> Result<Self, AppError> {
        Self::build_within(config, Capacities::configured(config), metrics).await
    }
}

#[doc(hidden)]
impl CallerLimit {
    pub fn max(&self) -> usize {
        self.max
    }
}

#[doc(hidden)]
impl ConnectionPermit {
    pub fn evicted(&self) -> &CancellationToken {
        &self.evicted
    }
}

#[doc(hidden)]
impl EngineSettings {
    /// Returns the margin for the copy of the longest possible lease.
    pub fn copy_margin(&self) -> Duration {
        self.margin().for_lease(self.agreement.max_ttl)
    }
}

#[doc(hidden)]
impl WaitQueues {
    /// Returns whether the next request for the lock waits in another gateway.
    pub fn is_turn_over(&self, key: &LockKey) -> bool {
        self.is_claimed(key) && !self.is_next_here(key)
    }

    /// Leaves a free lock to the oldest request of any gateway.
    pub fn yield_turn(&self, key: &LockKey) {
        self.notify_free(key);
    }
}

#[doc(hidden)]
impl Engine {
    pub fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    pub fn queues(&self) -> &Arc<WaitQueues> {
        &self.queues
    }
}

#[doc(hidden)]
impl Nodes {
    pub fn ballots(&self) -> &Ballots {
        &self.ballots
    }

    pub fn batchers(&self) -> &Arc<[Arc<Batcher>]> {
        &self.batchers
    }

    pub fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    pub fn latency(&self) -> &LatencyAverage {
        &self.latency
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub fn names(&self) -> &Arc<[NodeName]> {
        &self.names
    }

    pub fn retries(&self) -> &RetryQueue {
        &self.retries
    }

    pub fn settings(&self) -> &EngineSettings {
        &self.settings
    }
}

#[doc(hidden)]
impl LockService {
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    pub fn leaving(&self) -> &CancellationToken {
        &self.leaving
    }

    pub fn shutdown(&self) -> &CancellationToken {
        &self.shutdown
    }
}

#[doc(hidden)]
impl Batcher {
    pub fn health(&self) -> &Health {
        &self.health
    }

    pub fn index(&self) -> usize {
        self.index
    }

    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// Creates a batcher, and spawns the task that runs it.
    pub fn start(
        index: usize,
        name: NodeName,
        node: Arc<dyn Node>,
        max_in_flight: u32,
        clock: Arc<ClusterClock>,
        window: Duration,
        metrics: NodeMetrics,
    ) -> Arc<Self> {
        let batcher = Self::new(index, name, node, max_in_flight, clock, window, metrics);
        tokio::spawn(Arc::clone(&batcher).run());
        batcher
    }
}

#[doc(hidden)]
impl AuditLog {
    pub fn to_stdout(dropped: IntCounter) -> io::Result<Self> {
        Self::to(io::stdout(), dropped)
    }
}

#[doc(hidden)]
impl Config {
    pub fn jwt(&self) -> Option<(JwksSource, JwtRules)> {
        self.issuer().map(|issuer| (issuer.keys, issuer.rules))
    }

    pub fn log(&self) -> LogSettings {
        LogSettings {
            level: self.log_level,
            format: self.log_format,
        }
    }
}

#[doc(hidden)]
impl Issuer {
    pub fn has_keys(&self) -> bool {
        self.keys.are_known()
    }

    pub fn replace_keys(&self, set: KeySet) {
        self.keys.replace(set);
    }
}

#[doc(hidden)]
impl JwksSource {
    /// Loads the keys once, and sets `stale` to 1 if that fails.
    pub async fn load(&self, name: &str, keys: &IssuerKeys, stale: &IntGauge) {
        self.load_once(name, keys).await;
        stale.set(keys.are_stale().into());
    }

    /// Loads the keys whenever they change, and keeps `stale` up to date. Never returns.
    pub async fn reload(&self, name: &str, keys: &IssuerKeys, stale: IntGauge) {
        let mut changes = keys.stale.subscribe();
        let publish = async {
            while changes.changed().await.is_ok() {
                stale.set(keys.are_stale().into());
            }
        };
        join(self.keep_loading(name, keys), publish).await;
    }
}

/// Omits the URL, whose query may hold a secret.
impl fmt::Debug for JwksSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "File({path:?})"),
            Self::Url(_) => f.write_str("Url(..)"),
        }
    }
}

/// Omits the credentials.
impl fmt::Debug for CredentialsSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "File({path:?})"),
            Self::Text(_) => f.write_str("Text(..)"),
        }
    }
}

/// `FindingBody` was a type of its own, and is now another name for `Finding`.
impl From<&Finding> for Finding {
    fn from(finding: &Finding) -> Self {
        finding.clone()
    }
}

#[doc(hidden)]
impl Generation {
    pub fn obstacle(&self) -> Option<String> {
        self.refusal().map(|fault| fault.to_string())
    }
}

#[doc(hidden)]
impl LockService {
    /// Takes a lock from its current holders. Returns whether there were any. If `asks_first` is
    /// set, they have until their leases would expire to release it themselves.
    pub async fn force_release(
        &self,
        client: &Client,
        key: LockKey,
        reason: String,
        asks_first: bool,
    ) -> Result<bool, ServiceError<ForceError>> {
        let request = ForceRequest {
            target: ForceTarget::All,
            reason,
            asks_first,
        };
        Ok(!self.force(client, key, &request).await?.is_empty())
    }
}

#[doc(hidden)]
impl Engine {
    pub async fn force_release(
        self: &Arc<Self>,
        key: &LockKey,
        by: &str,
        reason: &str,
        asks_first: bool,
    ) -> Result<Vec<Holder>, ForceError> {
        let request = ForceRequest {
            target: ForceTarget::All,
            reason: reason.to_owned(),
            asks_first,
        };
        Ok(self.force(key, by, &request).await?.holders)
    }

    pub fn notify_holders(&self, key: &LockKey, notice: Notice) {
        self.send_notice(key, Audience::Lock, notice);
    }
}

#[doc(hidden)]
impl NodeFacts {
    /// Returns why this server must not be used, and what the operator can do.
    pub fn unfit(&self) -> Option<String> {
        self.check_fitness().err().map(|unfit| unfit.to_string())
    }
}

#[doc(hidden)]
impl Addresses {
    pub fn stays(&self, node: &str) {
        self.reset_confirmation(node);
    }

    pub fn leads_to(&self, node: &str, ours: Agreement, server: &OtherServer) -> AddressChange {
        self.record_other_server(node, ours, server)
    }
}

#[doc(hidden)]
impl LogThrottle {
    pub fn is_due(&self) -> bool {
        self.try_pass()
    }
}

#[doc(hidden)]
impl Tls {
    /// Performs a handshake without queueing it.
    pub async fn handshake<T>(&self, tcp: T) -> io::Result<TlsStream<T>>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        TlsAcceptor::from(self.config()).accept(tcp).await
    }
}
