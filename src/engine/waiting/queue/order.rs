//! The queues' part in the order over all gateways: the peers' claims, and readers that may pass.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Event, LeaseKey, Queue, State, WaitQueues};
use crate::nodes::ClaimReport;
use crate::protocol::LockKey;
use crate::protocol::order::{Candidate, SLACK, Verdict, may_try};

impl WaitQueues {
    /// Applies a peer's reports. After a request has left there, the first one here may be next.
    pub(crate) fn receive_claims(&self, gateway: u64, reports: Vec<ClaimReport>) {
        let mut state = self.state.lock();
        for ClaimReport {
            key,
            waited,
            has_advanced,
        } in reports
        {
            if has_advanced {
                state.apply(&key, Event::MayBeFree);
            }
            state.claims.set(key, gateway, waited);
        }
    }

    /// Forgets the position of a caller that has its lock. If it has retried while its first request
    /// was still open, as behind a proxy, the retry may now fetch the lease.
    pub(crate) fn note_served(&self, record: &LeaseKey) {
        let mut state = self.state.lock();
        state.waiting_since.remove(record);
        if let Some(retry) = state.by_lease.get(record) {
            retry.is_served.store(true, Ordering::Relaxed);
            retry.wake.notify_one();
        }
    }

    /// Records that a request waits in a gateway that makes no claims.
    pub(crate) fn note_old_gateway(&self, key: &LockKey, gateway: u64) {
        self.state.lock().claims.announce(key.clone(), gateway);
    }

    /// Returns whether a peer has a request that waits for the lock.
    pub(crate) fn is_claimed(&self, key: &LockKey) -> bool {
        self.state.lock().claims.on(key).next().is_some()
    }

    /// Returns whether a request waits for the lock, here or in a peer.
    pub(crate) fn is_awaited(&self, key: &LockKey) -> bool {
        self.has_waiters(key) || self.is_claimed(key)
    }

    /// Returns whether a request in this gateway would take the lock if it were free.
    pub(crate) fn is_next_here(&self, key: &LockKey) -> bool {
        self.state.lock().is_next_here(key)
    }

    /// Returns whether a request in any gateway is ahead of one that has `waited` outside the queues.
    pub(crate) fn has_older_request(&self, key: &LockKey, waited: Duration) -> bool {
        let state = self.state.lock();
        let is_older = |queue: &Queue| !queue.is_stuck() && queue.waited() > waited + SLACK;
        let candidate = Candidate {
            waited,
            is_first_in_queue: !state.queues.get(key).is_some_and(is_older),
            may_block_others: false,
        };
        may_try(candidate, state.claims.on(key)) != Verdict::Next
    }

    /// Lets the readers of a lock pass all writers for a moment.
    pub(crate) fn admit_readers(&self, key: &LockKey) {
        let mut state = self.state.lock();
        state.admissions.insert(key.clone(), ());
        if let Some(queue) = state.queues.get(key) {
            queue
                .requests()
                .iter()
                .for_each(|waiter| waiter.wake.notify_one());
        }
    }

    pub(crate) fn are_readers_admitted(&self, key: &LockKey) -> bool {
        self.state.lock().admissions.get(key).is_some()
    }
}

impl State {
    pub(super) fn is_next_here(&self, key: &LockKey) -> bool {
        self.queues.get(key).is_some_and(|queue| {
            let first = Candidate {
                waited: queue.waited(),
                is_first_in_queue: true,
                may_block_others: false,
            };
            !queue.is_stuck() && may_try(first, self.claims.on(key)) == Verdict::Next
        })
    }

    /// Leaves a released lock to an old gateway, if the oldest request waits there.
    pub(super) fn serve_old_gateways(&mut self, key: &LockKey) {
        let waited = self.queues.get(key).map(Queue::waited);
        self.claims
            .serve_old_gateways(key, waited.unwrap_or_default());
    }
}
