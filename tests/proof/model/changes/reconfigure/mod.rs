//! `redlockd reconfigure` and `redlockd init --give-up-leases`, beside gateways and restarts.
//!
//! The model follows one lease of one lock. A run of a command works node by node, in any order
//! with everything else. It may pause for any time or forever, and later runs begin meanwhile.

mod command;
mod gateway;
mod give_up;
mod merge;
mod rows;
mod scenario;
mod world;

use stateright::{Checker, Model, Property};

use super::members;
use command::RunAction;
use gateway::Request;
use give_up::GiveUpAction;
use scenario::Scenario;
use world::{Disk, Marker, NEW, OLD, World, select};

const EXCLUSION: &str = "no gateway finds the lock free while its holder relies on the lease";
const STAYS_ENDED: &str = "a lease cannot be extended after its release, or after another grant";
const KEEPS_LEASE: &str = "the merge keeps a lease live that a majority of the old list has live";
const RECOVERS: &str = "running the command again completes the change, or removes all seals";
const STAYS_RETIRED: &str = "an undo retires a node again that was retired";
const RESUMES: &str = "a run in the quarantine of an early gateway completes the change";
const COMPLETES: &str = "some run commits all new nodes";

#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    Run(RunAction),
    GiveUp(GiveUpAction),
    /// A generation, and what one of its gateways does.
    Gateway(usize, Request),
    StartNewGateways,
    Restart(usize, Disk),
    Tick,
}

impl Model for Scenario {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        command::actions(self, world, &mut |action| actions.push(Action::Run(action)));
        give_up::actions(self, world, &mut |action| {
            actions.push(Action::GiveUp(action))
        });
        for generation in world.generations() {
            let mut offer = |request| actions.push(Action::Gateway(generation, request));
            gateway::requests(self, world, generation, &mut offer);
        }
        if self.starts_early && !world.is_running[NEW] {
            actions.push(Action::StartNewGateways);
        }
        if world.restarts < self.restarts {
            let used = select(self.all(), |at| world.nodes[at].marker != Marker::None);
            for at in members(used) {
                let disks = [Disk::Empty, Disk::WithoutLease, Disk::WithLease];
                actions.extend(disks.map(|disk| Action::Restart(at, disk)));
            }
            let old = members(used & self.settings[OLD].list);
            actions.extend(old.map(|at| Action::Restart(at, Disk::BeforeTheChange)));
        }
        actions.push(Action::Tick);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::Run(action) => command::apply(self, &mut world, action),
            Action::GiveUp(action) => give_up::apply(self, &mut world, action),
            Action::Gateway(generation, request) => {
                gateway::apply(self, &mut world, generation, request);
            }
            Action::StartNewGateways => world.is_running = [!self.stops_old_gateways, true],
            Action::Restart(at, disk) => world.restart(self, at, disk),
            Action::Tick => world.tick(),
        }
        world.on_disk = if world.restarts < self.restarts {
            world.on_disk.max(world.longest(self.all()))
        } else {
            0
        };
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(EXCLUSION, excludes),
            Property::always(STAYS_ENDED, stays_ended),
            Property::always(KEEPS_LEASE, |_, world: &World| !world.is_lease_lost),
            Property::always(STAYS_RETIRED, stays_retired),
        ];
        if self.starts_early {
            properties.push(Property::always(RESUMES, resumes));
        }
        if !self.runs.is_empty() {
            properties.push(Property::always(RECOVERS, recovers));
            properties.push(Property::sometimes(COMPLETES, completes));
        }
        // With only the property that must fail, the search ends at its first violation.
        properties.retain(|property| self.breaks.is_none_or(|name| name == property.name));
        properties
    }
}

fn excludes(scenario: &Scenario, world: &World) -> bool {
    let finds_free = |generation: usize| {
        let free = world.free(world.voters(scenario, generation));
        scenario.settings[generation].is_majority(free)
    };
    world.validity == 0 || !world.generations().any(finds_free)
}

fn stays_ended(scenario: &Scenario, world: &World) -> bool {
    let finds_live = |generation: usize| {
        let live = world.live(world.voters(scenario, generation));
        scenario.settings[generation].is_majority(live)
    };
    !world.has_ended || !world.generations().any(finds_live)
}

fn stays_retired(scenario: &Scenario, world: &World) -> bool {
    world.restarts > 0 || members(scenario.retired).all(|at| world.nodes[at].marker != Marker::None)
}

/// Kills all runs, and runs the command twice more. The first may only finish a commit, and the
/// second then takes back the seals of other runs. The change must be complete unless a restart or
/// an early gateway is a reason to refuse it.
fn recovers(scenario: &Scenario, world: &World) -> bool {
    // The markers go through the same states without a lease, so this subset is enough.
    if world.is_granted {
        return true;
    }
    let mut world = world.clone();
    for stamp in [u8::MAX - 1, u8::MAX] {
        command::run_alone(scenario, &mut world, stamp);
    }
    if world.restarts > 0 || scenario.starts_early {
        world.sealed(scenario.all()) == 0
    } else {
        members(scenario.all()).all(|at| world.nodes[at].marker.committed_by().is_some())
    }
}

/// Runs the command once, if only an early gateway has disturbed the nodes.
fn resumes(scenario: &Scenario, world: &World) -> bool {
    let is_early = |at: usize| {
        world.nodes[at].marker == Marker::New { stamp: 0 } && world.nodes[at].quarantine > 0
    };
    let is_undisturbed = world.restarts == 0 && world.runs_begun == 0;
    if !is_undisturbed || !members(scenario.settings[NEW].list).all(is_early) {
        return true;
    }
    let mut world = world.clone();
    command::run_alone(scenario, &mut world, u8::MAX);
    completes(scenario, &world)
}

fn completes(scenario: &Scenario, world: &World) -> bool {
    members(scenario.settings[NEW].list).all(|at| world.nodes[at].marker.committed_by().is_some())
}

/// Explores each row, and prints the counterexample of each unexpected violation.
fn check(rows: Vec<Scenario>) {
    let mut wrong = Vec::new();
    for row in rows {
        let name = row.to_string();
        let expected = row.breaks.or((!row.runs.is_empty()).then_some(COMPLETES));
        let checker = row.checker().spawn_bfs().join();
        let states = checker.unique_state_count();
        println!("model of changes: {name}: {states} states");
        let mut discoveries = checker.discoveries();
        if let Some(property) = expected
            && discoveries.remove(property).is_none()
        {
            wrong.push(format!("{name}: found no trace for \"{property}\""));
        }
        for (property, path) in discoveries {
            let trace = path.into_actions();
            wrong.push(format!("{name}: \"{property}\" fails after {trace:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn a_change_keeps_the_lease_and_grants_no_second_one() {
    check(rows::safe());
}

#[test]
fn each_rule_of_a_change_is_needed() {
    check(rows::broken_rules());
}

#[test]
fn giving_up_leases_keeps_what_any_node_remembers() {
    check(rows::giving_up());
}

#[test]
fn a_change_needs_its_assumptions() {
    check(rows::broken_assumptions());
}

/// Explores the rows that take too long for every test run.
pub fn check_large() {
    check(rows::large());
}
