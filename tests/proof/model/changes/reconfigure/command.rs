//! A run of `redlockd reconfigure`: assess, seal, read, merge, write, verify, and commit or undo.
//!
//! The assessment sees all markers at one moment. Reads are not guarded. A write or a change of a
//! marker needs the exact marker that the run expects, so a marker that was sealed and restored
//! meanwhile looks unchanged.

use super::merge;
use super::scenario::{Bug, Invocation, Scenario};
use super::world::{Marker, NEW, NODES, OLD, Record, World, select};
use crate::model::changes::members;

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
enum Step {
    Seal,
    /// Replaces the seals of other runs, in order to undo them.
    TakeBack,
    /// Like `TakeBack`, but in the order of names.
    TakeBackByName,
    /// Holds the records so far. They are sorted, which saves states.
    Read([Record; NODES]),
    Write(Record),
    Commit,
    Undo,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
pub struct Run {
    stamp: u8,
    step: Step,
    /// The nodes that the step has not reached yet.
    todo: u8,
    /// The markers that the run will replace.
    expected: [Option<Marker>; NODES],
}

impl Run {
    /// Returns a run at the start of a step, which expects the present markers of its nodes.
    fn new(world: &World, stamp: u8, step: Step, todo: u8) -> Self {
        let mut expected = [None; NODES];
        if matches!(
            step,
            Step::Seal | Step::TakeBack | Step::TakeBackByName | Step::Commit
        ) {
            members(todo).for_each(|at| expected[at] = Some(world.nodes[at].marker));
        }
        Self {
            stamp,
            step,
            todo,
            expected,
        }
    }

    /// Returns whether the run has records that a release on a sealed node would not reach.
    pub fn has_read(&self, scenario: &Scenario) -> bool {
        match self.step {
            Step::Read(_) => self.todo != scenario.settings[OLD].list,
            Step::Write(_) | Step::Commit => true,
            _ => false,
        }
    }

    /// Notes that a node has a marker with a new run id or quarantine, which the run cannot expect.
    pub fn invalidate(&mut self, at: usize) {
        self.expected[at] = None;
    }

    fn own_seals(&self, scenario: &Scenario, world: &World) -> u8 {
        let is_own = |at: usize| world.nodes[at].marker.sealed_by() == Some(self.stamp);
        select(scenario.all(), is_own)
    }

    /// Returns whether all nodes still have this run's seal, their memory, and the quarantine of
    /// an early gateway. None can return once it is lost, so checking the nodes one by one shows the same.
    fn is_intact(&self, scenario: &Scenario, world: &World) -> bool {
        let nodes = to_seal(scenario);
        let may_have_voted = |at: usize| {
            let node = world.nodes[at];
            node.before.generation() == Some(NEW) && node.rewound(scenario).is_none()
        };
        self.own_seals(scenario, world) == nodes
            && members(nodes).all(|at| !world.nodes[at].has_restarted)
            && (scenario.has(Bug::ChecksQuarantineOnce) || !members(nodes).any(may_have_voted))
    }

    fn failed(&self, world: &World) -> Self {
        Self::new(world, self.stamp, Step::Undo, 0)
    }
}

/// Each action but the first names a run by its position in the scenario.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RunAction {
    Begin,
    Advance(usize),
    /// An error or a signal.
    Fail(usize),
    Undo(usize, usize),
    Skip(usize),
}

pub fn actions(scenario: &Scenario, world: &World, offer: &mut impl FnMut(RunAction)) {
    if world.runs_begun < scenario.runs.len() {
        offer(RunAction::Begin);
    }
    for (index, run) in world.runs.iter().enumerate() {
        let Some(run) = run else { continue };
        match run.step {
            Step::Undo => {
                for at in members(run.own_seals(scenario, world)) {
                    offer(RunAction::Undo(index, at));
                }
            }
            Step::Commit => {
                offer(RunAction::Advance(index));
                if scenario.has(Bug::UndoesAfterCommit) {
                    offer(RunAction::Fail(index));
                }
                if scenario.has(Bug::CommitSkips) {
                    offer(RunAction::Skip(index));
                }
            }
            _ => {
                offer(RunAction::Advance(index));
                offer(RunAction::Fail(index));
            }
        }
    }
}

