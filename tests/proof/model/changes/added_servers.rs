//! Rule 57: a gateway gets two more servers without a new generation, and cannot reach the old
//! server at first. The old gateways keep granting the lock there.
//!
//! Gateways probe twice a second, so no tick passes while a handshake is due.

use stateright::{Model, Property};

use super::failures;

const OLD: usize = 0;
const MAX_TTL: u8 = 2;
const EXCLUSION: &str = "exclusion";
/// An example: the new gateway grants the lock once the old server has been emptied.
const RESUMES: &str = "resumes";

#[derive(Clone, Copy, PartialEq)]
enum Deviation {
    /// A bug: conflicts count only until a majority has the gateway's settings.
    IgnoresLateConflict,
    /// The old server stays away beyond the quarantine of the added ones.
    StaysAway,
    /// The gateway restarts after that quarantine.
    RestartsLate,
}

struct AddedServers(Option<Deviation>);

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
struct Gateway {
    has_conflict: bool,
    is_established: bool,
    is_contested: bool,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct World {
    /// The quarantine that is left on each node that has the new settings.
    quarantines: [Option<u8>; 3],
    gateway: Gateway,
    is_old_reachable: bool,
    is_old_emptied: bool,
    old_lease: u8,
    new_lease: u8,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Handshake(usize),
    GrantOld,
    GrantNew,
    RestartGateway,
    Reveal,
    /// The operator stops the old gateways and their jobs, and empties the old server.
    EmptyOld,
    Tick,
}

impl World {
    fn voting(&self) -> usize {
        let quarantines = self.quarantines.iter();
        quarantines.filter(|left| **left == Some(0)).count()
    }

    /// Lets the gateway read the markers that it can reach.
    fn observe(&mut self) {
        let has_votes = self.voting() > 0;
        let gateway = &mut self.gateway;
        gateway.has_conflict = self.is_old_reachable && !self.is_old_emptied;
        gateway.is_established |= self.quarantines.iter().flatten().count() >= 2;
        let is_forming = gateway.is_established && !has_votes;
        gateway.is_contested = gateway.has_conflict && (gateway.is_contested || is_forming);
    }
}

impl AddedServers {
    fn has(&self, deviation: Deviation) -> bool {
        self.0 == Some(deviation)
    }

    fn refuses(&self, gateway: Gateway) -> bool {
        let is_contested = gateway.is_contested && !self.has(Deviation::IgnoresLateConflict);
        gateway.has_conflict && (!gateway.is_established || is_contested)
    }
}

impl Model for AddedServers {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        let mut is_handshake_due = false;
        if !self.refuses(world.gateway) {
            for (at, quarantine) in world.quarantines.iter().enumerate() {
                if quarantine.is_none() && (at != OLD || world.is_old_emptied) {
                    actions.push(Action::Handshake(at));
                    is_handshake_due = true;
                }
            }
            if world.voting() >= 2 && world.new_lease == 0 {
                actions.push(Action::GrantNew);
            }
        }
        if !world.is_old_emptied && world.old_lease == 0 {
            actions.push(Action::GrantOld);
            if world.is_old_reachable {
                actions.push(Action::EmptyOld);
            }
        }
        if world.voting() == 0 || self.has(Deviation::RestartsLate) {
            actions.push(Action::RestartGateway);
        }
        if !world.is_old_reachable {
            actions.push(Action::Reveal);
        }
        let is_return_due = !world.is_old_reachable
            && world.quarantines.contains(&Some(1))
            && !self.has(Deviation::StaysAway);
        if !is_handshake_due && !is_return_due {
            actions.push(Action::Tick);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::Handshake(at) => world.quarantines[at] = Some(MAX_TTL),
            Action::GrantOld => world.old_lease = MAX_TTL,
            Action::GrantNew => world.new_lease = MAX_TTL,
            Action::RestartGateway => world.gateway = Gateway::default(),
            Action::Reveal => world.is_old_reachable = true,
            Action::EmptyOld => world.is_old_emptied = true,
            Action::Tick => {
                let leases = [&mut world.old_lease, &mut world.new_lease];
                for left in world.quarantines.iter_mut().flatten().chain(leases) {
                    *left = left.saturating_sub(1);
                }
            }
        }
        world.observe();
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSION, |_, world: &World| {
                world.old_lease == 0 || world.new_lease == 0
            }),
            Property::sometimes(RESUMES, |_, world: &World| {
                world.is_old_emptied && world.new_lease > 0
            }),
        ]
    }
}

#[test]
fn an_old_server_that_returns_during_the_quarantine_prevents_a_second_cluster() {
    assert_eq!(failures("away at the start", AddedServers(None)), [RESUMES]);
    let broken = AddedServers(Some(Deviation::IgnoresLateConflict));
    assert_eq!(failures("with a broken rule", broken), [EXCLUSION, RESUMES]);
}

/// protocol.md lists these limits under assumption A1.
#[test]
fn the_rule_does_not_cover_a_conflict_that_shows_after_the_quarantine() {
    for (name, deviation) in [
        ("the old server stays away", Deviation::StaysAway),
        ("the gateway restarts late", Deviation::RestartsLate),
    ] {
        let beyond = AddedServers(Some(deviation));
        assert_eq!(failures(name, beyond), [EXCLUSION, RESUMES]);
    }
}
