//! One test for each rule of `redlockd reconfigure` and `redlockd init --give-up-leases` that random
//! faults rarely reach. They run on simulated servers without gateways.

use std::assert_matches;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use redlockd::admin::reconfigure::{Failure, GiveUp, Outcome, Progress};
use redlockd::nodes::{Fault, Membership, NamedNodes, Node, Purpose};
use redlockd::protocol::node::disk::Durability;
use redlockd::protocol::node::{Acquire, Agreement, Command, Epoch, HandshakeRequest, Marker};
use redlockd::protocol::reconfigure::Refusal;
use redlockd::protocol::{AttemptId, Ballot, HolderLabels, LeaseCopy, Lifetime, Mode};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Change, Cluster};
use crate::simulation::address::Address;
use crate::simulation::link::{Link, LinkNode, Network};
use crate::simulation::scenario::Scenario;
use crate::simulation::server::{Data, Server};
use crate::support::{Chance, lease_id, lock_key, node_name};

const TTL: Duration = Duration::from_secs(60);
const MAX_TTL: Duration = Duration::from_secs(300);

/// The servers of a change. Those of the old list vote.
struct TestServers {
    change: Change,
    servers: Vec<Arc<Server>>,
    network: Arc<Network>,
    stop: CancellationToken,
}

impl TestServers {
    /// Returns the nodes of a new gateway with these settings.
    fn nodes_of_gateway(&self, agreement: Agreement) -> NamedNodes {
        let names = (0..self.servers.len()).map(node_name).collect();
        let membership = Arc::new(Membership::new(agreement, names));
        let is_alive = Arc::new(AtomicBool::new(true));
        let node = |(index, server)| {
            let (name, address) = (node_name(index), Address::new(server));
            let link = Link::new(
                index,
                name,
                agreement,
                &address,
                &membership,
                &self.network,
                &is_alive,
            );
            (node_name(index), Arc::new(LinkNode(link)) as Arc<dyn Node>)
        };
        self.servers.iter().enumerate().map(node).collect()
    }

    fn changing(old: Range<usize>, new: Cluster) -> Self {
        let mut chance = Chance::new(1);
        let mut scenario = Scenario::of(&mut chance);
        scenario.agreement.window = Duration::from_millis(100);
        let change = Change::new(&scenario, (old, MAX_TTL), new);
        let servers = (0..change.servers()).map(|_| Server::new(0, 0, false, true));
        let servers: Vec<_> = servers.collect();
        for index in change.old.servers.clone() {
            let request = HandshakeRequest {
                agreement: change.old.agreement,
                node: node_name(index).to_string(),
                fingerprint: String::new(),
                reference_us: servers[index].now_us(),
                durability: Durability::Volatile,
                confirmed: None,
                is_init: true,
                shortest_quarantine: Duration::ZERO,
                reclaims: false,
            };
            let response = servers[index].shake_hands(1, request);
            response.unwrap().verdict.unwrap();
        }
        let network = Arc::new(Network {
            traffic: Default::default(),
            scenario: Arc::new(scenario),
            chance: Arc::new(Mutex::new(chance)),
            is_calm: AtomicBool::new(true),
        });
        Self {
            change,
            servers,
            network,
            stop: CancellationToken::new(),
        }
    }

    /// Writes one lease to these servers.
    fn hold_on(&self, servers: Range<usize>) {
        let batch = [Arc::new(Command::Acquire(Acquire {
            key: lock_key("a"),
            lease: lease_id("holder").hash(),
            attempt: AttemptId(1),
            ballot: Ballot::from_micros(self.servers[0].now_us()),
            over: None,
            ttl: TTL,
            labels: HolderLabels::default(),
            lifetime: Lifetime::default(),
            mode: Mode::Exclusive,
            holds_back: Duration::ZERO,
            members: Arc::default(),
        }))];
        for index in servers {
            let epoch = Epoch::from(&self.marker(index).unwrap());
            self.servers[index].apply(1, &epoch, self.change.old.agreement, &batch);
            assert!(self.lease(index).is_some());
        }
    }

    fn lease(&self, index: usize) -> Option<LeaseCopy> {
        let server = &self.servers[index];
        let (_, mut leases) = server.copies(server.start()?)?.pop()?;
        leases.pop().map(|(_, copy)| copy)
    }

