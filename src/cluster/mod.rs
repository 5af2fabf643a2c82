//! The nodes as a whole: which to ask first, their timeouts, and their clock.
//!
//! An [`operation`] sends commands to the nodes and counts their replies. [`inspect`], [`scan`] and
//! [`presence`] are the operations that only read. Nothing here knows of waiters or other gateways.

mod ballots;
mod inspect;
pub(crate) mod operation;
mod presence;
pub(crate) mod retry;
pub(crate) mod scan;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use ballots::Ballots;
pub(crate) use presence::{GrantId, Presence};
use retry::RetryQueue;
pub use settings::ClusterSettings;

use crate::nodes::NamedNodes;
use crate::nodes::{
    Addresses, Batcher, ClusterClock, LatencyAverage, NodeState, NodeStatus, PROBE_INTERVAL,
};
use crate::ops::metrics::Metrics;
use crate::protocol::{Ballot, NodeName, NodeSet, NodeVote, Pause, Quorum, QuorumError, Shortage};

/// The nodes, and the shared state that operations need to call them.
pub struct Cluster {
    /// The command queue of each node.
    pub(crate) batchers: Arc<[Arc<Batcher>]>,
    /// Cancelled if a task that sends batches has panicked. The process must then exit.
    pub stopped: CancellationToken,
    pub(crate) names: Arc<[NodeName]>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) ballots: Ballots,
    /// The average latency of acquires that the first majority grants.
    pub(crate) latency: LatencyAverage,
    pub(crate) retries: Arc<RetryQueue>,
    pub settings: ClusterSettings,
    pub metrics: Arc<Metrics>,
}

/// The state of a node, for operators.
pub struct NodeView {
    pub(crate) name: NodeName,
    pub status: NodeStatus,
    pub(crate) clock_offset_us: Option<i64>,
}

impl NodeView {
    /// Returns the pause in service, if so many of the nodes are quarantined that no majority can
    /// vote.
    pub(crate) fn pause(nodes: &[Self]) -> Option<Pause> {
        let lefts = nodes.iter().filter_map(|node| match node.status.state {
            NodeState::Quarantined { left } => Some(left),
            _ => None,
        });
        Pause::of(Quorum::of(nodes.len()), lefts)
    }
}

/// How long the same majority is asked first, so that batches are large. After that, the majority
/// rotates by one node.
const TURN: Duration = Duration::from_secs(1);
/// How often each node is tested over a new connection.
const REHEARSAL_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum hedge delay. Shorter delays come from the scheduler of an idle machine, not from a node.
const SHORTEST_HEDGE: Duration = Duration::from_millis(2);
/// A node counts as slow if it takes this many times the typical latency.
const SLOW: u32 = 4;

impl Cluster {
    /// Performs the handshake with every node and starts periodic probes. Returns when each node
    /// has replied or failed once.
    pub async fn start(
        nodes: NamedNodes,
        clock: Arc<ClusterClock>,
        mut settings: ClusterSettings,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        if nodes.len() > 1 {
            let longest = settings.agreement.longest_call();
            settings.node_timeout = settings.node_timeout.min(longest);
        }
        let names = nodes.iter().map(|(name, _)| name.clone()).collect();
        let new_batcher = |(index, (name, node)): (usize, (NodeName, _))| {
            let series = metrics.node(name.as_str());
            let window = settings.agreement.window;
            let clock = Arc::clone(&clock);
            let limits = settings.call_limits();
            Batcher::new(index, name, node, limits, clock, window, series)
        };
        let batchers: Arc<[_]> = nodes.into_iter().enumerate().map(new_batcher).collect();
        let stopped = spawn_batchers(&batchers);
        // The first handshake needs the median of the clocks, and the markers of all nodes that
        // respond in time (rule 57).
        let surveys = join_all(batchers.iter().map(|batcher| batcher.node().survey())).await;
        let surveyed = batchers.iter().zip(surveys);
        join_all(surveyed.map(|(batcher, survey)| batcher.probe_first(survey))).await;
        for batcher in batchers.iter() {
            tokio::spawn(keep_probing(Arc::clone(batcher)));
            tokio::spawn(keep_rehearsing(Arc::clone(batcher)));
            let every = Addresses::check_interval(&settings.agreement);
            tokio::spawn(keep_checking_address(Arc::clone(batcher), every));
        }
        Arc::new(Self {
            names,
            ballots: Ballots::new(Arc::clone(&clock), settings.agreement.window),
            clock,
            latency: LatencyAverage::default(),
            retries: RetryQueue::start(Arc::clone(&batchers), settings, Arc::clone(&metrics)),
            batchers,
            stopped,
            settings,
            metrics,
        })
    }

