//! Contention through a gateway in each of three zones, where every write waits for a sync.

mod costs;
mod faults;
mod network;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use redlockd::cluster::Cluster;
use redlockd::engine::{Engine, WaitBounds};
use redlockd::nodes::{ClusterClock, Node};
use redlockd::ops::metrics::Metrics;
use redlockd::protocol::node::Command;
use redlockd::protocol::{AcquireError, AcquireRequest, FencingToken, LeaseHash, LeaseId, Quorum};
use tokio::time::{Instant, sleep};

use super::ordering::SECOND;
use super::{FakeNode, MS, named, request, ttl};
use crate::support::{Chance, agreement, cluster_settings, init, lease_id, lock_key};
use network::{BETWEEN_ZONES, Link, Network, Server};

const TTL: Duration = Duration::from_secs(5);

struct Zones {
    servers: [Arc<Server>; 3],
    gateways: Vec<Gateway>,
    network: Arc<Network>,
    last_lease: AtomicU64,
}

struct Gateway {
    engine: Arc<Engine>,
    links: [Arc<Link>; 3],
    is_alive: Arc<AtomicBool>,
    /// Whether the messages that it sends are lost.
    loses_messages: Arc<AtomicBool>,
}

/// How a caller asks for its lock.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Asking {
    /// One request with `wait`, as with curl.
    Waits,
    /// A try, and then a wait with the same lease id, as our clients do.
    TriesFirst,
    OnlyTries,
}

struct Held<'a> {
    key: &'a str,
    lease: LeaseId,
    token: FencingToken,
}

/// The times of one job.
#[derive(Clone, Copy, Debug)]
struct Visit {
    lease: LeaseHash,
    arrived: Instant,
    granted: Instant,
    release_sent: Instant,
}

impl Zones {
    /// Starts gateways in the zones in turn. Each has granted a lock through every node.
    async fn start(gateways: usize, seed: u64) -> Self {
        let clock = Arc::new(ClusterClock::new(Quorum::of(3)));
        let nodes = [0, 1, 2].map(|index| FakeNode::new(index, agreement(), &clock));
        init(&named(&nodes), &clock).await.unwrap();
        let mut zones = Self {
            servers: nodes.map(Server::new),
            gateways: Vec::new(),
            network: Arc::new(Network {
                faults: Mutex::default(),
                chance: Mutex::new(Chance::new(seed)),
                carried: Default::default(),
            }),
            last_lease: AtomicU64::new(0),
        };
        for number in 0..gateways {
            let gateway = zones.start_gateway(number % 3, &clock).await;
            zones.gateways.push(gateway);
        }
        let warm_up = |gateway| zones.work(gateway, "warm-up", Asking::Waits, 60 * MS, 3 * SECOND);
        join_all((0..gateways).map(warm_up)).await;
        sleep(SECOND + zones.network.below(3000) * MS).await;
        zones
    }

    async fn start_gateway(&self, own_zone: usize, clock: &Arc<ClusterClock>) -> Gateway {
        let is_alive = Arc::new(AtomicBool::new(true));
        let loses_messages = Arc::<AtomicBool>::default();
        let links = [0, 1, 2].map(|zone| {
            let distance = BETWEEN_ZONES * u32::from(zone != own_zone);
            Arc::new(Link {
                zone,
                server: Arc::clone(&self.servers[zone]),
                network: Arc::clone(&self.network),
                distance_ms: AtomicU64::new(distance.as_millis() as u64),
                is_cut: AtomicBool::new(false),
                is_alive: Arc::clone(&is_alive),
                loses_messages: Arc::clone(&loses_messages),
            })
        });
        let nodes = links
            .iter()
            .map(|link| (link.server.node.name(), Arc::clone(link) as Arc<dyn Node>));
        let settings = cluster_settings(agreement(), SECOND);
        let metrics = Arc::new(Metrics::new().unwrap());
        let cluster = Cluster::start(nodes.collect(), Arc::clone(clock), settings, metrics).await;
        let bounds = WaitBounds {
            per_lock: 100,
            in_all: 10_000,
        };
        Gateway {
            engine: Engine::start(cluster, bounds),
            links,
            is_alive,
            loses_messages,
        }
    }

    async fn acquire<'a>(
        &self,
        gateway: usize,
        key: &'a str,
        asking: Asking,
    ) -> Result<Held<'a>, AcquireError> {
        let number = self.last_lease.fetch_add(1, Ordering::Relaxed);
        let lease = lease_id(&format!("zones-{number}"));
        let ask = |wait, waited| {
            self.gateways[gateway].engine.acquire(AcquireRequest {
                wait,
                waited,
                ttl: ttl(TTL),
                ..request(key, Some(lease.clone()))
            })
        };
        let started = Instant::now();
        let mut result = match asking {
            Asking::Waits => ask(30 * SECOND, Duration::ZERO).await,
            Asking::TriesFirst | Asking::OnlyTries => ask(Duration::ZERO, Duration::ZERO).await,
        };
        if result.is_err() && asking == Asking::TriesFirst {
            result = ask(30 * SECOND, started.elapsed()).await;
        }
        let granted = result?;
        let token = granted.grant.fencing_token;
        granted.keep();
        Ok(Held { key, lease, token })
    }

    async fn release(&self, gateway: usize, Held { key, lease, token }: Held<'_>) {
        let engine = &self.gateways[gateway].engine;
        let released = engine.release(lock_key(key).into(), lease, Some(token), None);
        // The next holder may have reached a node first.
        drop(released.await.result);
    }

    async fn visit(&self, gateway: usize, key: &str, asking: Asking, job: Duration) -> Visit {
        let arrived = Instant::now();
        let held = self.acquire(gateway, key, asking).await.unwrap();
        let (lease, granted) = (held.lease.hash(), Instant::now());
        if !job.is_zero() {
            sleep(job).await;
        }
        let release_sent = Instant::now();
        self.release(gateway, held).await;
        Visit {
            lease,
            arrived,
            granted,
            release_sent,
        }
    }

    /// Runs one job after the other, for this `time`.
    async fn work(
        &self,
        gateway: usize,
        key: &str,
        asking: Asking,
        job: Duration,
        time: Duration,
    ) -> Vec<Visit> {
        let (ends, mut visits) = (Instant::now() + time, Vec::new());
        while Instant::now() < ends {
            visits.push(self.visit(gateway, key, asking, job).await);
        }
        visits
    }

    /// Spreads callers of one lock over the gateways. Returns their jobs in the order of the grants.
    async fn contend(
        &self,
        callers: usize,
        asking: Asking,
        job: Duration,
        time: Duration,
    ) -> Vec<Visit> {
        let work = |caller| self.work(caller % self.gateways.len(), "hot", asking, job, time);
        let mut visits = join_all((0..callers).map(work)).await.concat();
        visits.sort_by_key(|visit| visit.granted);
        visits
    }

    /// Returns the commands that each node has received.
    fn commands(&self) -> [Vec<Command>; 3] {
        self.servers.each_ref().map(|server| server.node.commands())
    }

    /// Returns how many messages each node has carried.
    fn messages(&self) -> [u64; 3] {
        let carried = self.network.carried.each_ref();
        carried.map(|count| count.load(Ordering::Relaxed))
    }
}

/// Returns the mean time from a release to the next grant.
fn mean_idle(visits: &[Visit]) -> Duration {
    let idle = |pair: &[Visit]| pair[1].granted - pair[0].release_sent.max(pair[1].arrived);
    visits.windows(2).map(idle).sum::<Duration>() / (visits.len() as u32 - 1)
}
