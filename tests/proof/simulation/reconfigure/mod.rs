//! Runs the real `redlockd reconfigure` among the faults. Runs are killed, stopped and raced by
//! rivals, and repeated until one succeeds. Then the gateways restart with the new settings.

mod connection;
mod rules;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use connection::Connection;
use redlockd::admin::reconfigure::{Progress, Reconfiguration, Servers, Source};
use redlockd::nodes::Maintenance;
use redlockd::protocol::node::Agreement;
use redlockd::protocol::reconfigure::{Layout, Request};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::link::Network;
use super::scenario::{Scenario, Settings};
use super::server::Server;
use super::world::World;
use super::{run_all, run_each, share_of_seeds};
use crate::support::node_name;

/// The longest TTL that clients use. It fits the settings before and after every change.
const SHORT: Duration = Duration::from_millis(3500);
const LONG: Duration = Duration::from_secs(5);
/// A run is killed after this time, because it would wait two minutes for a rival that is dead.
const LONGEST_RUN: Duration = Duration::from_secs(2);

/// The servers and the `max_ttl` of a cluster.
type Cluster = (Range<usize>, Duration);

/// Each cluster before and after its change.
const CHANGES: [(Cluster, Cluster); 6] = [
    ((0..3, SHORT), (0..5, SHORT)),
    ((0..5, SHORT), (0..3, SHORT)),
    ((0..3, SHORT), (3..6, SHORT)),
    ((0..3, SHORT), (0..3, LONG)),
    ((0..3, LONG), (0..3, SHORT)),
    ((0..3, SHORT), (1..4, LONG)),
];

/// A change of the settings.
#[derive(Clone, Debug)]
pub struct Change {
    pub old: Settings,
    new: Settings,
    /// Breaks the copy. Set only to prove that the history then shows violations.
    drops_locks: bool,
    /// Counts the changes that have succeeded while clients and faults were active.
    completed: Arc<AtomicU64>,
}

impl Change {
    fn new(scenario: &Scenario, old: Cluster, new: Cluster) -> Self {
        let settings = |generation, (servers, max_ttl): Cluster| Settings {
            agreement: Agreement {
                generation,
                max_ttl,
                window: scenario.agreement.window,
                cluster: layout(&servers, scenario).hash(),
            },
            servers,
        };
        Self {
            old: settings(1, old),
            new: settings(2, new),
            drops_locks: false,
            completed: Arc::default(),
        }
    }

    /// Returns the number of servers on both lists together.
    fn servers(&self) -> usize {
        self.old.servers.end.max(self.new.servers.end)
    }

    /// Adds the change to a scenario, and makes faults rare enough that all nodes often respond.
    fn add_to(self, scenario: &mut Scenario) {
        scenario.nodes = self.servers();
        scenario.clients = scenario.clients.min(8);
        scenario.length = Duration::from_secs(9);
        // Many leases outlast the pause.
        scenario.agreement.max_ttl = SHORT;
        scenario.ttl_ms.end = SHORT.as_millis() as u64 + 1;
        scenario.lost_one_in *= 10;
        scenario.slow_one_in *= 5;
        // The command refuses clocks that are a window apart.
        scenario.skew_us /= 4;
        scenario.fault_every *= 4;
        scenario.change = Some(self);
    }

    /// Runs the command until it succeeds or the clients stop.
    pub async fn make(&self, world: &World) {
        pause(world, 2000).await;
        while !world.is_over() {
            let has_rival = world.chance().one_in(4);
            let rival = async {
                if has_rival {
                    pause(world, 600).await;
                    self.run_and_restart(world).await;
                }
            };
            tokio::join!(self.run_and_restart(world), rival);
            if world.settings() == self.new {
                return;
            }
            pause(world, 300).await;
        }
    }

    /// Runs the command once, and restarts the gateways if it is the first run that succeeds.
    async fn run_and_restart(&self, world: &World) {
        if self.run_with_faults(world).await && world.settings() != self.new {
            let is_in_time = !world.is_over();
            self.completed
                .fetch_add(u64::from(is_in_time), Ordering::Relaxed);
            world.restart_gateways(self.new.clone()).await;
        }
    }

