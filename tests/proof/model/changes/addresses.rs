//! Rules 36 and 37: the address of node `a` moves between two servers that both stay alive.
//!
//! A tick is 2W, the interval at which a gateway checks its addresses. A server rejoins two ticks
//! after its handshake at the earliest, which is less than 6W + B. The gateway that runs from the
//! start follows its addresses. The other one starts at any time, and may be of a version that
//! keeps its connections.

use stateright::{Model, Property};

use super::{failures, majorities, members};

const TTL: u8 = 4;
const REJOIN_AFTER: u8 = 2;
/// How long an address must lead to a server that no gateway uses, before a gateway follows it.
const CONFIRMATION: u8 = 2;
/// Servers 0 and 3 can be node `a`. Servers 1 and 2 are the other nodes.
const SERVERS_OF_A: [usize; 2] = [0, 3];

const EXCLUSION: &str = "exclusion";
const HEALS: &str = "a gateway is not refused by the server at its address";
const STAYS: &str = "a short mistake retires no server";

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    /// The gateway keeps its connections.
    DoesNotFollow,
    /// The gateway closes its connections, but does not retire the old server.
    DoesNotRetire,
    /// The gateway waits for the confirmation although another gateway has marked the new server.
    WaitsForMarked,
    /// The gateway never waits for the confirmation.
    DoesNotConfirm,
    /// A retired server votes again at once.
    NoQuarantine,
    /// A retired server is never used again.
    DoesNotReclaim,
}

struct Addresses {
    is_second_old: bool,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
enum Marker {
    None,
    Quarantined { age: u8 },
    Voting,
    Retired,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
struct Gateway {
    /// The server that the gateway's open connections for `a` lead to.
    server: usize,
    has_checked: bool,
    /// For how many ticks its checks have reached another server.
    elsewhere: Option<u8>,
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct World {
    markers: [Marker; 4],
    records: [u8; 4],
    address: usize,
    moves: u8,
    /// The longest time for which the address has led away from server 0.
    away: u8,
    gateways: Vec<Gateway>,
    lease: u8,
    is_granted_twice: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Move,
    Start,
    Check(usize),
    Rejoin(usize),
    /// A gateway, and the nodes that grant the lock.
    Grant(usize, u8),
    Tick,
}

impl Addresses {
    fn follows(&self, gateway: usize) -> bool {
        self.bug != Some(Bug::DoesNotFollow) && (gateway == 0 || !self.is_second_old)
    }

