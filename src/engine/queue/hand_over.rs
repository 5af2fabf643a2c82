//! Lets a release wait for the request that takes the lock next, so that both share one batch.
//!
//! A release is held only for a request that sleeps, and that request is woken at once. However
//! its sleep ends, it sends the held releases first. It then queues its attempt without yielding,
//! if it makes one. So no timer is needed, and no attempt of a woken request overtakes a release.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{WaitQueues, Waiter};
use crate::protocol::Locks;

impl WaitQueues {
    /// Keeps a `release`, which is sent when it is dropped, for a sleeping request that is next for
    /// one of its locks. The caller has to wake that request. Without one, sends the release now.
    pub(super) fn hold_release(
        &self,
        locks: &Locks,
        release: impl Send + 'static,
    ) -> Option<Arc<Waiter>> {
        let mut state = self.state.lock();
        let mut keys = locks.keys().iter().filter(|key| state.is_next_here(key));
        let next = Arc::clone(keys.find_map(|key| {
            let next = state.queue(key).first_without_attempt()?;
            next.is_asleep.load(Ordering::Relaxed).then_some(next)
        })?);
        state.held_releases.push(Box::new(release));
        Some(next)
    }
}

/// A guard that marks a request as asleep. Dropping it sends the held releases.
pub(super) struct Sleep<'a> {
    queues: &'a WaitQueues,
    waiter: &'a Waiter,
}

impl<'a> Sleep<'a> {
    pub(super) fn begin(queues: &'a WaitQueues, waiter: &'a Waiter) -> Self {
        waiter.is_asleep.store(true, Ordering::Relaxed);
        Self { queues, waiter }
    }
}

impl Drop for Sleep<'_> {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        self.waiter.is_asleep.store(false, Ordering::Relaxed);
        // Under the mutex, or another woken request could find none and overtake them.
        state.held_releases.clear();
    }
}
