//! Deterministic simulation of the real engine and the real node rules, on a clock that jumps from
//! event to event.
//!
//! Gateways, servers, network and clients share one thread. Every choice is drawn from the seed, so
//! a seed always gives the same history. `TEST_SEEDS` sets the number of seeds, `TEST_SEED` the
//! first one, or the only one.
//!
//! ```sh
//! TEST_SEEDS=1000000 tests/proof/run simulation::seeds --nocapture
//! TEST_SEED=4711 tests/proof/run simulation::seeds --nocapture
//! ```

mod address;
mod client;
mod faults;
mod flap;
mod link;
mod liveness;
mod messages;
mod reconfigure;
mod scenario;
mod server;
mod uptime;
mod world;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redlockd::ops::metrics::Metrics;
use scenario::{Fault, Scenario};
use world::World;

use crate::support::history::{Counts, History, Wrong};
use crate::support::{Chance, node_name, number_from, on_all_processors};

/// The number of seeds if the environment sets none.
const SEEDS: u64 = 300;

/// The result of some seeds.
#[derive(Default)]
struct Summary {
    seeds: u64,
    counts: Counts,
    problems: Vec<Problem>,
    /// How often a lease was restored on a node that had lost it.
    restored: u64,
    /// How often a node voted before its quarantine was over.
    rejoins: u64,
    /// How often a gateway followed the address of the first node to another server.
    followed: u64,
}

struct Problem {
    seed: u64,
    text: String,
    /// Two leases were valid at the same time.
    is_overlap: bool,
}

impl Summary {
    fn add(&mut self, seed: u64, outcome: Result<History, String>) {
        self.seeds += 1;
        match outcome {
            Ok(history) => {
                self.counts += history.counts();
                self.problems
                    .extend(history.violations().iter().map(|violation| Problem {
                        seed,
                        text: violation.to_string(),
                        is_overlap: violation.wrong == Wrong::Overlap,
                    }));
            }
            Err(text) => self.problems.push(Problem {
                seed,
                text,
                is_overlap: false,
            }),
        }
    }

    fn merge(mut self, other: Self) -> Self {
        self.seeds += other.seeds;
        self.counts += other.counts;
        self.problems.extend(other.problems);
        self.restored += other.restored;
        self.rejoins += other.rejoins;
        self.followed += other.followed;
        self
    }

    /// Returns whether only one seed ran. Its history need not have every kind of event.
    fn is_replay(&self) -> bool {
        self.seeds == 1
    }

    fn line(&self, name: &str) -> String {
        format!(
            "{name}: {} seeds, {}, {} leases restored, {} rejoins, {} violations",
            self.seeds,
            self.counts,
            self.restored,
            self.rejoins,
            self.problems.len()
        )
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, text, .. } = self;
        write!(f, "seed {seed}, repeated by TEST_SEED={seed}: {text}")
    }
}

fn run(
    seed: u64,
    metrics: &Arc<Metrics>,
    alter: impl Fn(&mut Scenario),
) -> Result<History, String> {
    let mut chance = Chance::new(seed);
    let mut scenario = Scenario::of(&mut chance);
    alter(&mut scenario);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(World::run(scenario, chance, Arc::clone(metrics)))
}

/// Returns the first seed and the number of seeds that the environment asks for.
fn chosen_seeds() -> (u64, u64) {
    match (number_from("TEST_SEED"), number_from("TEST_SEEDS")) {
        (Some(seed), None) => (seed, 1),
        (first, seeds) => (first.unwrap_or(1), seeds.unwrap_or(SEEDS)),
    }
}

/// Works like [`chosen_seeds`], for a special scenario. It gets a tenth of the seeds, but at least
/// 40 if there are as many.
fn share_of_seeds() -> (u64, u64) {
    let (first, seeds) = chosen_seeds();
    (first, seeds.div_ceil(10).max(seeds.min(40)))
}

/// Runs these seeds on all processors.
fn run_all(first: u64, seeds: u64, alter: impl Fn(&mut Scenario) + Sync) -> Summary {
    run_each(first, seeds, |_, scenario| alter(scenario))
}

/// Works like [`run_all`], and also passes the seed to `alter`.
fn run_each(first: u64, seeds: u64, alter: impl Fn(u64, &mut Scenario) + Sync) -> Summary {
    let next = AtomicU64::new(first);
    let work = || {
        let metrics = Arc::new(Metrics::new().unwrap());
        let mut summary = Summary::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if first + seeds <= seed {
                summary.restored = metrics.leases_restored.get();
                summary.rejoins = metrics.rejoins.get();
                summary.followed = metrics.node(node_name(0).as_str()).address_changes.get();
                return summary;
            }
            summary.add(seed, run(seed, &metrics, |scenario| alter(seed, scenario)));
        }
    };
    on_all_processors(work)
        .into_iter()
        .fold(Summary::default(), Summary::merge)
}