    fn check(&self, world: &mut World, index: usize) {
        let (address, gateway) = (world.address, &mut world.gateways[index]);
        gateway.has_checked = true;
        if gateway.server == address {
            gateway.elsewhere = None;
            return;
        }
        let is_marked = matches!(
            world.markers[address],
            Marker::Quarantined { .. } | Marker::Voting
        );
        let is_confirmed = *gateway.elsewhere.get_or_insert(0) >= CONFIRMATION;
        let follows = match self.bug {
            Some(Bug::DoesNotConfirm) => true,
            Some(Bug::WaitsForMarked) => is_confirmed,
            _ => is_confirmed || is_marked,
        };
        if !follows {
            return;
        }
        if self.bug != Some(Bug::DoesNotRetire) {
            world.markers[gateway.server] = Marker::Retired;
        }
        (gateway.server, gateway.elsewhere) = (address, None);
        world.markers[address] = match (world.markers[address], self.bug) {
            (Marker::Retired, Some(Bug::NoQuarantine)) => Marker::Voting,
            (Marker::Retired, Some(Bug::DoesNotReclaim)) => Marker::Retired,
            (Marker::None | Marker::Retired, _) => Marker::Quarantined { age: 0 },
            (marker, _) => marker,
        };
    }
}

impl World {
    /// Returns the servers that a gateway reaches for these nodes.
    fn servers(&self, gateway: usize, nodes: u8) -> impl Iterator<Item = usize> + Clone + use<> {
        let server_of_a = self.gateways[gateway].server;
        members(nodes).map(move |node| if node == 0 { server_of_a } else { node })
    }
}

impl Model for Addresses {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let first = Gateway {
            server: 0,
            has_checked: false,
            elsewhere: None,
        };
        vec![World {
            markers: [Marker::Voting, Marker::Voting, Marker::Voting, Marker::None],
            records: [0; 4],
            address: 0,
            moves: 0,
            away: 0,
            gateways: vec![first],
            lease: 0,
            is_granted_twice: false,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        // The first gateway must get to see that the other one has marked a server, so the address
        // does not move until the first gateway has checked it.
        let is_unseen = world
            .gateways
            .iter()
            .any(|gateway| gateway.server == world.address)
            && world.gateways[0].server != world.address;
        if world.moves < 3 && !is_unseen {
            actions.push(Action::Move);
        }
        if world.gateways.len() == 1 {
            actions.push(Action::Start);
        }
        let mut is_check_due = false;
        for (index, gateway) in world.gateways.iter().enumerate() {
            if self.follows(index) && !gateway.has_checked {
                actions.push(Action::Check(index));
                is_check_due = true;
            }
            let accepts = |at: usize| world.markers[at] == Marker::Voting && world.records[at] == 0;
            let sets = majorities(0b111).filter(|set| world.servers(index, *set).all(accepts));
            actions.extend(sets.map(|set| Action::Grant(index, set)));
        }
        let may_rejoin =
            |at: &usize| world.markers[*at] == Marker::Quarantined { age: REJOIN_AFTER };
        actions.extend(
            SERVERS_OF_A
                .into_iter()
                .filter(may_rejoin)
                .map(Action::Rejoin),
        );
        if !is_check_due {
            actions.push(Action::Tick);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::Move => {
                world.moves += 1;
                world.address = SERVERS_OF_A[usize::from(world.address == 0)];
            }
            Action::Start => {
                world.gateways.push(Gateway {
                    server: world.address,
                    has_checked: false,
                    elsewhere: None,
                });
                if world.markers[world.address] == Marker::None {
                    world.markers[world.address] = Marker::Quarantined { age: 0 };
                }
            }
            Action::Check(gateway) => self.check(&mut world, gateway),
            Action::Rejoin(at) => {
                world.records[at] = world.records[1].max(world.records[2]);
                world.markers[at] = Marker::Voting;
            }
            Action::Grant(gateway, nodes) => {
                world.is_granted_twice |= world.lease > 0;
                world.lease = TTL;
                let servers = world.servers(gateway, nodes);
                servers.for_each(|at| world.records[at] = TTL);
            }
            Action::Tick => {
                for left in world.records.iter_mut().chain([&mut world.lease]) {
                    *left = left.saturating_sub(1);
                }
                for marker in &mut world.markers {
                    if let Marker::Quarantined { age } = marker {
                        *age = REJOIN_AFTER.min(*age + 1);
                    }
                }
                for gateway in &mut world.gateways {
                    gateway.has_checked = false;
                    gateway.elsewhere = gateway.elsewhere.map(|ticks| ticks + 1);
                }
                world.away = CONFIRMATION.min(world.away + u8::from(world.address != 0));
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSION, |_, world: &World| !world.is_granted_twice),
            Property::always(HEALS, |_, world: &World| {
                let server = world.gateways[0].server;
                let is_alone = world.gateways.len() == 1;
                !is_alone || world.markers[server] != Marker::Retired
            }),
            Property::always(STAYS, |_, world: &World| {
                let is_short = world.moves < 3 && world.away < CONFIRMATION;
                !is_short || world.gateways.len() > 1 || world.markers[0] == Marker::Voting
            }),
        ]
    }
}

#[test]
fn a_gateway_follows_its_address_without_a_second_grant() {
    for is_second_old in [false, true] {
        let model = Addresses {
            is_second_old,
            bug: None,
        };
        assert_eq!(failures("a moving address", model), [""; 0]);
    }
}

#[test]
fn each_part_of_the_rules_for_addresses_is_needed() {
    for (bug, broken) in [
        (Bug::DoesNotFollow, EXCLUSION),
        (Bug::DoesNotRetire, EXCLUSION),
        (Bug::WaitsForMarked, EXCLUSION),
        (Bug::NoQuarantine, EXCLUSION),
        (Bug::DoesNotConfirm, STAYS),
        (Bug::DoesNotReclaim, HEALS),
    ] {
        let model = Addresses {
            is_second_old: true,
            bug: Some(bug),
        };
        assert_eq!(failures("with a broken rule", model), [broken]);
    }
}
