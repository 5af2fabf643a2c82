//! The part of the cluster that stays healthy: a majority of the nodes, and the links of the
//! gateways to them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::super::server::Data;
use super::super::world::{Gateway, World};
use super::caller::{Caller, Route};
use super::excuses::Excuse;
use super::sightings::Sighting;
use super::{MS, SECOND};

/// The longest round trip between a gateway and a node.
pub const ROUND_TRIP: Duration = Duration::from_millis(14);

pub struct Core {
    pub world: Arc<World>,
    pub gateways: Vec<Arc<Gateway>>,
    /// The gateways that have started in the place of those.
    replacements: RefCell<BTreeMap<usize, Arc<Gateway>>>,
    /// The excuses that this history has needed.
    pub excuses: RefCell<BTreeSet<Excuse>>,
    /// A line for each response to an acquire.
    pub responses: RefCell<Vec<String>>,
    last_lease: Cell<u64>,
}

impl Core {
    /// Puts the gateways at unequal distances, and lets a minority of the nodes fail for good.
    pub async fn choose(world: &Arc<World>) -> Self {
        let core = Self {
            world: Arc::clone(world),
            gateways: world.gateways().clone(),
            replacements: RefCell::default(),
            excuses: RefCell::default(),
            responses: RefCell::default(),
            last_lease: Cell::new(0),
        };
        let nodes = world.servers.len();
        core.until_all_nodes_vote().await;
        for gateway in &core.gateways {
            // Each gateway is in the zone of one node, or of none.
            let (zone, distance_ms) = (core.below(nodes + 1), core.pick(&[0, 2, 4]));
            for (_, link) in gateway
                .links
                .iter()
                .enumerate()
                .filter(|(node, _)| *node != zone)
            {
                link.distance_ms.store(distance_ms, Ordering::Relaxed);
            }
        }
        if nodes == 5 && core.below(8) == 0 {
            // Each half of the gateways lacks the node through which the other half prefers to send.
            for (number, gateway) in core.gateways.iter().enumerate() {
                gateway.links[number % 2].cut(true, true);
            }
        } else {
            (0..nodes / 2).for_each(|_| core.fail_node(core.below(nodes)));
        }
        sleep(3 * SECOND).await;
        core.introduce_gateways().await;
        for server in &world.servers {
            server.record_sightings();
        }
        core
    }

    async fn until_all_nodes_vote(&self) {
        let lacks_node =
            |gateway: &Arc<Gateway>| gateway.engine.cluster.voting() < gateway.links.len();
        while self.gateways.iter().any(lacks_node) {
            sleep(100 * MS).await;
        }
    }

    /// Ends all faults, and puts each node at one distance from all gateways.
    pub async fn heal(&self, distance_ms: impl Fn(usize) -> u64) {
        for (node, server) in self.world.servers.iter().enumerate() {
            server.pause(Duration::ZERO);
            if server.start().is_none() {
                server.come_back(Data::All);
            }
            for gateway in &self.gateways {
                let link = &gateway.links[node];
                link.cut(false, false);
                link.distance_ms.store(distance_ms(node), Ordering::Relaxed);
            }
        }
        // The links for messages reopen, and the estimates of the distances grow.
        sleep(10 * SECOND).await;
        self.until_all_nodes_vote().await;
        self.introduce_gateways().await;
    }

    fn fail_node(&self, node: usize) {
        match self.below(4) {
            0 => self.world.servers[node].die(),
            1 => self.world.servers[node].pause(3600 * SECOND),
            2 => {
                for gateway in &self.gateways {
                    gateway.links[node].cut(self.below(3) == 0, self.below(3) == 0);
                }
            }
            _ => {}
        }
    }

    /// Lets a request wait in each gateway. Only then do its peers learn which nodes it reaches.
    async fn introduce_gateways(&self) {
        let caller = |gateway| Caller::new(self, "introduction").via(Route::Gateway(gateway));
        let held = caller(0).acquire().await;
        let wait =
            async |gateway| drop(caller(gateway).request(&self.new_lease(), 2 * SECOND).await);
        join_all((0..self.gateways.len()).map(wait)).await;
        held.keep_for(Duration::ZERO).await;
    }

    /// Kills a gateway, and starts a new one in its place after the `downtime`.
    pub async fn restart_gateway(&self, index: usize, downtime: Duration) {
        self.gateway(index).die();
        sleep(downtime).await;
        let gateway = self.world.start_gateway(false).await;
        self.replacements.borrow_mut().insert(index, gateway);
    }

    pub fn gateway(&self, index: usize) -> Arc<Gateway> {
        let replacements = self.replacements.borrow();
        Arc::clone(replacements.get(&index).unwrap_or(&self.gateways[index]))
    }

    pub fn living_gateway(&self) -> usize {
        let mut chosen = std::iter::repeat_with(|| self.some_gateway());
        chosen
            .find(|index| self.gateway(*index).is_alive())
            .unwrap()
    }

    /// Returns whether every running gateway reports every node as settled.
    pub fn is_settled(&self) -> bool {
        let gateways = (0..self.gateways.len()).map(|index| self.gateway(index));
        gateways
            .filter(|gateway| gateway.is_alive())
            .all(|gateway| {
                let nodes = gateway.engine.cluster.views();
                nodes.iter().all(|node| node.status.is_settled())
            })
    }

    pub fn new_lease(&self) -> redlockd::protocol::LeaseId {
        self.last_lease.update(|last| last + 1);
        crate::support::lease_id(&format!("liveness-{}", self.last_lease.get()))
    }

    pub fn some_gateway(&self) -> usize {
        self.below(self.gateways.len())
    }

    pub fn sightings(&self) -> Vec<Sighting> {
        let servers = self.world.servers.iter();
        servers.flat_map(|server| server.sightings()).collect()
    }

    /// Records the first of these excuses that applies, and returns whether there is one.
    pub fn try_excuse(&self, excuses: &[(Excuse, bool)]) -> bool {
        let first = excuses
            .iter()
            .find_map(|&(excuse, applies)| applies.then_some(excuse));
        self.excuses.borrow_mut().extend(first);
        first.is_some()
    }

    pub fn messages(&self) -> u64 {
        self.world.network.traffic.sent.load(Ordering::Relaxed)
    }

    pub fn now(&self) -> Duration {
        self.world.now()
    }

    pub fn below(&self, end: usize) -> usize {
        self.world.chance().below(end as u64) as usize
    }

    pub fn pick<T: Clone>(&self, from: &[T]) -> T {
        self.world.chance().pick(from)
    }
}
