//! The queue of one lock, as a state machine. Only [`Queue::apply`] changes its requests, flags and
//! timers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::claim_outbox::OwnClaim;
use super::entries::{Entries, Entry, SlotAttempt};
use super::lock_state::{LockState, PeerJobs};
use super::{Role, State, Waiter};
use crate::protocol::delays::{FRESH, RECHECK, RETRY_TIE, SLACK};
use crate::protocol::order::{Demand, Rank, Rivals};
use crate::protocol::room::{Room, SlotCount};
use crate::protocol::{Holder, LeaseHash, LockKey, Mode, Slots};

pub(super) struct Queue {
    entries: Entries,
    /// How many of the entries are not requests.
    reservations: usize,
    /// When the next request makes an attempt, although the lock has no known room.
    try_at: Instant,
    /// The time of one additional attempt, whatever those before it find.
    recheck_at: Option<Instant>,
    lock: LockState,
    peer_jobs: PeerJobs,
    /// The number of exclusive grants to requests in this queue.
    granted: u64,
    /// When a request in this queue was last granted anything.
    granted_at: Option<Instant>,
    /// The number of notifications that the lock is free.
    notified: u64,
    /// The time of the last one, or else of the first request.
    notified_at: Instant,
    /// Whether a request has had to wait. One that gets a free lock at once needs no claim.
    is_blocked: bool,
    /// Whether a release would not help the first request.
    is_stuck: bool,
    room: Room,
}

pub(super) enum Event {
    /// A request has arrived. `is_claimed` says whether it conflicts with the claim of a peer.
    Joined {
        waiter: Arc<Waiter>,
        is_claimed: bool,
    },
    /// A request has to wait, although it has no refusal yet. It is a retry, or its attempt is slow.
    Blocked,
    Left {
        index: usize,
    },
    /// A request goes to the end of the queue, and the next one tries after `pause`.
    SentBack {
        index: usize,
        pause: Duration,
    },
    /// The next request has found no older one in a peer.
    Next,
    /// The next request has found an older one in a peer.
    BehindPeer,
    /// An attempt has failed. It began when the queue had been `notified` so many times.
    Refused {
        holder: Option<Holder>,
        pause: Duration,
        notified: u64,
        /// Whether its request has tried out of turn.
        is_passing: bool,
    },
    Granted {
        holder: Holder,
        pause: Duration,
    },
    /// A set has found this holder, from the queue of another lock.
    Found(Holder),
    /// Says whether a release would not help the first request.
    Stuck(bool),
    /// A reader was refused because the lock has too many.
    Crowded,
    /// A read has counted the slots. It began when the queue had been `notified` so many times.
    Counted {
        count: SlotCount,
        notified: u64,
    },
    /// A refusal has shown no free room.
    NoRoom {
        index: usize,
    },
    /// A request tries a `slot` that seems free, or else guesses one.
    AttemptBegun {
        index: usize,
        slot: Option<u16>,
    },
    /// Its attempt has failed. A refusal has `seen` which slots are taken.
    AttemptEnded {
        index: usize,
        seen: Option<Slots>,
    },
    SlotGranted {
        index: usize,
        slot: u16,
        lease: LeaseHash,
    },
    /// The release of this slot is on its way to the nodes.
    SlotReleased(u16),
    MayBeFree,
    /// A peer reports a release.
    ReleasedElsewhere,
    /// A request of a peer has taken the lock exclusively, about `travel_time` ago. Its release will
    /// be reported.
    TakenElsewhere {
        travel_time: Duration,
    },
    /// A peer has reported its claim, which may have been ahead until now.
    PeerReported,
    /// The peers are being sent a claim that is new, or older than the last.
    Claimed,
}

impl Event {
    fn may_change_claim(&self) -> bool {
        match self {
            Self::Left { .. }
            | Self::Crowded
            | Self::Joined { .. }
            | Self::Blocked
            | Self::SentBack { .. }
            | Self::BehindPeer
            | Self::PeerReported
            | Self::Refused { .. }
            | Self::AttemptEnded { seen: Some(_), .. }
            | Self::Stuck(_) => true,
            Self::Next
            | Self::Granted { .. }
            | Self::Found(_)
            | Self::MayBeFree
            | Self::Counted { .. }
            | Self::NoRoom { .. }
            | Self::AttemptBegun { .. }
            | Self::AttemptEnded { .. }
            | Self::SlotGranted { .. }
            | Self::SlotReleased(_)
            | Self::ReleasedElsewhere
            | Self::TakenElsewhere { .. }
            | Self::Claimed => false,
        }
    }
}

