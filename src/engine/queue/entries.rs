//! The requests of one queue in order of arrival, with the slots that they are trying.

use std::collections::VecDeque;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use super::Waiter;
use crate::protocol::order::{Rank, Rivals};
use crate::protocol::room::Room;
use crate::protocol::{Mode, Slots};

#[derive(Default)]
pub(super) struct Entries(pub VecDeque<Entry>);

pub(super) struct Entry {
    pub waiter: Arc<Waiter>,
    /// Set from the start of an attempt for a slot, until it has failed or its grant is final.
    pub attempt: Option<SlotAttempt>,
}

pub(super) struct SlotAttempt {
    /// The slot that the queue has set aside for it. `None` if it only guesses.
    pub slot: Option<u16>,
    /// What the queue knew at its start.
    pub held_before: Slots,
    pub notified: u64,
}

impl Entry {
    pub(super) fn slot(&self) -> Option<u16> {
        self.attempt.as_ref()?.slot
    }
}

impl Entries {
    /// Inserts a request behind all that have arrived no later. Returns its index.
    pub(super) fn insert(&mut self, waiter: Arc<Waiter>) -> usize {
        let earlier = |other: &Entry| other.waiter.since <= waiter.since;
        let index = self.0.iter().rposition(earlier).map_or(0, |last| last + 1);
        let attempt = None;
        self.0.insert(index, Entry { waiter, attempt });
        index
    }

    /// Takes a slot from the request that is trying it, because another one has got it by guessing.
    pub(super) fn disown(&mut self, slot: u16) {
        for attempt in self.0.iter_mut().filter_map(|entry| entry.attempt.as_mut()) {
            attempt.slot.take_if(|tried| *tried == slot);
        }
    }

    /// Returns the first request, and those behind it that could hold the lock together with it.
    fn sharers(&self) -> impl Iterator<Item = (Rank, &Entry)> {
        let kind = |entry: &Entry| (discriminant(&entry.waiter.mode), entry.waiter.mode.limit());
        let first = self.0.front();
        let count = match first.map(|first| first.waiter.mode) {
            Some(Mode::Shared | Mode::Slot(_)) => Mode::MAX_HOLDERS.into(),
            Some(Mode::Exclusive) | None => 1,
        };
        let entries = self.0.iter().take(count);
        let sharers = entries.take_while(move |entry| Some(kind(entry)) == first.map(kind));
        sharers.enumerate().scan(0, |unserved, (index, entry)| {
            let rank = Rank {
                index,
                unserved_ahead: *unserved,
            };
            *unserved += usize::from(entry.slot().is_none());
            Some((rank, entry))
        })
    }

    /// Returns the rank of a request, unless an older one excludes it.
    pub(super) fn rank_of(&self, waiter: &Arc<Waiter>) -> Option<Rank> {
        let found = self
            .sharers()
            .find(|(_, entry)| Arc::ptr_eq(&entry.waiter, waiter));
        found.map(|(rank, _)| rank)
    }

    /// Returns whether the lock has room for the request at this `index`, and for all older ones.
    pub(super) fn has_room_at(&self, index: usize, room: &Room) -> bool {
        self.sharers().nth(index).is_some_and(|(rank, entry)| {
            entry.slot().is_some() || rank.unserved_ahead < room.free_for(entry.waiter.mode)
        })
    }

    /// Wakes the next request, all others that the lock has room for, and those that may be waiting
    /// to keep their slots.
    pub(super) fn wake(&self, room: &Room) {
        let free = self
            .0
            .front()
            .map_or(0, |first| room.free_for(first.waiter.mode));
        for (rank, entry) in self.sharers() {
            if rank.unserved_ahead < free.max(1) || entry.attempt.is_some() {
                entry.waiter.wake.notify_one();
            }
        }
    }

    /// Returns the requests that compete with the one at this `index` for the last slots. Those
    /// that came within a `round_trip` before it do not count as older.
    pub(super) fn rivals(&self, index: usize, round_trip: Duration, room: &Room) -> Rivals {
        let waiter = &self.0[index].waiter;
        let mut rivals = Rivals {
            free: room.free_for(waiter.mode),
            ..Rivals::default()
        };
        for (rank, other) in self.sharers() {
            let is_older = other.waiter.since + round_trip < waiter.since;
            match (is_older, &other.attempt) {
                (true, Some(_)) => rivals.older_trying += 1,
                (true, None) => rivals.older_idle += 1,
                (false, _) => {
                    rivals.has_younger_slot |= rank.index > index && other.slot().is_some()
                }
            }
        }
        rivals
    }
}
