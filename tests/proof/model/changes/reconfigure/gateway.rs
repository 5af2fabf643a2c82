//! What the gateways of a generation do. Each request is one step on some of the nodes.

use super::scenario::{Bug, Scenario};
use super::world::{Kind, Marker, NEW, OLD, Record, World, select};
use crate::model::changes::{majorities, members};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Request {
    Acquire(u8),
    /// Grants the lock to another caller. The model does not follow that lease.
    AcquireByRival,
    Extend(u8),
    Release(u8),
    Repair(usize),
    Handshake(usize),
    /// A node, and the record that it learns.
    Rejoin(usize, Record),
}

pub fn requests(
    scenario: &Scenario,
    world: &World,
    generation: usize,
    offer: &mut impl FnMut(Request),
) {
    let settings = scenario.settings[generation];
    let usable = world.usable(scenario, generation);
    let voters = world.voters(scenario, generation);
    let (free, live) = (world.free(voters), world.live(voters));
    let majorities_in = |nodes: u8| majorities(settings.list).filter(move |set| set & !nodes == 0);
    let reserved = select(settings.list, |at| {
        world.nodes[at].record.kind == Kind::Reservation
    });

    if world.is_granted {
        if settings.is_majority(free) {
            offer(Request::AcquireByRival);
        }
        for set in majorities_in(usable | sealed_but_releasing(scenario, world, generation)) {
            offer(Request::Release(set));
        }
    } else {
        for set in subsets(free).filter(|set| settings.is_majority(*set)) {
            offer(Request::Acquire(set));
        }
    }
    for set in subsets(live) {
        offer(Request::Extend(set));
    }
    if settings.is_majority(live) {
        for at in members(voters & !live & !reserved) {
            offer(Request::Repair(at));
        }
    }
    for at in members(settings.list) {
        let waits_for_seals =
            raises_early(scenario, world, generation, at) && world.sealed(settings.list) != 0;
        if needs_handshake(world, generation, at) && !waits_for_seals {
            offer(Request::Handshake(at));
        }
    }
    let may_rejoin = |at: usize| world.nodes[at].quarantine <= settings.max_ttl;
    for at in members(select(usable & !voters, may_rejoin)) {
        for set in majorities_in(voters) {
            let rejoin = |kind| Request::Rejoin(at, Record::new(world.longest(set), kind));
            // Beside a stale record of another lease, the lease is learned as a reservation.
            offer(rejoin(Kind::Reservation));
            if set & reserved == 0 {
                offer(rejoin(Kind::Ended));
            }
        }
    }
}

pub fn apply(scenario: &Scenario, world: &mut World, generation: usize, request: Request) {
    let settings = scenario.settings[generation];
    match request {
        Request::Acquire(set) | Request::Extend(set) => {
            let mut shortest = u8::MAX;
            for at in members(set) {
                let record = &mut world.nodes[at].record;
                record.left = record.left.max(settings.max_ttl);
                shortest = shortest.min(record.left);
            }
            if settings.is_majority(set) {
                world.is_granted = true;
                world.validity = world.validity.max(shortest);
            }
        }
        Request::AcquireByRival => world.has_ended = true,
        Request::Release(set) => {
            // An early gateway cannot reach old nodes that are not on its list.
            let old = scenario.settings[OLD];
            let is_early = members(set).any(|at| world.nodes[at].rewound(scenario).is_some());
            world.has_ended |= !is_early || !old.is_majority(old.list & !set);
            world.validity = 0;
            for at in members(set) {
                let record = &mut world.nodes[at].record;
                if record.kind != Kind::Reservation {
                    *record = Record::default();
                }
            }
        }
        Request::Repair(at) => {
            let left = world.longest(world.live(world.voters(scenario, generation)));
            world.nodes[at].record = Record::new(left.min(settings.max_ttl), Kind::Live);
        }
        Request::Handshake(at) if raises_early(scenario, world, generation, at) => {
            let nodes = select(settings.list, |at| needs_handshake(world, generation, at));
            members(nodes).for_each(|at| handshake(scenario, world, generation, at));
        }
        Request::Handshake(at) => handshake(scenario, world, generation, at),
        Request::Rejoin(at, record) => {
            world.nodes[at].record = record;
            world.nodes[at].quarantine = 0;
        }
    }
}

/// Returns the sealed nodes that accept a release. The model allows that until a run reads, which
/// is more than a real node does.
fn sealed_but_releasing(scenario: &Scenario, world: &World, generation: usize) -> u8 {
    let is_read = world
        .runs
        .iter()
        .flatten()
        .any(|run| run.has_read(scenario))
        || world
            .nodes
            .iter()
            .any(|node| node.marker.committed_by().is_some());
    if generation == OLD && (!is_read || scenario.has(Bug::SealedNodeReleases)) {
        world.sealed(scenario.settings[OLD].list)
    } else {
        0
    }
}

/// Returns whether a gateway that started early finds the old generation on a node. It then shakes
/// hands with all its nodes, or with none while one is sealed (rule 35).
fn raises_early(scenario: &Scenario, world: &World, generation: usize, at: usize) -> bool {
    scenario.starts_early && generation == NEW && world.nodes[at].marker == Marker::Old
}

fn needs_handshake(world: &World, generation: usize, at: usize) -> bool {
    let node = world.nodes[at];
    match node.marker {
        Marker::None => true,
        Marker::Old => generation == NEW || node.has_restarted,
        Marker::New { .. } | Marker::Retired { .. } => generation == NEW && node.has_restarted,
        Marker::Sealed { .. } => false,
    }
}

fn handshake(scenario: &Scenario, world: &mut World, generation: usize, at: usize) {
    let node = &mut world.nodes[at];
    let max_ttl = scenario.settings[generation].max_ttl;
    let is_intact = !node.has_restarted && node.quarantine == 0;
    let is_intact = is_intact || scenario.has(Bug::ResumesAfterLoss);
    let is_takeover =
        scenario.starts_early && generation == NEW && node.marker.generation() != Some(NEW);
    node.taken_over = (is_takeover && is_intact).then_some(node.marker);
    node.quarantine = node.quarantine.max(node.max_ttl(scenario)).max(max_ttl);
    node.marker = match generation {
        OLD => Marker::Old,
        _ => Marker::New { stamp: 0 },
    };
    node.has_restarted = false;
    for run in world.runs.iter_mut().flatten() {
        run.invalidate(at);
    }
    if !scenario.has(Bug::GiveUpIgnoresMarker) {
        world.give_up.remove(at);
    }
}

/// Returns all subsets of some nodes, except the empty one.
fn subsets(nodes: u8) -> impl Iterator<Item = u8> {
    (1..=nodes).filter(move |set| set & !nodes == 0)
}
