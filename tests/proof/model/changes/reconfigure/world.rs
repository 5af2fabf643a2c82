//! The state of the model, and what time and restarts do to it. Sets of nodes are bit sets.

use super::command::Run;
use super::give_up::GiveUp;
use super::scenario::{Bug, Scenario};
use crate::model::changes::members;

pub const NODES: usize = 6;
/// The two generations.
pub const OLD: usize = 0;
pub const NEW: usize = 1;

/// A stamp identifies a run. It is 0 in a marker that none of the modelled runs has written.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
pub enum Marker {
    #[default]
    None,
    Old,
    New {
        stamp: u8,
    },
    Sealed {
        stamp: u8,
    },
    Retired {
        stamp: u8,
    },
}

impl Marker {
    /// Returns the generation whose gateways may use the node.
    pub fn generation(self) -> Option<usize> {
        match self {
            Self::Old => Some(OLD),
            Self::New { .. } => Some(NEW),
            Self::None | Self::Sealed { .. } | Self::Retired { .. } => None,
        }
    }

    pub fn sealed_by(self) -> Option<u8> {
        match self {
            Self::Sealed { stamp } => Some(stamp),
            _ => None,
        }
    }

    pub fn committed_by(self) -> Option<u8> {
        match self {
            Self::New { stamp } | Self::Retired { stamp } if stamp > 0 => Some(stamp),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    #[default]
    Live,
    /// A learned copy, which blocks other callers but cannot be extended.
    Ended,
    /// A reservation without a lease hash, which no release removes.
    Reservation,
}

/// A node's record of the lock. The default is a free lock.
#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub left: u8,
    pub kind: Kind,
}

impl Record {
    pub fn new(left: u8, kind: Kind) -> Self {
        match left {
            0 => Self::default(),
            _ => Self { left, kind },
        }
    }

    pub fn is_live(self) -> bool {
        self.left > 0 && self.kind == Kind::Live
    }
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
pub struct Node {
    pub marker: Marker,
    /// The marker that the first seal replaced.
    pub before: Marker,
    pub quarantine: u8,
    /// Whether the server has another run id than its marker.
    pub has_restarted: bool,
    /// The marker that an early gateway has replaced, until a handshake replaces its own. It is
    /// that of an empty node if the node was new, and missing if the node had lost data.
    pub taken_over: Option<Marker>,
    pub record: Record,
}

impl Node {
    /// Returns the marker by which a run judges the node.
    pub fn unsealed(self) -> Marker {
        match self.marker {
            Marker::Sealed { .. } => self.before,
            marker => marker,
        }
    }

    /// Returns the marker from before an early gateway, unless the node may have voted for it.
    pub fn rewound(self, scenario: &Scenario) -> Option<Marker> {
        let abstains = self.quarantine > 0 || scenario.has(Bug::ResumesAfterQuarantine);
        let is_early = self.unsealed() == Marker::New { stamp: 0 };
        self.taken_over.filter(|_| is_early && abstains)
    }

    /// Returns the `max_ttl` in the node's marker.
    pub fn max_ttl(self, scenario: &Scenario) -> u8 {
        match self.marker {
            Marker::None => 0,
            Marker::Old => scenario.settings[OLD].max_ttl,
            _ => scenario.settings[NEW].max_ttl,
        }
    }
}

/// What a server loads when it restarts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disk {
    Empty,
    WithoutLease,
    WithLease,
    /// The old marker, and the lease.
    BeforeTheChange,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
pub struct World {
    pub nodes: [Node; NODES],
    /// The runs that have begun and not ended, by their position in the scenario.
    pub runs: [Option<Run>; 3],
    pub runs_begun: usize,
    pub give_up: GiveUp,
    /// Whether gateways run, by generation.
    pub is_running: [bool; 2],
    pub restarts: u8,
    /// The longest record that a disk may still have.
    pub on_disk: u8,
    pub is_granted: bool,
    /// How long the holder still relies on its lease.
    pub validity: u8,
    /// Whether the lease was released, or another one was granted.
    pub has_ended: bool,
    pub is_lease_lost: bool,
}

impl World {
    pub fn new(scenario: &Scenario) -> Self {
        let mut world = Self {
            is_running: [true, false],
            ..Self::default()
        };
        for at in members(scenario.settings[OLD].list) {
            world.nodes[at].marker = Marker::Old;
        }
        for at in members(scenario.retired) {
            world.nodes[at].marker = Marker::Retired { stamp: 0 };
        }
        world
    }

    /// Returns the generations whose gateways run.
    pub fn generations(&self) -> impl Iterator<Item = usize> {
        (OLD..=NEW).filter(move |generation| self.is_running[*generation])
    }

    /// Returns the nodes that accept the batches of a generation, even if they are in quarantine.
    pub fn usable(&self, scenario: &Scenario, generation: usize) -> u8 {
        select(scenario.settings[generation].list, |at| {
            let node = self.nodes[at];
            node.marker.generation() == Some(generation) && !node.has_restarted
        })
    }

    pub fn voters(&self, scenario: &Scenario, generation: usize) -> u8 {
        let usable = self.usable(scenario, generation);
        select(usable, |at| self.nodes[at].quarantine == 0)
    }

    pub fn sealed(&self, nodes: u8) -> u8 {
        select(nodes, |at| self.nodes[at].marker.sealed_by().is_some())
    }

    pub fn live(&self, nodes: u8) -> u8 {
        select(nodes, |at| self.nodes[at].record.is_live())
    }

    pub fn free(&self, nodes: u8) -> u8 {
        select(nodes, |at| self.nodes[at].record.left == 0)
    }

    pub fn longest(&self, nodes: u8) -> u8 {
        let lefts = members(nodes).map(|at| self.nodes[at].record.left);
        lefts.max().unwrap_or(0)
    }

    pub fn restart(&mut self, scenario: &Scenario, at: usize, disk: Disk) {
        self.restarts += 1;
        let node = &mut self.nodes[at];
        match disk {
            Disk::Empty | Disk::BeforeTheChange => *node = Node::default(),
            Disk::WithoutLease => node.record = Record::default(),
            Disk::WithLease => {}
        }
        if disk == Disk::BeforeTheChange {
            node.marker = Marker::Old;
        }
        if matches!(disk, Disk::WithLease | Disk::BeforeTheChange) {
            let saved = self.on_disk.min(node.max_ttl(scenario));
            node.record = Record::new(node.record.left.max(saved), Kind::Live);
        }
        node.has_restarted = node.marker != Marker::None;
    }

    /// Lets one tick pass. The copies in the memory of a run do not age, as if all that time had
    /// passed on their way to the nodes.
    pub fn tick(&mut self) {
        for node in &mut self.nodes {
            node.quarantine = node.quarantine.saturating_sub(1);
            node.record = Record::new(node.record.left.saturating_sub(1), node.record.kind);
        }
        self.validity = self.validity.saturating_sub(1);
        self.on_disk = self.on_disk.saturating_sub(1);
    }
}

/// Returns the members of a set that meet a condition.
pub fn select(nodes: u8, condition: impl Fn(usize) -> bool) -> u8 {
    let selected = members(nodes).filter(|at| condition(*at));
    selected.map(|at| 1u8 << at).sum()
}
