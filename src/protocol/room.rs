//! What a wait queue knows about the free room of a semaphore or a shared lock. It only decides
//! which requests try, and for which slots: the nodes decide each grant.

use super::{LeaseHash, Mode, Slots};

/// The room of one lock, as the attempts, reads and releases of its queue have shown it. A new
/// queue expects the lock to be free, so that requests that arrive together also try together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Room {
    /// The slots that are held, or that the queue knows nothing about.
    held: Slots,
    /// The slots that requests of the queue are trying.
    tried: Slots,
    /// The slots that the queue has granted, with their leases, so that a release names its slot.
    granted: Vec<(u16, LeaseHash)>,
    /// For how many of the first requests there are free slots that no peer needs.
    spare_slots: usize,
    /// Whether the first request has counted those since the last release.
    is_counted: bool,
    /// Whether the next reader may be refused, so that only one tries.
    is_closed_to_readers: bool,
    /// How many readers may try together, if the lock has had too many. That refusal closes the
    /// window, and each grant widens it by one. So it doubles with each round trip that finds room.
    reader_window: Option<usize>,
}

impl Room {
    /// Returns for how many more requests in this mode the lock seems to have room. A writer always
    /// has to find out.
    pub(crate) fn free_for(&self, mode: Mode) -> usize {
        match mode {
            Mode::Slot(slot) => self.taken().others(slot.limit).count(),
            Mode::Shared if !self.is_closed_to_readers => self.reader_window.unwrap_or(usize::MAX),
            Mode::Shared | Mode::Exclusive => 0,
        }
    }

    pub(crate) fn held(&self) -> Slots {
        self.held
    }

    pub(crate) fn tried(&self) -> Slots {
        self.tried
    }

    pub(crate) fn taken(&self) -> Slots {
        self.held.union(self.tried)
    }

    /// Returns whether a request of the queue is trying this slot, or has got it.
    pub(crate) fn is_taken_here(&self, slot: u16) -> bool {
        self.tried.contains(slot) || self.granted.iter().any(|(granted, _)| *granted == slot)
    }

    pub(crate) fn slot_of(&self, lease: LeaseHash) -> Option<u16> {
        let (slot, _) = self.granted.iter().find(|(_, holder)| *holder == lease)?;
        Some(*slot)
    }

    /// Returns whether there is a slot that no peer needs for the request at this `index`.
    pub(crate) fn has_spare_slot(&self, index: usize) -> bool {
        index < self.spare_slots
    }

    pub(crate) fn is_counted(&self) -> bool {
        self.is_counted
    }

    /// Returns whether the lock has so many readers that even they conflict with each other. The
    /// first grant shows only that one reader has left.
    pub(crate) fn is_crowded(&self) -> bool {
        self.reader_window.is_some_and(|window| window <= 1)
    }

    pub(crate) fn begin_try(&mut self, slot: u16) {
        self.tried.insert(slot);
    }

    pub(crate) fn end_try(&mut self, slot: u16) {
        self.tried.remove(slot);
    }

    /// Takes the slots that a refusal has `seen` taken. What the queue has learned since the start
    /// of that attempt, when it knew of those `held_before`, is newer and stays.
    pub(crate) fn see(&mut self, seen: Slots, held_before: Slots) {
        let changed = (self.held.without(held_before)).union(held_before.without(self.held));
        self.held = seen.without(changed).union(self.held.without(held_before));
    }

    /// Records the result of a read. It `is_current` unless a release has overtaken it.
    pub(crate) fn count(&mut self, count: SlotCount, is_current: bool) {
        self.spare_slots = count.spare;
        self.is_counted |= is_current;
        if count.spare > 0 {
            self.held = count.held;
        } else {
            // Otherwise slots that only seem free would cause one read after another.
            self.held = self.held.union(count.held);
        }
    }

    pub(crate) fn grant_slot(&mut self, slot: u16, lease: LeaseHash) {
        self.free_slot(slot);
        self.held.insert(slot);
        self.granted.push((slot, lease));
    }

    pub(crate) fn free_slot(&mut self, slot: u16) {
        self.held.remove(slot);
        self.granted.retain(|(granted, _)| *granted != slot);
    }

    /// Records a grant of the lock. Where one reader gets in, the others do too.
    pub(crate) fn grant(&mut self, is_shared: bool) {
        self.is_closed_to_readers = !is_shared;
        self.reader_window = match self.reader_window {
            Some(window) if is_shared => Some(window + 1),
            // A writer has found the lock empty.
            _ => None,
        };
    }

    /// Records that a holder may have left.
    pub(crate) fn release(&mut self) {
        self.is_counted = false;
    }

    /// Records that the nodes have refused a request because of a holder.
    pub(crate) fn refuse(&mut self) {
        self.spare_slots = 0;
        self.is_closed_to_readers = true;
    }

    /// Forgets all free room. One request then has to find it again.
    pub(crate) fn close(&mut self) {
        self.held = Slots::ALL;
        self.is_closed_to_readers = true;
    }

    /// Records that peers go first. The free slots stay known: one that a peer takes meanwhile costs
    /// a refusal, and so would looking for it again.
    pub(crate) fn yield_to_peers(&mut self) {
        self.is_closed_to_readers = true;
    }

    /// Records that the nodes have refused a reader because the lock has too many.
    pub(crate) fn crowd(&mut self) {
        self.reader_window = Some(0);
    }

    /// Records that the request at this `index` has left the queue, and taken its slot with it.
    pub(crate) fn leave(&mut self, index: usize) {
        self.spare_slots -= usize::from(index < self.spare_slots);
        self.is_counted &= index > 0;
    }
}

/// What a read of a semaphore has shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotCount {
    /// The number of free slots, less those that have been set aside for older requests so far.
    pub spare: usize,
    pub held: Slots,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Slot;

    fn slots(numbers: &[u16]) -> Slots {
        numbers.iter().copied().collect()
    }

    #[test]
    fn each_grant_after_too_many_readers_lets_one_more_try() {
        let window = |room: &Room| (room.free_for(Mode::Shared), room.is_crowded());
        let mut room = Room::default();
        for _ in 0..2 {
            room.crowd();
            for expected in [(0, true), (1, true), (2, false), (3, false)] {
                assert_eq!(window(&room), expected);
                room.grant(true);
            }
        }
        room.crowd();
        room.grant(false);
        assert_eq!(window(&room), (0, false));
        room.grant(true);
        assert_eq!(window(&room), (usize::MAX, false));
    }

    #[test]
    fn a_refusal_does_not_undo_what_the_queue_has_learned_during_its_attempt() {
        let mut room = Room::default();
        room.see(slots(&[1, 2]), room.held());
        let before = room.held();
        room.free_slot(1);
        room.grant_slot(3, LeaseHash::PLACEHOLDER);
        room.begin_try(5);
        room.see(slots(&[1, 4]), before);
        assert_eq!(room.taken(), slots(&[3, 4, 5]));
        assert_eq!(
            room.free_for(Mode::Slot(Slot {
                number: 1,
                limit: 6
            })),
            3
        );
        assert_eq!(room.slot_of(LeaseHash::PLACEHOLDER), Some(3));
    }
}
