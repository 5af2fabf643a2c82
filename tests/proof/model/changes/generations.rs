//! Rules 34 and 35: gateways of several generations, and nodes that restart without their data.
//!
//! Gateways probe twice a second, so no tick passes while a handshake is due. The operator starts
//! the generations in order, and may stop a gateway at any time, with the exception in A1: one that
//! has not seen its generation on a majority runs until the older ones are stopped.

use stateright::{Model, Property};

use super::{failures, majorities, members};

const NODES: usize = 5;
const EXCLUSION: &str = "exclusion";

/// The settings of a generation.
#[derive(Clone, Copy, PartialEq)]
struct Settings {
    list: u8,
    max_ttl: u8,
}

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    /// A handshake ignores the remaining time of the marker that it replaces.
    ForgetsReplaced,
    /// A handshake ignores what the gateway has seen on other nodes.
    ForgetsOthers,
    /// A marker of an older generation counts only with its remaining quarantine, not its
    /// `max_ttl`.
    OldMarkerHasNothingLeft,
    /// A gateway starts the new generation on the nodes that it reaches.
    DoesNotWait,
}

struct Generations {
    settings: Vec<Settings>,
    /// The nodes that newer gateways cannot reach at first.
    hidden: u8,
    restarts: u8,
    /// Whether the operator ignores the exception in A1.
    stops_any: bool,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
struct Marker {
    generation: usize,
    quarantine: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Node {
    marker: Option<Marker>,
    record: u8,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Gateway {
    is_running: bool,
    /// The longest time that any observed marker still protects earlier leases, counted down.
    protected: u8,
    /// Whether it has seen its generation on a majority.
    is_established: bool,
    has_seen_votes: bool,
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct World {
    nodes: [Node; NODES],
    /// The gateways that have been started, by generation.
    gateways: Vec<Gateway>,
    hidden: u8,
    restarts: u8,
    /// How long the holder still relies on its lease.
    lease: u8,
    is_granted_twice: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    StartNext,
    Stop(usize),
    Handshake(usize, usize),
    Grant(usize, u8),
    Restart(usize),
    Reveal,
    Tick,
}

impl Generations {
    fn reachable(&self, world: &World, generation: usize) -> u8 {
        let hidden = if generation == 0 { 0 } else { world.hidden };
        self.settings[generation].list & !hidden
    }

    /// Returns how long earlier leases may still be valid according to a marker, for a gateway of
    /// `generation`.
    fn protects(&self, marker: Marker, generation: usize) -> u8 {
        if marker.generation < generation && self.bug != Some(Bug::OldMarkerHasNothingLeft) {
            let max_ttl = self.settings[marker.generation].max_ttl;
            marker.quarantine.max(max_ttl)
        } else {
            marker.quarantine
        }
    }

    /// Lets a gateway read the markers that it can reach.
    fn observe(&self, world: &mut World, generation: usize) {
        let reachable = members(self.reachable(world, generation));
        let markers: Vec<_> = reachable.filter_map(|at| world.nodes[at].marker).collect();
        let required = self.settings[generation].list.count_ones() as usize / 2 + 1;
        let own = || {
            markers
                .iter()
                .filter(|marker| marker.generation == generation)
        };
        let gateway = &mut world.gateways[generation];
        gateway.is_established |= own().count() >= required;
        gateway.has_seen_votes |= own().filter(|marker| marker.quarantine == 0).count() >= required;
        let protected = markers
            .iter()
            .map(|marker| self.protects(*marker, generation));
        gateway.protected = if gateway.has_seen_votes {
            0
        } else {
            protected.fold(gateway.protected, u8::max)
        };
    }

    fn waits(&self, world: &World, generation: usize) -> bool {
        let (own, reachable) = (self.settings[generation], self.reachable(world, generation));
        let is_older = |marker: Marker| {
            marker.generation < generation && self.settings[marker.generation] != own
        };
        self.bug != Some(Bug::DoesNotWait)
            && !world.gateways[generation].is_established
            && reachable != own.list
            && members(reachable).any(|at| world.nodes[at].marker.is_some_and(is_older))
    }
}

impl Model for Generations {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let mut world = World {
            nodes: [Node::default(); NODES],
            gateways: vec![Gateway::default()],
            hidden: self.hidden,
            restarts: self.restarts,
            lease: 0,
            is_granted_twice: false,
        };
        for at in members(self.settings[0].list) {
            let (generation, quarantine) = (0, 0);
            world.nodes[at].marker = Some(Marker {
                generation,
                quarantine,
            });
        }
        world.gateways[0].is_running = true;
        self.observe(&mut world, 0);
        vec![world]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        let mut is_handshake_due = false;
        for (generation, gateway) in world.gateways.iter().enumerate() {
            if !gateway.is_running {
                continue;
            }
            let mut older = world.gateways[..generation].iter();
            if self.stops_any || gateway.is_established || !older.any(|older| older.is_running) {
                actions.push(Action::Stop(generation));
            }
            let reachable = self.reachable(world, generation);
            for at in members(reachable).filter(|_| !self.waits(world, generation)) {
                let marker = world.nodes[at].marker;
                if marker.is_none_or(|marker| marker.generation < generation) {
                    actions.push(Action::Handshake(generation, at));
                    is_handshake_due = true;
                }
            }
            let quarantine = 0;
            let voting = Some(Marker {
                generation,
                quarantine,
            });
            let accepts =
                |at: usize| world.nodes[at].marker == voting && world.nodes[at].record == 0;
            let sets = majorities(self.settings[generation].list);
            let sets = sets.filter(|set| set & !reachable == 0 && members(*set).all(accepts));
            actions.extend(sets.map(|set| Action::Grant(generation, set)));
        }
        if world.gateways.len() < self.settings.len() {
            actions.push(Action::StartNext);
        }
        if world.restarts > 0 {
            actions.extend(members(self.settings[0].list).map(Action::Restart));
        }
        if world.hidden != 0 {
            actions.push(Action::Reveal);
        }
        if !is_handshake_due {
            actions.push(Action::Tick);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::StartNext => world.gateways.push(Gateway {
                is_running: true,
                ..Gateway::default()
            }),
            Action::Stop(generation) => world.gateways[generation] = Gateway::default(),
            Action::Handshake(generation, at) => {
                let mut quarantine = self.settings[generation].max_ttl;
                if let Some(old) = world.nodes[at].marker {
                    quarantine = quarantine.max(self.settings[old.generation].max_ttl);
                    if self.bug != Some(Bug::ForgetsReplaced) {
                        quarantine = quarantine.max(old.quarantine);
                    }
                }
                if !matches!(self.bug, Some(Bug::ForgetsOthers | Bug::ForgetsReplaced)) {
                    quarantine = quarantine.max(world.gateways[generation].protected);
                }
                world.nodes[at].marker = Some(Marker {
                    generation,
                    quarantine,
                });
            }
            Action::Grant(generation, set) => {
                world.is_granted_twice |= world.lease > 0;
                world.lease = self.settings[generation].max_ttl;
                members(set).for_each(|at| world.nodes[at].record = world.lease);
            }
            Action::Restart(at) => {
                world.restarts -= 1;
                world.nodes[at] = Node::default();
            }
            Action::Reveal => world.hidden = 0,
            Action::Tick => {
                let tick = |left: &mut u8| *left = left.saturating_sub(1);
                tick(&mut world.lease);
                for node in &mut world.nodes {
                    tick(&mut node.record);
                    node.marker
                        .iter_mut()
                        .for_each(|marker| tick(&mut marker.quarantine));
                }
                let gateways = world.gateways.iter_mut();
                gateways.for_each(|gateway| tick(&mut gateway.protected));
            }
        }
        for generation in 0..world.gateways.len() {
            if world.gateways[generation].is_running {
                self.observe(&mut world, generation);
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(EXCLUSION, |_, world: &World| {
            !world.is_granted_twice
        })]
    }
}

fn change(settings: &[(u8, u8)], hidden: u8, restarts: u8, bug: Option<Bug>) -> Generations {
    let settings = settings.iter();
    let settings = settings.map(|&(list, max_ttl)| Settings { list, max_ttl });
    Generations {
        settings: settings.collect(),
        hidden,
        restarts,
        stops_any: false,
        bug,
    }
}

const THREE: u8 = 0b111;
const FIVE: u8 = 0b11111;

#[test]
fn a_lower_max_ttl_shortens_no_quarantine() {
    let once = [(THREE, 3), (THREE, 1)];
    let twice = [(THREE, 3), (THREE, 1), (THREE, 1)];
    for (name, settings, bug) in [
        ("lowered, with two restarts", &once[..], Bug::ForgetsOthers),
        (
            "lowered, with two restarts",
            &once,
            Bug::OldMarkerHasNothingLeft,
        ),
        ("two new generations", &twice, Bug::ForgetsReplaced),
    ] {
        assert_eq!(failures(name, change(settings, 0, 2, None)), [""; 0]);
        let broken = change(settings, 0, 2, Some(bug));
        assert_eq!(failures("with a broken rule", broken), [EXCLUSION]);
    }
}

#[test]
fn a_new_list_waits_for_all_its_nodes() {
    for (name, from, to, hidden) in [("3 to 5", THREE, FIVE, 0b11), ("5 to 3", FIVE, THREE, 0b1)] {
        let settings = [(from, 2), (to, 2)];
        assert_eq!(failures(name, change(&settings, hidden, 0, None)), [""; 0]);
        let broken = change(&settings, hidden, 0, Some(Bug::DoesNotWait));
        assert_eq!(failures("with a broken rule", broken), [EXCLUSION]);
    }
}

/// protocol.md lists these limits under assumption A1.
#[test]
fn the_rules_do_not_cover_a_gateway_that_sees_no_old_marker() {
    for (name, settings, hidden, restarts) in [
        ("1 to 3, the old node is silent", [(1, 2), (THREE, 2)], 1, 0),
        ("no node in common", [(1, 2), (0b1110, 2)], 0, 0),
        ("all nodes restart", [(THREE, 3), (THREE, 1)], 0, 3),
    ] {
        let beyond = change(&settings, hidden, restarts, None);
        assert_eq!(failures(name, beyond), [EXCLUSION]);
    }
}

/// protocol.md lists this limit under assumption A1 too. The old gateway keeps granting long leases
/// on the nodes that then restart.
#[test]
fn the_rules_do_not_cover_a_generation_that_is_abandoned_half_way() {
    let beyond = Generations {
        stops_any: true,
        ..change(&[(THREE, 3), (THREE, 1), (THREE, 1)], 0, 2, None)
    };
    assert_eq!(failures("abandoned half way", beyond), [EXCLUSION]);
}
