//! The queues' part in the order over all gateways: the peers' claims, and readers that may pass.

use std::time::Duration;

use super::{Event, Queue, State, WaitQueues};
use crate::engine::peers::wire::{Advance, ClaimReport};
use crate::protocol::order::{Claim, Demand, unclaimed_slots};
use crate::protocol::{LockKey, Mode};

impl WaitQueues {
    /// Applies a peer's reports, which have taken about `travel_time`. After a request has left
    /// there, the first one here may be next.
    pub(crate) fn receive_claims(
        &self,
        gateway: u64,
        reports: Vec<ClaimReport>,
        travel_time: Duration,
    ) {
        let mut state = self.state.lock();
        for report in reports {
            let key = &report.key;
            match report.advance {
                Advance::None => {}
                Advance::Left => state.apply(key, Event::MayBeFree),
                Advance::TookLock => state.apply(key, Event::TakenElsewhere { travel_time }),
            }
            state.claims.set(gateway, &report);
            state.apply(key, Event::PeerReported);
        }
    }

    /// Returns whether a peer has a request that waits for the lock.
    pub(crate) fn is_claimed(&self, key: &LockKey) -> bool {
        self.state.lock().claims.on(key).next().is_some()
    }

    /// Returns whether a request waits for the lock, here or in a peer.
    pub(crate) fn is_awaited(&self, key: &LockKey) -> bool {
        self.has_waiters(key) || self.is_claimed(key)
    }

    /// Returns whether a writer waits for the lock, here or in a peer.
    pub(crate) fn has_waiting_writer(&self, key: &LockKey) -> bool {
        let state = self.state.lock();
        state
            .all_claims(key)
            .any(|claim| matches!(claim.demand, Demand::Exclusive(_)))
    }

    /// Returns whether a request in this gateway would take the lock if it were free.
    pub(crate) fn is_next_here(&self, key: &LockKey) -> bool {
        self.state.lock().is_next_here(key)
    }

    /// Returns whether the next attempt of a queue follows right behind a release in a peer.
    pub(crate) fn follows_peer(&self, key: &LockKey) -> bool {
        let state = self.state.lock();
        state.queues.get(key).is_some_and(Queue::follows_peer)
    }

    /// Returns whether the first request in this gateway would share the lock with those of peers.
    pub(crate) fn is_reader_first(&self, key: &LockKey) -> bool {
        let state = self.state.lock();
        let is_reader_first = |queue: &Queue| queue.first().mode == Mode::Shared;
        state.queues.get(key).is_some_and(is_reader_first)
    }

    /// Returns whether a request in any gateway is ahead of one that has `waited` outside the queue.
    pub(crate) fn has_older_request(&self, key: &LockKey, mode: Mode, waited: Duration) -> bool {
        let state = self.state.lock();
        state
            .all_claims(key)
            .any(|claim| claim.is_ahead_of(mode, waited))
    }

    /// Works like [`Self::has_older_request`], but only for queues that have been granted something
    /// `within` this time.
    pub(crate) fn has_moving_queue(
        &self,
        key: &LockKey,
        mode: Mode,
        waited: Duration,
        within: Duration,
    ) -> bool {
        let state = self.state.lock();
        state
            .all_claims(key)
            .any(|claim| claim.has_moved_within(within) && claim.is_ahead_of(mode, waited))
    }

    /// Returns whether a queue in any gateway has been granted something within this `time`.
    pub(crate) fn has_granted(&self, key: &LockKey, time: Duration) -> bool {
        let state = self.state.lock();
        state
            .all_claims(key)
            .any(|claim| claim.has_moved_within(time))
    }

    /// Returns how many of `limit` slots no request in any gateway waits for.
    pub(crate) fn unawaited_slots(&self, key: &LockKey, limit: u16) -> u16 {
        unclaimed_slots(limit, self.state.lock().all_claims(key))
    }

    /// Lets the readers of a lock pass all writers for a moment.
    pub(crate) fn admit_readers(&self, key: &LockKey) {
        let mut state = self.state.lock();
        state.admissions.insert(key.clone(), ());
        if let Some(queue) = state.queues.get(key) {
            queue.waiters().for_each(|waiter| waiter.wake.notify_one());
        }
    }

    pub(crate) fn are_readers_admitted(&self, key: &LockKey) -> bool {
        self.state.lock().admissions.get(key).is_some()
    }
}

impl State {
    pub(super) fn is_next_here(&self, key: &LockKey) -> bool {
        self.queues.get(key).is_some_and(|queue| {
            let is_ahead = |claim: Claim| claim.is_ahead_of(queue.first().mode, queue.waited());
            !queue.is_stuck() && !self.claims.on(key).any(is_ahead)
        })
    }

    /// Returns the peers' claims on a lock, and one for the queue of this gateway.
    fn all_claims(&self, key: &LockKey) -> impl Iterator<Item = Claim> {
        let queue = self.queues.get(key).filter(|queue| !queue.is_stuck());
        self.claims.on(key).chain(queue.map(|queue| Claim {
            waited: queue.waited(),
            expires_in: Duration::MAX,
            silent_for: Duration::ZERO,
            demand: queue.demand(),
            granted_ago: queue.granted_at().map(|time| time.elapsed()),
        }))
    }
}