    /// Returns whether there may be other gateways on the nodes.
    pub(crate) fn is_shared(&self) -> bool {
        self.batchers
            .iter()
            .any(|batcher| batcher.node().is_shared())
    }

    pub(crate) fn quorum(&self) -> Quorum {
        Quorum::of(self.names.len())
    }

    /// Returns the nodes that are asked first.
    ///
    /// The rotation follows the cluster clock, so that two gateways that compete for a lock ask the
    /// same nodes, and the later one writes nothing.
    pub(crate) fn first_majority(&self) -> NodeSet {
        let turn = (self.clock.estimate_us() as u128 / TURN.as_micros()) as usize;
        self.majority_from(turn)
    }

    /// Returns a majority of healthy, fast nodes, or all nodes if there is no such majority.
    /// Prefers the node with index `start` and those after it.
    pub(crate) fn majority_from(&self, start: usize) -> NodeSet {
        let count = self.names.len();
        let required = self.quorum().required();
        let is_healthy = |node: &usize| self.batchers[*node].health.is_promising();
        let slow = slow_latency(self.batchers.iter());
        let first: NodeSet = (0..count)
            .map(|offset| (start + offset) % count)
            .filter(|node| is_healthy(node) && self.batchers[*node].latency() <= slow)
            .take(required)
            .collect();
        if first.len() < required {
            NodeSet::all(self.quorum())
        } else {
            first
        }
    }

    /// Returns whether every node is healthy, and takes milliseconds to write.
    pub(crate) fn has_slow_writes(&self) -> bool {
        let mut nodes = self.batchers.iter();
        nodes.all(|node| node.health.is_promising() && node.writes.is_slow())
    }

    /// Returns the healthy nodes that are too slow for a [first majority](Self::majority_from).
    pub(crate) fn slow(&self) -> NodeSet {
        let slow = slow_latency(self.batchers.iter());
        let is_slow = |node: &&Arc<Batcher>| node.health.is_promising() && node.latency() > slow;
        self.batchers
            .iter()
            .filter(is_slow)
            .map(|node| node.index)
            .collect()
    }

    /// Returns how long to wait for the first majority before the other nodes are asked as well.
    /// The delay is at most a quarter of the timeout, which leaves most of it to the other nodes.
    pub(crate) fn hedge_delay(&self, call_timeout: Duration) -> Duration {
        slow_after(self.latency.get()).min(call_timeout / 4)
    }

    /// Returns the timeout of a call for a lease with this `ttl`. It is at most a quarter of the
    /// TTL, so that the holder has time to retry a failed renewal.
    pub(crate) fn call_timeout(&self, ttl: Duration) -> Duration {
        self.longest_call().min(ttl / 4)
    }

    /// Returns the maximum timeout of a call: `node_timeout`, or more with high-latency nodes.
    pub(crate) fn longest_call(&self) -> Duration {
        self.settings.longest_call(self.farthest())
    }

    /// Returns the largest distance (minimum round-trip time) of any node.
    fn farthest(&self) -> Duration {
        self.distances().max().unwrap_or_default()
    }

    fn distances(&self) -> impl Iterator<Item = Duration> {
        let batchers = self.batchers.iter();
        batchers.filter_map(|batcher| batcher.health.distance.get())
    }

    /// Returns the shortest TTL that a majority can grant, if `ttl` is too short for the round-trip
    /// times of the nodes.
    pub(crate) fn too_short(&self, ttl: Duration) -> Option<Duration> {
        let mut distances: Vec<_> = self.distances().collect();
        distances.sort_unstable();
        let distance = *distances.get(self.quorum().required() - 1)?;
        let needed = distance + distance / 2;
        (self.call_timeout(ttl) < needed).then(|| 4 * needed)
    }

    pub fn views(&self) -> Vec<NodeView> {
        let view = |batcher: &Arc<Batcher>| NodeView {
            name: batcher.name.clone(),
            status: batcher.health.status(),
            clock_offset_us: self.clock.offset_us(batcher.index),
        };
        self.batchers.iter().map(view).collect()
    }

