//! A run of `redlockd init --give-up-leases`. It reads all nodes at one moment, and then ends the
//! quarantines one by one.

use super::scenario::{Bug, Scenario};
use super::world::{Kind, OLD, Record, World};
use crate::model::changes::members;

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
pub struct GiveUp {
    /// The nodes that were in quarantine at the read, and still have the same marker.
    todo: u8,
    /// The longest record of any node.
    left: u8,
}

impl GiveUp {
    pub fn remove(&mut self, at: usize) {
        self.todo &= !(1 << at);
        if self.todo == 0 {
            *self = Self::default();
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum GiveUpAction {
    Read,
    Write(usize),
}

pub fn actions(scenario: &Scenario, world: &World, offer: &mut impl FnMut(GiveUpAction)) {
    if !scenario.gives_up {
        return;
    }
    let list = scenario.settings[OLD].list;
    if world.usable(scenario, OLD) == list && world.voters(scenario, OLD) != list {
        offer(GiveUpAction::Read);
    }
    for at in members(world.give_up.todo) {
        if world.nodes[at].quarantine > 0 || scenario.has(Bug::GiveUpWritesToVoter) {
            offer(GiveUpAction::Write(at));
        }
    }
}

pub fn apply(scenario: &Scenario, world: &mut World, action: GiveUpAction) {
    match action {
        GiveUpAction::Read => {
            let list = scenario.settings[OLD].list;
            let (todo, left) = (list & !world.voters(scenario, OLD), world.longest(list));
            world.give_up = GiveUp { todo, left };
            // The operator gives up only what no node remembers.
            world.validity = world.validity.min(left);
        }
        GiveUpAction::Write(at) => {
            let (node, left) = (&mut world.nodes[at], world.give_up.left);
            node.record = match scenario.bug {
                Some(Bug::GiveUpDropsAll) => Record::default(),
                Some(Bug::GiveUpKeepsLive) if node.record.is_live() => node.record,
                _ if left == 0 => node.record,
                _ => Record::new(left, Kind::Ended),
            };
            node.quarantine = 0;
            world.give_up.remove(at);
        }
    }
}