    fn marker(&self, index: usize) -> Option<Marker> {
        let marker = self.servers[index].marker();
        marker.map(|marker| marker.parse().unwrap())
    }

    fn markers(&self) -> Vec<Option<String>> {
        self.servers.iter().map(|server| server.marker()).collect()
    }

    fn is_sealed(&self, index: usize) -> bool {
        self.marker(index).is_some_and(|marker| marker.is_sealed())
    }

    fn is_committed(&self, index: usize) -> bool {
        let generation = self.marker(index).map(|marker| marker.agreement.generation);
        generation == Some(2) && !self.is_sealed(index)
    }

    async fn run(&self) -> Result<Outcome, Failure> {
        self.run_with(Progress::Sealing, || {}).await
    }

    /// Runs the command, and calls `act` whenever it begins `step`.
    async fn run_with(&self, step: Progress, act: impl Fn() + Sync) -> Result<Outcome, Failure> {
        let report = |progress: Progress| {
            if progress == step {
                act();
            }
        };
        let command = self.change.command(&self.servers, &self.network);
        command.run(&self.stop, &report).await
    }

    /// Returns the indices of all servers, in the order in which the condition becomes true.
    async fn order(&self, condition: impl Fn(usize) -> bool) -> Vec<usize> {
        let mut order = Vec::new();
        while order.len() < self.servers.len() {
            let next = || {
                (0..self.servers.len()).find(|index| !order.contains(index) && condition(*index))
            };
            until(|| next().is_some()).await;
            let index = next().unwrap();
            order.push(index);
        }
        order
    }
}

/// Polls faster than a call to a server takes.
async fn until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < TTL, "the condition never holds");
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_moves_to_the_new_nodes_after_old_ballots_have_expired() {
    let cluster = TestServers::changing(0..3, (3..6, MAX_TTL));
    cluster.hold_on(0..2);
    let ballot = cluster.lease(0).unwrap().ballot;
    let Ok(Outcome::Changed { leases: 1, pause }) = cluster.run().await else {
        panic!("the lease is not kept");
    };
    assert!(cluster.change.old.agreement.vote_lifetime() <= pause);
    for index in 3..6 {
        assert_eq!(cluster.lease(index).unwrap().ballot, ballot);
    }
    assert_eq!(cluster.marker(0).unwrap().node, "no longer n1");
}