    /// Runs the command, and may kill or stop it soon after one of its steps has begun. Returns
    /// whether it has succeeded.
    async fn run_with_faults(&self, world: &World) -> bool {
        let wait_ms = self.old.agreement.vote_lifetime().as_millis() as u64;
        let (step, within_ms) = world.chance().pick(&[
            (Progress::Sealing, 25),
            (Progress::Sealing, wait_ms),
            (Progress::Copying, 20),
            (Progress::Committing, 25),
        ]);
        let is_interrupted = world.chance().one_in(2);
        let is_killed = !world.chance().one_in(3);
        let (stop, reached) = (CancellationToken::new(), Notify::new());
        let report = |progress: Progress| {
            if is_interrupted && progress == step {
                reached.notify_one();
            }
        };
        let kill = async {
            reached.notified().await;
            pause(world, within_ms).await;
            if !is_killed {
                stop.cancel();
                sleep(LONGEST_RUN).await;
            }
        };
        let command = self.command(&world.servers, &world.network);
        tokio::select! {
            biased;
            () = kill => false,
            ran = timeout(LONGEST_RUN, command.run(&stop, &report)) => matches!(ran, Ok(Ok(_))),
        }
    }

    /// Runs the command on the calm network. Fails if the change cannot be completed.
    pub async fn finish(&self, world: &World) -> Result<(), String> {
        let deadline = Instant::now() + 6 * LONG;
        loop {
            let command = self.command(&world.servers, &world.network);
            let stop = CancellationToken::new();
            let ran = timeout(LONGEST_RUN, command.run(&stop, &|_| {})).await;
            if world.settings() == self.new {
                // This run has only removed seals that came back with old data.
                return Ok(());
            }
            if matches!(ran, Ok(Ok(_))) {
                world.restart_gateways(self.new.clone()).await;
                return Ok(());
            }
            if deadline < Instant::now() {
                return Err(format!("the change cannot be completed: {ran:?}"));
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns a run of the command. It has `--from` only if nodes leave.
    fn command(&self, servers: &[Arc<Server>], network: &Arc<Network>) -> Reconfiguration {
        let (old, new) = (&self.old.servers, &self.new.servers);
        let has_from = old.clone().any(|server| !new.contains(&server));
        let nonce = network.chance.lock().unwrap().below(1000);
        Reconfiguration {
            request: Request {
                agreement: self.new.agreement,
                layout: layout(new, &network.scenario),
                from: has_from.then(|| layout(old, &network.scenario)),
            },
            nodes: self.connections(new, servers, network),
            source: if has_from {
                Source::Nodes(self.connections(old, servers, network))
            } else {
                Source::Markers(None)
            },
            nonce,
        }
    }

    fn connections(
        &self,
        list: &Range<usize>,
        servers: &[Arc<Server>],
        network: &Arc<Network>,
    ) -> Servers {
        let connection = |index: usize| {
            let connection = Connection::new(&servers[index], network, self.drops_locks);
            (
                node_name(index),
                Arc::new(connection) as Arc<dyn Maintenance>,
            )
        };
        list.clone().map(connection).collect()
    }
}

fn layout(servers: &Range<usize>, scenario: &Scenario) -> Layout {
    let names = servers.clone().map(|index| node_name(index).to_string());
    Layout {
        names: names.collect(),
        lock_prefix: String::new(),
        clock_jump_margin: scenario.clock_jump_margin,
        trusts_persistence: false,
    }
}

async fn pause(world: &World, longest_ms: u64) {
    let pause = Duration::from_millis(world.chance().below(longest_ms));
    sleep(pause).await;
}

#[test]
fn changes_among_faults_keep_every_promise() {
    let (first, seeds) = share_of_seeds();
    let change_of = |seed: u64| CHANGES[seed as usize % CHANGES.len()].clone();
    let completed = Arc::new(AtomicU64::new(0));
    let summary = run_each(first, seeds, |seed, scenario| {
        let (old, new) = change_of(seed);
        let change = Change {
            completed: Arc::clone(&completed),
            ..Change::new(scenario, old, new)
        };
        change.add_to(scenario);
    });
    if let Some(problem) = summary.problems.first() {
        panic!("{:?}, {problem}", change_of(problem.seed));
    }
    let completed = completed.load(Ordering::Relaxed);
    let line = summary.line("simulation with changes");
    println!("{line}, {completed} changes completed among the faults");
    assert!(summary.seeds / 4 <= completed, "only {completed} changes");
}

#[test]
fn a_change_that_drops_the_locks_breaks_the_promises() {
    let summary = run_all(1, 20, |scenario| {
        let change = Change {
            drops_locks: true,
            ..Change::new(scenario, (0..3, SHORT), (3..6, SHORT))
        };
        change.add_to(scenario);
        scenario.ttl_ms.start = scenario.ttl_ms.start.max(3000);
        scenario.faults.clear();
    });
    println!("{}", summary.line("simulation without a copy"));
    assert!(summary.problems.iter().any(|problem| problem.is_overlap));
}