pub fn apply(scenario: &Scenario, world: &mut World, action: RunAction) {
    match action {
        RunAction::Begin => {
            let index = world.runs_begun;
            let invocation = scenario.runs[index];
            if invocation == Invocation::LateRollback {
                world.runs.fill(None);
            }
            let stamp = if scenario.has(Bug::ReusesStamp) {
                1
            } else {
                index as u8 + 1
            };
            world.runs[index] = assess(scenario, world, invocation, stamp);
            world.runs_begun += 1;
        }
        RunAction::Advance(index) => {
            let run = world.runs[index].unwrap();
            world.runs[index] = advance(scenario, world, run);
        }
        RunAction::Fail(index) => {
            world.runs[index] = world.runs[index].map(|run| run.failed(world));
        }
        RunAction::Undo(_, at) => undo(scenario, world, at),
        RunAction::Skip(index) => {
            let run = world.runs[index].as_mut().unwrap();
            take_next(scenario, run);
        }
    }
    for index in 0..world.runs_begun {
        world.runs[index] = world.runs[index].filter(|run| match run.step {
            Step::Undo => run.own_seals(scenario, world) != 0,
            Step::Commit => run.todo != 0,
            _ => true,
        });
    }
}

/// Runs the command with `--from` to its end, while nothing else happens.
pub fn run_alone(scenario: &Scenario, world: &mut World, stamp: u8) {
    let mut next = assess(scenario, world, Invocation::WithFrom, stamp);
    while let Some(run) = next {
        next = advance(scenario, world, run);
    }
}

/// Decides what a run does about the markers that it sees. Returns `None` if it writes nothing.
fn assess(scenario: &Scenario, world: &World, invocation: Invocation, stamp: u8) -> Option<Run> {
    let [old, new] = scenario.settings;
    let visible = match invocation {
        Invocation::WithFrom => scenario.all(),
        Invocation::WithoutFrom => new.list,
        Invocation::Rollback | Invocation::LateRollback => old.list,
    };
    let begin = |step: Step, todo: u8| (todo != 0).then(|| Run::new(world, stamp, step, todo));
    let marker = |at: usize| world.nodes[at].marker;
    let has_new_settings = select(visible, |at| marker(at).generation() == Some(NEW));
    let sealed = world.sealed(visible);
    let decided = select(sealed, |at| {
        members(visible).any(|other| marker(other).committed_by() == marker(at).sealed_by())
            || (scenario.has(Bug::IgnoresStamp) && has_new_settings != 0)
    });
    // The hash in the markers confirms the old list only if all its nodes are candidates.
    let is_candidate = |at: usize| matches!(world.nodes[at].unsealed(), Marker::Old | Marker::None);
    let knows_old_list =
        invocation == Invocation::WithFrom || select(visible & old.list, is_candidate) == old.list;

    match invocation {
        Invocation::Rollback | Invocation::LateRollback if decided != 0 => None,
        Invocation::LateRollback => begin(Step::TakeBackByName, sealed),
        Invocation::Rollback => match scenario.bug {
            Some(Bug::RollsBackByName) => begin(Step::TakeBackByName, sealed),
            Some(Bug::ReadsTornMarkers) => {
                let first = first_in_order(scenario, visible)?;
                begin(Step::TakeBack, sealed & !(1 << first))
            }
            _ => begin(Step::TakeBack, sealed),
        },
        _ if decided != 0 => begin(Step::Commit, decided),
        _ if knows_old_list && passes_check(scenario, world) => {
            begin(Step::Seal, to_seal(scenario))
        }
        _ if knows_old_list
            || new.is_majority(has_new_settings)
            || scenario.has(Bug::UndoesWithoutOldList) =>
        {
            begin(Step::TakeBack, sealed)
        }
        _ => None,
    }
}

/// Returns whether each old node votes, each added node is unused or retired, and no record
/// outlasts the new `max_ttl`.
fn passes_check(scenario: &Scenario, world: &World) -> bool {
    let [old, new] = scenario.settings;
    let is_fit = |at: usize| {
        let node = world.nodes[at];
        let rewound = node.rewound(scenario);
        let marker = rewound.unwrap_or(node.unsealed());
        let has_fit_marker = if old.list & (1 << at) != 0 {
            marker == Marker::Old && (node.quarantine == 0 || rewound.is_some())
        } else {
            matches!(marker, Marker::None | Marker::Retired { .. })
        };
        has_fit_marker && !node.has_restarted
    };
    members(scenario.all()).all(is_fit) && world.longest(old.list) <= new.max_ttl
}