#[tokio::test(start_paused = true)]
async fn nodes_that_leave_are_sealed_and_committed_first_and_added_ones_last() {
    // This order is the reverse of the names: n3 leaves, n2 stays, and n1 is added.
    let cluster = TestServers::changing(1..3, (0..2, MAX_TTL));
    let (outcome, seals, commits) = tokio::join!(
        cluster.run(),
        cluster.order(|index| cluster.is_sealed(index)),
        cluster.order(|index| cluster.is_committed(index))
    );
    outcome.unwrap();
    assert_eq!((seals, commits), (vec![2, 1, 0], vec![2, 1, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_loses_its_data_before_the_read_costs_no_other_node_its_lease() {
    let cluster = TestServers::changing(0..3, (0..5, MAX_TTL));
    cluster.hold_on(0..2);
    let flush = || cluster.servers[0].flush();
    let outcome = cluster.run_with(Progress::Copying, flush).await;
    assert!(outcome.is_err(), "{outcome:?}");
    assert!(cluster.lease(1).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_loses_its_data_after_the_write_prevents_the_commit() {
    let cluster = TestServers::changing(0..3, (0..5, MAX_TTL));
    cluster.hold_on(0..3);
    let before = cluster.markers();
    let flush = async {
        until(|| cluster.lease(4).is_some()).await;
        cluster.servers[4].flush();
    };
    let (outcome, ()) = tokio::join!(cluster.run(), flush);
    assert_matches!(outcome, Err(Failure::Undone(_)));
    assert_eq!(cluster.markers(), before);
}

#[tokio::test(start_paused = true)]
async fn a_stop_before_the_commit_restores_every_marker() {
    let cluster = TestServers::changing(0..3, (1..4, MAX_TTL));
    let before = cluster.markers();
    let stop = || cluster.stop.cancel();
    let outcome = cluster.run_with(Progress::Copying, stop).await;
    assert_eq!(outcome, Err(Failure::Undone(Refusal::Interrupted)));
    assert_eq!(cluster.markers(), before);
}

#[tokio::test(start_paused = true)]
async fn a_commit_waits_for_a_dead_node_and_neither_skips_it_nor_undoes() {
    let cluster = TestServers::changing(0..3, (0..5, MAX_TTL));
    let outage = async {
        until(|| cluster.is_committed(0)).await;
        cluster.servers[2].die();
        sleep(Duration::from_secs(5)).await;
        assert!(cluster.is_sealed(3) && cluster.is_sealed(4));
        cluster.servers[2].come_back(Data::All);
    };
    let (outcome, ()) = tokio::join!(cluster.run(), outage);
    assert_eq!(outcome, Ok(Outcome::Finished));
    assert!((0..5).all(|index| cluster.is_committed(index)));
}

#[tokio::test(start_paused = true)]
async fn max_ttl_is_not_lowered_below_what_a_lease_has_left() {
    let cluster = TestServers::changing(0..3, (0..3, TTL / 2));
    cluster.hold_on(0..3);
    let before = cluster.markers();
    let outcome = cluster.run().await;
    let is_refused = matches!(outcome, Err(Failure::Refused(Refusal::LongLeases { .. })));
    assert!(is_refused, "{outcome:?}");
    assert_eq!(cluster.markers(), before);
}

#[tokio::test(start_paused = true)]
async fn giving_up_leaves_every_remembered_lease_on_all_nodes_as_ended() {
    let cluster = TestServers::changing(0..3, (0..3, MAX_TTL));
    cluster.hold_on(0..1);
    let (old, network) = (&cluster.change.old, &cluster.network);
    for server in &cluster.servers {
        server.come_back(Data::All);
    }
    let nodes = cluster.nodes_of_gateway(old.agreement);
    let give_up = GiveUp {
        agreement: old.agreement,
        clock_jump_margin: Duration::ZERO,
        lock_prefix: String::new(),
    };
    let servers = cluster
        .change
        .connections(&old.servers, &cluster.servers, network);
    let began = Instant::now();
    give_up.run(&servers, &nodes).await.unwrap();
    assert!(old.agreement.vote_lifetime() <= began.elapsed());
    assert!(give_up.waiting(&servers).await.unwrap().is_empty());
    for index in 0..3 {
        let lease = cluster.lease(index).unwrap();
        assert!(lease.lifetime.is_over(lease.left.as_millis() as u64));
        assert!(TTL <= lease.left + began.elapsed());
    }
}

/// Surveys all nodes as a gateway does at its start, and returns for each whether it is refused.
async fn are_refused(nodes: &NamedNodes) -> Vec<bool> {
    join_all(nodes.iter().map(|(_, node)| node.survey())).await;
    let probes = join_all(nodes.iter().map(|(_, node)| node.probe(Purpose::Vote))).await;
    probes
        .iter()
        .map(|probe| matches!(probe, Err(Fault::Refused(_))))
        .collect()
}

/// Rule 35
#[tokio::test(start_paused = true)]
async fn a_gateway_with_a_new_generation_and_other_settings_waits_for_every_node() {
    let cluster = TestServers::changing(0..3, (0..3, 2 * MAX_TTL));
    let (nodes, before) = (
        cluster.nodes_of_gateway(cluster.change.new.agreement),
        cluster.markers(),
    );
    cluster.servers[2].die();
    assert_eq!(are_refused(&nodes).await, [true, true, false]);
    cluster.servers[2].come_back(Data::All);
    assert_eq!(cluster.markers(), before);
    assert_eq!(are_refused(&nodes).await, [false; 3]);
    assert_ne!(cluster.markers(), before);
}

/// Rule 57
#[tokio::test(start_paused = true)]
async fn empty_servers_are_left_alone_while_a_node_has_other_settings() {
    let cluster = TestServers::changing(0..3, (0..3, MAX_TTL));
    cluster.servers[1..]
        .iter()
        .for_each(|server| server.flush());
    let (same, before) = (cluster.change.old.agreement, cluster.markers());
    let other = Agreement {
        max_ttl: 2 * MAX_TTL,
        ..same
    };
    assert_eq!(
        are_refused(&cluster.nodes_of_gateway(other)).await,
        [true; 3]
    );
    assert_eq!(cluster.markers(), before);
    assert_eq!(
        are_refused(&cluster.nodes_of_gateway(same)).await,
        [false; 3]
    );
}