#[test]
fn seeds_keep_every_promise() {
    let (first, seeds) = chosen_seeds();
    let summary = run_all(first, seeds, |_| {});
    println!("{}", summary.line("simulation"));
    if let Some(problem) = summary.problems.first() {
        panic!("{problem}");
    }
}

#[test]
fn a_seed_always_gives_the_same_history() {
    let metrics = Arc::new(Metrics::new().unwrap());
    for seed in 1..=10 {
        let [once, again] = [(); 2].map(|()| format!("{:?}", run(seed, &metrics, |_| {})));
        assert_eq!(once, again, "seed {seed}");
    }
}

/// Leases may overlap while clocks jump without a margin. Fencing tokens still increase, so
/// resources can rely on them.
#[test]
fn tokens_grow_even_if_clocks_jump_without_a_margin() {
    let jumping = |scenario: &mut Scenario| {
        scenario.clock_jump_margin = Duration::ZERO;
        // A node keeps voting after a jump within the window, which here can skip a whole lease.
        scenario.agreement.window = Duration::from_secs(1);
        scenario.agreement.max_ttl = Duration::from_millis(400);
        scenario.ttl_ms = 300..400;
        (scenario.locks, scenario.clients, scenario.skew_us) = (1, 8, 0);
        // One jump frees a lease that only two of three nodes have.
        scenario.nodes = 3;
        scenario.faults = vec![Fault::Jump, Fault::Cut, Fault::Cut];
        scenario.fault_every = Duration::from_millis(120);
        scenario.length = Duration::from_secs(2);
    };
    let (first, seeds) = chosen_seeds();
    let summary = run_all(first, if seeds == 1 { 1 } else { 600 }, jumping);
    println!("{}", summary.line("simulation without a margin"));
    if let Some(problem) = summary.problems.iter().find(|problem| !problem.is_overlap) {
        panic!("{problem}");
    }
    assert!(
        summary.is_replay() || !summary.problems.is_empty(),
        "no clock jumped so far that it mattered"
    );
}

/// Proves that the simulation can find violations: without a quarantine, servers vote immediately
/// after they have lost their locks.
#[test]
fn without_a_quarantine_the_simulation_breaks_the_promises() {
    let forgetful = |scenario: &mut Scenario| {
        scenario.quarantine = false;
        scenario.faults = vec![Fault::CrashEmpty, Fault::Flush];
        scenario.fault_every = Duration::from_millis(40);
    };
    let summary = run_all(1, 100, forgetful);
    println!("{}", summary.line("simulation without quarantine"));
    assert!(summary.problems.len() > 10, "{}", summary.line("only"));
}

#[test]
fn gateways_follow_an_address_that_moves_and_keep_every_promise() {
    let (first, seeds) = share_of_seeds();
    let summary = run_all(first, seeds, Scenario::let_an_address_move);
    let line = summary.line("simulation with moving addresses");
    println!("{line}, {} moves followed", summary.followed);
    if let Some(problem) = summary.problems.first() {
        panic!("{problem}");
    }
    assert!(summary.is_replay() || seeds <= summary.followed && summary.rejoins > 0);
}

#[test]
fn gateways_that_keep_their_connections_break_the_promises_when_an_address_moves() {
    let summary = run_all(1, 120, |scenario| {
        scenario.let_an_address_move();
        scenario.follows = false;
    });
    println!("{}", summary.line("simulation without following"));
    assert!(summary.problems.iter().any(|problem| problem.is_overlap));
}

#[test]
fn gateways_notice_restored_disks_and_keep_every_promise() {
    let (first, seeds) = share_of_seeds();
    let summary = run_all(first, seeds, Scenario::let_disks_be_restored);
    println!("{}", summary.line("simulation with restored disks"));
    if let Some(problem) = summary.problems.first() {
        panic!("{problem}");
    }
    assert!(summary.is_replay() || summary.rejoins > 0);
}

#[test]
fn gateways_that_trust_restored_disks_break_the_promises() {
    let summary = run_all(1, 40, |scenario| {
        scenario.let_disks_be_restored();
        scenario.confirms_marks = false;
    });
    println!("{}", summary.line("simulation that trusts restored disks"));
    assert!(summary.problems.iter().any(|problem| problem.is_overlap));
}

#[test]
fn gateways_pause_after_a_step_of_all_clocks_and_keep_every_promise() {
    let (first, seeds) = share_of_seeds();
    let summary = run_all(first, seeds, Scenario::let_clocks_step);
    println!("{}", summary.line("simulation with clock steps"));
    if let Some(problem) = summary.problems.first() {
        panic!("{problem}");
    }
}

#[test]
fn gateways_that_sleep_do_not_pause_and_keep_every_promise() {
    let (first, seeds) = share_of_seeds();
    let summary = run_all(first, seeds, Scenario::let_gateways_sleep);
    println!("{}", summary.line("simulation with sleeping gateways"));
    if let Some(problem) = summary.problems.first() {
        panic!("{problem}");
    }
}