/// Performs the step on its next node, or goes on to the next step. Returns `None` if the run ends.
fn advance(scenario: &Scenario, world: &mut World, mut run: Run) -> Option<Run> {
    let [old, new] = scenario.settings;
    let stamp = run.stamp;
    let next = take_next(scenario, &mut run);
    let next = next.map(|(at, expected)| (at, expected == Some(world.nodes[at].marker)));
    // A run that reads in vain fails at once, because further reads would only add states.
    let may_use_reads = run.is_intact(scenario, world) || scenario.has(Bug::TrustsReads);

    match (run.step, next) {
        (Step::Seal | Step::TakeBack | Step::TakeBackByName, Some((at, true))) => {
            seal(scenario, world, at, stamp);
            if run.todo == 0 && run.step == Step::Seal {
                let nothing = [Record::default(); NODES];
                run = Run::new(world, stamp, Step::Read(nothing), old.list);
            } else if run.todo == 0 {
                run = run.failed(world);
            }
        }
        (Step::Read(mut records), Some((at, _))) if may_use_reads => {
            records[0] = world.nodes[at].record;
            if records[0].left > new.max_ttl && !scenario.has(Bug::ChecksLengthOnce) {
                return Some(run.failed(world));
            }
            records.sort_unstable();
            run.step = Step::Read(records);
        }
        (Step::Read(records), None) if may_use_reads => {
            let unused = NODES - old.list.count_ones() as usize;
            let merged = merge::merged(scenario, &records[unused..]);
            world.is_lease_lost |= old.is_majority(world.live(old.list)) && !merged.is_live();
            run = Run::new(world, stamp, Step::Write(merged), new.list);
        }
        (Step::Write(merged), Some((at, _)))
            if world.nodes[at].marker.sealed_by() == Some(stamp) =>
        {
            if merged.left > 0 || !scenario.has(Bug::KeepsDropped) {
                world.nodes[at].record = merged;
            }
        }
        (Step::Write(_), None) if run.is_intact(scenario, world) => {
            run = Run::new(world, stamp, Step::Commit, to_seal(scenario));
        }
        (Step::Commit, Some((at, true))) => commit(scenario, world, at),
        (Step::Commit, _) => return None,
        (Step::Undo, _) => {
            let at = members(run.own_seals(scenario, world)).next()?;
            undo(scenario, world, at);
        }
        _ => run = run.failed(world),
    }
    Some(run)
}

/// Removes the next node from a run's step, and returns it with the marker that the run expects.
fn take_next(scenario: &Scenario, run: &mut Run) -> Option<(usize, Option<Marker>)> {
    let at = match run.step {
        Step::TakeBackByName => members(run.todo).next(),
        _ => first_in_order(scenario, run.todo),
    }?;
    run.todo &= !(1 << at);
    Some((at, run.expected[at].take()))
}

/// Returns the first of these nodes in the order of seals and commits: nodes that leave, stay, are
/// added, and then by name.
fn first_in_order(scenario: &Scenario, nodes: u8) -> Option<usize> {
    let [old, new] = scenario.settings.map(|settings| settings.list);
    let mut groups = [old & !new, old & new, new & !old];
    if scenario.has(Bug::AddedNodesFirst) {
        groups.reverse();
    }
    let mut groups = groups.into_iter();
    groups.find_map(|group| members(group & nodes).next())
}

fn to_seal(scenario: &Scenario) -> u8 {
    if scenario.has(Bug::LeavingNotSealed) {
        scenario.settings[NEW].list
    } else {
        scenario.all()
    }
}

fn seal(scenario: &Scenario, world: &mut World, at: usize, stamp: u8) {
    let node = &mut world.nodes[at];
    node.before = if scenario.has(Bug::OverwritesBefore) {
        node.marker
    } else {
        node.unsealed()
    };
    node.marker = Marker::Sealed { stamp };
}

fn undo(scenario: &Scenario, world: &mut World, at: usize) {
    let node = &mut world.nodes[at];
    node.marker = std::mem::take(&mut node.before);
    if scenario.has(Bug::UndoIgnoresBefore) && node.marker != Marker::Old {
        node.marker = Marker::None;
    }
    node.has_restarted &= node.marker != Marker::None;
}

/// Commits a sealed node. New gateways start as soon as a majority of their list is committed.
fn commit(scenario: &Scenario, world: &mut World, at: usize) {
    let new = scenario.settings[NEW];
    let node = &mut world.nodes[at];
    let stamp = node.marker.sealed_by().unwrap();
    node.before = Marker::None;
    if scenario.starts_early {
        (node.quarantine, node.taken_over) = (0, None);
    }
    node.marker = if new.list & (1 << at) != 0 {
        Marker::New { stamp }
    } else {
        Marker::Retired { stamp }
    };
    node.has_restarted &= !scenario.has(Bug::CommitHidesRestart);

    let committed = select(new.list, |at| {
        world.nodes[at].marker.generation() == Some(NEW)
    });
    world.is_running[NEW] |= new.is_majority(committed);
    world.is_running[OLD] &= !scenario.stops_old_gateways;
}
