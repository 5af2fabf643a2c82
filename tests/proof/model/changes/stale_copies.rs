//! Rule 56: a sweep removes the copies of a lease that has ended on a majority.
//!
//! The sweep asks the nodes one by one. Meanwhile the holder extends or releases its lease, repairs
//! copy it, records expire, and a node restarts and learns a reservation in its place.

use stateright::{Model, Property};

use super::{failures, majorities, members};

const NODES: usize = 3;
const ALL: u8 = 0b111;
const LONG: u8 = 3;
/// How long a release mark lasts. It is longer than a call.
const MARK: u8 = 2;
const EXCLUSION: &str = "exclusion";
const REMOVES: &str = "a copy is removed";

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    /// The sweep reads each node once, and leaves no release mark.
    TrustsOneRead,
    /// A node with a learned reservation counts as lacking the lease.
    IgnoresReservations,
    /// One node that lacks the lease is enough.
    CountsTooFew,
}

struct StaleCopies(Option<Bug>);

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Node {
    left: u8,
    is_reservation: bool,
    mark: u8,
}

impl Node {
    fn is_live(self) -> bool {
        self.left > 0 && !self.is_reservation
    }
}

/// The step of the sweep, with the nodes that it has yet to ask.
#[derive(Clone, Copy, Debug, Hash, PartialEq)]
enum Step {
    Bar { todo: u8, has_ticked: bool },
    Inspect(u8),
    Remove(u8),
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct World {
    nodes: [Node; NODES],
    /// How long the holder still relies on its lease.
    validity: u8,
    step: Step,
    /// The nodes that lack the lease, as far as the sweep knows.
    lacking: u8,
    may_restart: bool,
    has_removed: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    /// The nodes that an extension reaches, and its TTL.
    Extend(u8, u8),
    Release(u8),
    Repair(usize),
    Rejoin(usize),
    Sweep(usize),
    Tick,
}

impl World {
    fn live(&self) -> u8 {
        members(ALL)
            .filter(|at| self.nodes[*at].is_live())
            .map(|at| 1 << at)
            .sum()
    }

    fn longest(&self, nodes: u8) -> u8 {
        members(nodes)
            .map(|at| self.nodes[at].left)
            .max()
            .unwrap_or(0)
    }
}

impl StaleCopies {
    fn sweep(&self, world: &mut World, at: usize) {
        let (node, bit) = (&mut world.nodes[at], 1 << at);
        let (Step::Bar { todo, .. } | Step::Inspect(todo) | Step::Remove(todo)) = &mut world.step;
        *todo &= !bit;
        match world.step {
            Step::Bar { .. } if self.0 == Some(Bug::TrustsOneRead) => {
                world.lacking |= if node.left == 0 { bit } else { 0 };
            }
            Step::Bar { .. } => {
                node.mark = MARK;
                world.lacking |= if node.is_live() { 0 } else { bit };
            }
            Step::Inspect(_) if node.left > 0 => world.lacking &= !bit,
            Step::Remove(_) if node.is_live() => (node.left, world.has_removed) = (0, true),
            Step::Inspect(_) | Step::Remove(_) => {}
        }
        if let Step::Bar { todo: 0, .. } = world.step {
            let skips = matches!(self.0, Some(Bug::TrustsOneRead | Bug::IgnoresReservations));
            world.step = Step::Inspect(if skips { 0 } else { world.lacking });
        }
        if world.step == Step::Inspect(0) {
            let blocking = if self.0 == Some(Bug::CountsTooFew) {
                1
            } else {
                2
            };
            let is_stale = world.lacking.count_ones() >= blocking;
            world.step = Step::Remove(if is_stale { ALL & !world.lacking } else { 0 });
        }
    }
}

impl Model for StaleCopies {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let held = Node {
            left: 1,
            ..Node::default()
        };
        vec![World {
            nodes: [held; NODES],
            validity: 1,
            step: Step::Bar {
                todo: ALL,
                has_ticked: false,
            },
            lacking: 0,
            may_restart: true,
            has_removed: false,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        let live = world.live();
        for set in (1..=ALL).filter(|set| set & !live == 0) {
            actions.extend([Action::Extend(set, 1), Action::Extend(set, LONG)]);
        }
        actions.extend(majorities(ALL).map(Action::Release));
        if live.count_ones() >= 2 {
            let unmarked = members(ALL & !live).filter(|at| world.nodes[*at].mark == 0);
            actions.extend(unmarked.map(Action::Repair));
        }
        if world.may_restart {
            // The quarantine before a rejoin outlasts a release mark.
            let unmarked = members(ALL).filter(|at| world.nodes[*at].mark == 0);
            actions.extend(unmarked.map(Action::Rejoin));
        }
        let (Step::Bar { todo, .. } | Step::Inspect(todo) | Step::Remove(todo)) = world.step;
        actions.extend(members(todo).map(Action::Sweep));
        if !matches!(
            world.step,
            Step::Bar {
                has_ticked: true,
                ..
            }
        ) {
            actions.push(Action::Tick);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::Extend(set, ttl) => {
                members(set).for_each(|at| world.nodes[at].left = world.nodes[at].left.max(ttl));
                if set.count_ones() >= 2 {
                    world.validity = world.validity.max(ttl);
                }
            }
            Action::Release(set) => {
                world.validity = 0;
                members(set & world.live()).for_each(|at| world.nodes[at].left = 0);
            }
            Action::Repair(at) => {
                world.nodes[at].left = world.longest(world.live());
                world.nodes[at].is_reservation = false;
            }
            Action::Rejoin(at) => {
                world.may_restart = false;
                world.nodes[at].left = world.longest(ALL & !(1 << at));
                world.nodes[at].is_reservation = true;
            }
            Action::Sweep(at) => self.sweep(&mut world, at),
            Action::Tick => {
                world.validity = world.validity.saturating_sub(1);
                for node in &mut world.nodes {
                    node.left = node.left.saturating_sub(1);
                    node.mark = node.mark.saturating_sub(1);
                }
                if let Step::Bar { todo, has_ticked } = &mut world.step {
                    *has_ticked = *todo != ALL;
                }
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let excludes = |_: &Self, world: &World| {
            world.validity == 0 || world.nodes.iter().filter(|node| node.left == 0).count() < 2
        };
        vec![
            Property::always(EXCLUSION, excludes),
            Property::sometimes(REMOVES, |_, world: &World| world.has_removed),
        ]
    }
}

#[test]
fn a_sweep_removes_only_copies_on_which_no_holder_relies() {
    assert_eq!(failures("stale copies", StaleCopies(None)), [REMOVES]);
    for bug in [
        Bug::TrustsOneRead,
        Bug::IgnoresReservations,
        Bug::CountsTooFew,
    ] {
        let found = failures("with a broken rule", StaleCopies(Some(bug)));
        assert_eq!(found, [REMOVES, EXCLUSION]);
    }
}