    /// Returns an error with the state of each node, for an operation that cannot be started.
    pub(crate) fn unavailable(&self) -> QuorumError {
        let vote = |view: NodeView| NodeVote {
            node: view.name,
            vote: view.status.state.label(),
            reason: None,
        };
        QuorumError {
            shortage: Shortage::NoQuorum,
            pause: NodeView::pause(&self.views()),
            votes: self.views().into_iter().map(vote).collect(),
            required: self.quorum().required(),
        }
    }

    /// Returns the rest of the [pause](ClusterClock::pause_left) after a step of the clocks.
    pub(crate) fn pause_left(&self, granted: Option<Ballot>) -> Option<Duration> {
        self.clock
            .pause_left(self.settings.agreement.max_ttl, granted)
    }

    /// Returns the number of nodes that vote now.
    pub fn voting(&self) -> usize {
        let is_up = |view: &NodeView| view.status.state == NodeState::Up;
        self.views().iter().filter(|view| is_up(view)).count()
    }

    /// Returns whether a majority of the nodes votes now.
    pub(crate) fn has_quorum(&self) -> bool {
        self.voting() >= self.quorum().required()
    }

    /// Returns whether a majority votes and has responded to its last call or probe. Silent nodes
    /// fail this test seconds before they are marked down.
    pub(crate) fn has_responsive_quorum(&self) -> bool {
        let responsive = self
            .batchers
            .iter()
            .filter(|node| node.health.is_promising());
        responsive.count() >= self.quorum().required()
    }

    /// Returns whether enough nodes have memory for new locks. A node that counts as full reserves
    /// its remaining memory for extends and releases.
    pub(crate) fn has_room(&self) -> bool {
        let is_full = |batcher: &&Arc<Batcher>| batcher.health.is_full();
        let full = self.batchers.iter().filter(is_full).count();
        full < self.quorum().blocking()
    }

    /// Returns whether no command or retry is pending for any node. Retries for a node that refuses
    /// this gateway do not count: after a change of generation they would only delay its restart.
    pub(crate) fn is_idle(&self) -> bool {
        self.batchers.iter().all(|batcher| {
            let is_refused = batcher.health.status().state == NodeState::Refused;
            batcher.is_idle() && (is_refused || self.retries.is_empty(batcher.index))
        })
    }
}

/// Returns the latency above which a node counts as slow, compared with the fastest healthy one.
pub(crate) fn slow_latency<'a>(nodes: impl Iterator<Item = &'a Arc<Batcher>>) -> Duration {
    let healthy = nodes.filter(|node| node.health.is_promising());
    slow_after(healthy.map(|node| node.latency()).min().unwrap_or_default())
}

fn slow_after(typical: Duration) -> Duration {
    (SLOW * typical).max(SHORTEST_HEDGE)
}

/// Spawns the tasks that send batches. Returns a token that is cancelled if any of them exits.
///
/// With up to two threads one task serves all nodes, so that a request wakes no other thread.
/// Otherwise one caller would do 8 % fewer lock cycles, with 25 % more CPU time. With more threads,
/// each node has its own task, because a task uses only one core.
fn spawn_batchers(batchers: &[Arc<Batcher>]) -> CancellationToken {
    let threads = Handle::current().metrics().num_workers();
    let per_task = if threads <= 2 { batchers.len() } else { 1 };
    let stopped = CancellationToken::new();
    for batchers in batchers.chunks(per_task) {
        let running = join_all(batchers.iter().cloned().map(Batcher::run));
        let guard = stopped.clone().drop_guard();
        tokio::spawn(async move {
            let _guard = guard;
            running.await
        });
    }
    stopped
}

async fn keep_rehearsing(batcher: Arc<Batcher>) {
    loop {
        batcher.rehearse().await;
        sleep(REHEARSAL_INTERVAL).await;
    }
}

async fn keep_checking_address(batcher: Arc<Batcher>, every: Duration) {
    let mut tick = interval(every);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick.tick().await;
    loop {
        tick.tick().await;
        batcher.check_address().await;
    }
}

async fn keep_probing(batcher: Arc<Batcher>) {
    let mut tick = interval(PROBE_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick.tick().await;
    loop {
        tick.tick().await;
        batcher.refresh().await;
    }
}