impl State {
    /// Applies an event to the queue of a lock, if it has one, and keeps its claim up to date.
    /// Removes the queue with its last request.
    pub(super) fn apply(&mut self, key: &LockKey, event: Event) {
        let Some(queue) = self.queues.get_mut(key) else {
            return;
        };
        let may_change_claim = event.may_change_claim();
        queue.apply(event);
        if cfg!(debug_assertions) {
            queue.check_invariants();
        }
        let has_taken_lock = matches!(queue.lock, LockState::TakenHere(_));
        if queue.entries.0.is_empty() {
            self.queues.remove(key);
        }
        if may_change_claim {
            self.update_claim(key, has_taken_lock);
        }
    }
}

impl Queue {
    pub(super) fn new() -> Self {
        Self {
            entries: Entries::default(),
            reservations: 0,
            try_at: Instant::now(),
            recheck_at: None,
            lock: LockState::Unknown,
            peer_jobs: PeerJobs::default(),
            granted: 0,
            granted_at: None,
            notified: 0,
            notified_at: Instant::now(),
            is_blocked: false,
            is_stuck: false,
            room: Room::default(),
        }
    }

    fn apply(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Joined { waiter, is_claimed } => {
                self.is_blocked |= now - waiter.since > SLACK || is_claimed;
                self.reservations += usize::from(waiter.role != Role::Request);
                let index = self.entries.insert(waiter);
                self.block_unless_all_have_room();
                if index == 0 && self.len() > 1 {
                    // The pause was for another request. A writer must renew its hold-back now.
                    self.is_stuck = false;
                    self.apply(Event::MayBeFree);
                }
            }
            Event::Blocked => self.is_blocked = true,
            Event::Left { index } => {
                let waiter = &self.entries.0[index].waiter;
                let is_exclusive = waiter.mode == Mode::Exclusive;
                self.reservations -= usize::from(waiter.role != Role::Request);
                self.end_attempt(index);
                self.room.leave(index);
                self.entries.0.remove(index);
                if index > 0 {
                    // It may have been a writer among readers, or have had a slot that another one needs.
                    if self.first().mode != Mode::Exclusive {
                        self.wake();
                    }
                    return;
                }
                // Shared holders blocked this exclusive request, but may admit the next request.
                if is_exclusive && self.lock.was_shared() {
                    self.try_at = now;
                }
                self.is_stuck = false;
                self.wake();
            }
            Event::SentBack { index, pause } => {
                let entry = self.entries.0.remove(index);
                self.entries.0.extend(entry);
                self.try_at = now + pause;
                self.wake();
            }
            Event::Next => {
                // A recheck that is due becomes a regular attempt.
                if let Some(due) = self.recheck_at.take_if(|time| *time <= now) {
                    self.try_at = due;
                }
            }
            Event::BehindPeer => {
                // Without attempts, the queue does not learn of the next holder.
                self.lock.see(None);
                self.room.yield_to_peers();
                self.is_blocked = true;
                self.try_at = now;
            }
            Event::Refused {
                holder,
                pause,
                notified,
                is_passing,
            } => {
                if holder.is_some() {
                    self.room.refuse();
                }
                self.lock.see(holder);
                self.is_blocked = true;
                if is_passing {
                    // It retries more often than the next request, which must keep its turn: a
                    // writer renews its hold-back with each attempt.
                    self.try_at = self.try_at.min(now + pause);
                } else if self.notified == notified {
                    self.try_at = now + pause;
                }
            }
            Event::Granted { holder, pause } => {
                // Shared grants are not counted, because the lock may have room for more holders.
                self.granted += u64::from(!holder.is_shared);
                self.granted_at = Some(now);
                self.room.grant(holder.is_shared);
                self.lock.grant(holder);
                self.try_at = match self.first().mode {
                    // The grant of one slot says nothing about the others, but its lease may end first.
                    Mode::Slot(_) => self.try_at.min(now + pause),
                    Mode::Exclusive | Mode::Shared => now + pause,
                };
            }
            Event::Found(holder) => self.lock.hear_of(holder),
            Event::Stuck(is_stuck) => self.is_stuck = is_stuck,
            Event::Crowded => self.room.crowd(),
            Event::Counted { count, notified } => {
                self.room.count(count, self.notified == notified);
                self.wake();
            }
            Event::NoRoom { index } => {
                self.end_attempt(index);
                self.room.close();
                if self.first().mode.is_slot() {
                    self.wake();
                }
            }
            Event::AttemptBegun { index, slot } => self.begin_attempt(index, slot),
            Event::AttemptEnded { index, seen } => {
                if let (Some(attempt), Some(seen)) = (self.end_attempt(index), seen) {
                    self.see_slots(&attempt, seen);
                }
            }
            Event::SlotGranted { index, slot, lease } => {
                self.end_attempt(index);
                self.entries.disown(slot);
                self.begin_attempt(index, Some(slot));
                self.room.grant_slot(slot, lease);
                self.wake();
            }
            Event::SlotReleased(slot) => {
                self.room.free_slot(slot);
                self.wake();
            }
            Event::MayBeFree => {
                self.notified += 1;
                self.notified_at = now;
                self.peer_jobs.end();
                self.lock.may_be_free();
                self.room.release();
                self.try_at = now;
                self.wake();
            }
            Event::ReleasedElsewhere => {
                self.lock.release_elsewhere();
                self.apply(Event::MayBeFree);
            }
            Event::TakenElsewhere { travel_time } => {
                self.room.grant(false);
                self.recheck_at = None;
                self.lock = self.peer_jobs.begin(travel_time);
                // Only a refusal shows when the lease ends, and a message may be lost.
                self.try_at = if self.follows_peer() {
                    now
                } else {
                    now + RECHECK
                };
            }
            Event::PeerReported => self.wake(),
            Event::Claimed => {
                // A peer that releases the lock before it has the claim sends no message.
                self.recheck_at = Some(now + RECHECK);
                self.wake();
            }
        }
    }

    /// Panics if the room does not match the requests.
    fn check_invariants(&self) {
        let mut slots: Vec<_> = self.entries.0.iter().filter_map(Entry::slot).collect();
        slots.sort_unstable();
        assert!(
            self.room.tried().iter().eq(slots.iter().copied()),
            "each tried slot belongs to exactly one request, but they have {slots:?} in {:?}",
            self.room
        );
        for Entry { waiter, attempt } in &self.entries.0 {
            assert!(
                attempt.is_none() || waiter.mode.is_slot(),
                "only a request for a semaphore tries a slot"
            );
        }
        let is_request = |waiter: &&Arc<Waiter>| waiter.role == Role::Request;
        assert_eq!(self.waiters().filter(is_request).count(), self.requests());
        assert!(
            !self.room.has_spare_slot(self.len()),
            "each spare slot belongs to a request"
        );
    }

    fn begin_attempt(&mut self, index: usize, slot: Option<u16>) {
        self.entries.0[index].attempt = Some(SlotAttempt {
            slot,
            held_before: self.room.held(),
            notified: self.notified,
        });
        if let Some(slot) = slot {
            self.room.begin_try(slot);
            // The request behind it may now be the one that has to look for more.
            self.wake();
        }
    }

    fn end_attempt(&mut self, index: usize) -> Option<SlotAttempt> {
        let attempt = self.entries.0[index].attempt.take()?;
        if let Some(slot) = attempt.slot {
            self.room.end_try(slot);
        }
        Some(attempt)
    }

    /// Takes the slots that a refusal has seen, which makes another guess needless for a while.
    fn see_slots(&mut self, attempt: &SlotAttempt, seen: Slots) {
        let now = Instant::now();
        self.room.see(seen, attempt.held_before);
        if attempt.slot.is_some() {
            // The attempt may have reached the nodes before the release of its slot.
            self.recheck_at.get_or_insert(now + RETRY_TIE);
        }
        if self.notified == attempt.notified {
            // Some of the slots may be taken only by attempts that are being undone.
            self.try_at = now + FRESH;
        }
        self.block_unless_all_have_room();
        self.wake();
    }

    /// Makes the queue claim the lock if a request has to wait for another.
    fn block_unless_all_have_room(&mut self) {
        let last = self.len() - 1;
        self.is_blocked =
            self.is_blocked || last > 0 && (self.waited() > SLACK || !self.has_room_at(last));
    }

    fn wake(&self) {
        self.entries.wake(&self.room);
    }

    pub(super) fn waiters(&self) -> impl Iterator<Item = &Arc<Waiter>> {
        self.entries.0.iter().map(|entry| &entry.waiter)
    }

    pub(super) fn first(&self) -> &Arc<Waiter> {
        &self.entries.0[0].waiter
    }

    /// Returns the first request that is not trying a slot.
    pub(super) fn first_without_attempt(&self) -> Option<&Arc<Waiter>> {
        let entry = self.entries.0.iter().find(|entry| entry.attempt.is_none());
        entry.map(|entry| &entry.waiter)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.0.len()
    }

    /// Returns the number of requests, without the reservations.
    pub(super) fn requests(&self) -> usize {
        self.len() - self.reservations
    }

    /// Returns the oldest reservation of a set that still waits.
    pub(super) fn reservation(&self) -> Option<&Arc<Waiter>> {
        if self.reservations == 0 {
            return None;
        }
        self.waiters()
            .find(|waiter| waiter.role == Role::Reservation)
    }

    pub(super) fn index_of(&self, waiter: &Arc<Waiter>) -> usize {
        self.waiters()
            .position(|other| Arc::ptr_eq(other, waiter))
            .expect("a waiter is in its queue until it leaves")
    }

    pub(super) fn rank_of(&self, waiter: &Arc<Waiter>) -> Option<Rank> {
        self.entries.rank_of(waiter)
    }

    pub(super) fn has_room_at(&self, index: usize) -> bool {
        self.entries.has_room_at(index, &self.room)
    }

    pub(super) fn rivals(&self, index: usize, round_trip: Duration) -> Rivals {
        self.entries.rivals(index, round_trip, &self.room)
    }

    /// Returns how long the first request has waited.
    pub(super) fn waited(&self) -> Duration {
        self.first().since.elapsed()
    }

    /// Returns when the next request tries, although the lock has no known room.
    pub(super) fn next_attempt(&self) -> Instant {
        self.recheck_at
            .map_or(self.try_at, |time| time.min(self.try_at))
    }

    pub(super) fn claim(&self) -> Option<OwnClaim> {
        (self.is_blocked && !self.is_stuck).then(|| OwnClaim {
            since: self.first().since,
            granted_at: self.granted_at,
            demand: self.demand(),
            is_reserved: self.reservation().is_some(),
        })
    }

    pub(super) fn demand(&self) -> Demand {
        let first = self.first();
        if self.room.is_crowded() {
            return Demand::ALL;
        }
        if let Mode::Slot(_) = first.mode {
            return Demand::Slots(self.len().min(Mode::MAX_HOLDERS.into()) as u16);
        }
        let mut requests = self.waiters();
        let writer = requests.find(|waiter| waiter.mode == Mode::Exclusive);
        writer.map_or(Demand::Shared, |writer| {
            Demand::Exclusive(writer.since - first.since)
        })
    }

    /// Returns the holder that the last attempt found, with the remaining time of its lease.
    pub(super) fn holder(&self) -> Option<Holder> {
        // Behind a reservation, no attempt notices that the holder has left.
        if self.first().role != Role::Request {
            return None;
        }
        self.lock.holder()
    }

    pub(super) fn granted(&self) -> u64 {
        self.granted
    }

    pub(super) fn granted_at(&self) -> Option<Instant> {
        self.granted_at
    }

    pub(super) fn notified(&self) -> u64 {
        self.notified
    }

    pub(super) fn notified_at(&self) -> Instant {
        self.notified_at
    }

    pub(super) fn follows_peer(&self) -> bool {
        matches!(self.lock, LockState::Releasing(_))
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    pub(super) fn room(&self) -> &Room {
        &self.room
    }
}
