//! The slots of a semaphore's queue: each request tries another one, and a release passes its slot
//! to the next request.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::ticket::Ticket;
use super::{Event, WaitQueues};
use crate::protocol::order::{Keep, may_keep};
use crate::protocol::{LeaseHash, LockKey, Slots};

impl Ticket {
    /// Returns the slot for the next attempt: a free one that no older request of the queue needs.
    /// `seen` has the slots that were taken when the last one was refused. Without room, the result
    /// is then `None`. `pick` chooses a slot that is not in its argument.
    pub(crate) fn choose_slot(
        &self,
        seen: Option<Slots>,
        pick: impl Fn(&Slots) -> Option<u16>,
    ) -> Option<u16> {
        let mut state = self.queues.state.lock();
        let index = self.index(&state);
        state.apply(self.key(), Event::AttemptEnded { index, seen });
        let queue = state.queue(self.key());
        let (slot, free) = if queue.has_room_at(index) {
            let slot = pick(&queue.room().taken())?;
            (slot, Some(slot))
        } else if seen.is_some() {
            return None;
        } else if queue.len() > 1 {
            // Only a refusal shows the free slots. The lowest one is refused now or next time.
            let untried = queue.room().tried().others(self.waiter.mode.limit()).next();
            (untried.unwrap_or(1), None)
        } else {
            (pick(&Slots::default())?, None)
        };
        state.apply(self.key(), Event::AttemptBegun { index, slot: free });
        Some(slot)
    }

    /// Records that the request has been granted a slot, which it may still have to give back.
    pub(crate) fn take_slot(&self, slot: u16, lease: LeaseHash) {
        let mut state = self.queues.state.lock();
        let index = self.index(&state);
        state.apply(self.key(), Event::SlotGranted { index, slot, lease });
    }

    /// Returns whether the request may keep its slot, once the attempts of the older ones have
    /// shown that. Those that came within a `round_trip` do not count. Returns false at `until`.
    pub(crate) async fn may_keep_slot(&self, round_trip: Duration, until: Instant) -> bool {
        loop {
            let rivals = {
                let state = self.queues.state.lock();
                state
                    .queue(self.key())
                    .rivals(self.index(&state), round_trip)
            };
            match may_keep(rivals) {
                Keep::Yes => return true,
                Keep::NotYet if timeout_at(until, self.waiter.wake.notified()).await.is_ok() => {}
                Keep::NotYet | Keep::No => return false,
            }
        }
    }

    /// Passes the slot of a grant that is being undone to the next request.
    pub(crate) fn give_slot_back(&self, slot: u16) {
        let mut state = self.queues.state.lock();
        let index = self.index(&state);
        state.apply(self.key(), Event::AttemptEnded { index, seen: None });
        state.apply(self.key(), Event::SlotReleased(slot));
    }
}

impl WaitQueues {
    /// Passes the slot of a lease to the next request, and returns it. Returns `None` unless the
    /// present queue has granted that lease.
    pub(crate) fn pass_slot(&self, key: &LockKey, lease: LeaseHash) -> Option<u16> {
        let mut state = self.state.lock();
        let slot = state.queues.get(key)?.room().slot_of(lease)?;
        state.apply(key, Event::SlotReleased(slot));
        Some(slot)
    }

    /// Returns whether a request in this gateway is trying the slot, or has got it.
    pub(crate) fn is_slot_taken_here(&self, key: &LockKey, slot: u16) -> bool {
        let state = self.state.lock();
        let queue = state.queues.get(key);
        queue.is_some_and(|queue| queue.room().is_taken_here(slot))
    }
}
