//! Per-caller concurrency limits.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::auth::CallerId;

/// A concurrency limit with one semaphore for each caller, all of the same size. Dropping a permit
/// returns it.
pub struct CallerLimit {
    pub max: usize,
    by_caller: Mutex<HashMap<CallerId, Arc<Semaphore>>>,
}

/// The number of callers at which the entries of callers that hold no permit are removed.
const CLEANUP_THRESHOLD: usize = 1024;

impl CallerLimit {
    /// Allows each caller `max` permits, but at least one.
    pub fn new(max: usize) -> Self {
        Self {
            max: max.max(1),
            by_caller: Mutex::default(),
        }
    }

    /// Returns a permit, or `None` if all of the caller's permits are in use.
    pub fn try_acquire(&self, caller: &CallerId) -> Option<OwnedSemaphorePermit> {
        self.permits(caller).try_acquire_owned().ok()
    }

    /// Waits for `count` of the caller's permits and returns them. `count` is capped at the limit.
    pub async fn acquire(&self, caller: &CallerId, count: usize) -> OwnedSemaphorePermit {
        let count = count.min(self.max) as u32;
        let permits = self.permits(caller).acquire_many_owned(count).await;
        permits.expect("the semaphore is never closed")
    }

    fn permits(&self, caller: &CallerId) -> Arc<Semaphore> {
        let mut by_caller = self.by_caller.lock();
        if let Some(permits) = by_caller.get(caller) {
            return Arc::clone(permits);
        }
        if by_caller.len() >= CLEANUP_THRESHOLD {
            // Each permit holds a reference to its semaphore, so a count of 1 means unused.
            by_caller.retain(|_, permits| Arc::strong_count(permits) > 1);
        }
        let permits = Arc::new(Semaphore::new(self.max));
        by_caller.insert(caller.clone(), Arc::clone(&permits));
        permits
    }
}

/// A per-caller limit on the work in flight at the nodes. While other callers are active, the limit
/// drops to one eighth, and to one read, so that their requests find short queues.
pub struct FairShare {
    operations: CallerLimit,
    /// Reads have a separate limit, because reading a lock with hundreds of holders is slow and
    /// must not delay an extension.
    reads: CallerLimit,
    /// The most recent caller, and when its request last followed that of a different caller.
    last: Mutex<(Option<CallerId>, Option<Instant>)>,
}

/// How long the reduced limit applies after two consecutive requests came from different callers.
const CONTENTION_WINDOW: Duration = Duration::from_secs(1);

impl FairShare {
    /// Creates the limits: the number of operations and of reads that a caller may have in flight
    /// while no other caller is active.
    pub fn new(operations: usize, reads: usize) -> Self {
        Self {
            operations: CallerLimit::new(operations),
            reads: CallerLimit::new(reads),
            last: Mutex::default(),
        }
    }

    /// Waits until the caller may start work that counts as this number of `operations`.
    pub async fn operate(&self, caller: &CallerId, operations: usize) -> OwnedSemaphorePermit {
        let count = operations * if self.has_others(caller) { 8 } else { 1 };
        self.operations.acquire(caller, count).await
    }

    /// Waits until the caller may read a lock or a list.
    pub async fn read(&self, caller: &CallerId) -> OwnedSemaphorePermit {
        let count = if self.has_others(caller) {
            self.reads.max
        } else {
            1
        };
        self.reads.acquire(caller, count).await
    }

    /// Records a request of `caller`, and returns whether other callers are active.
    fn has_others(&self, caller: &CallerId) -> bool {
        let mut last = self.last.lock();
        let (last_caller, changed) = &mut *last;
        if last_caller.as_ref() != Some(caller) {
            *changed = last_caller.replace(caller.clone()).map(|_| Instant::now());
        }
        changed.is_some_and(|changed| changed.elapsed() < CONTENTION_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn caller(number: u32) -> CallerId {
        CallerId::Address(std::net::Ipv4Addr::from_bits(number).into())
    }

    #[tokio::test]
    async fn each_caller_has_its_own_permits_and_returns_them() {
        let limit = CallerLimit::new(2);
        let first = limit.try_acquire(&caller(1)).unwrap();
        let _second = limit.acquire(&caller(1), 1).await;
        assert!(limit.try_acquire(&caller(1)).is_none());
        assert!(limit.try_acquire(&caller(2)).is_some());
        let one = caller(1);
        let mut third = Box::pin(limit.acquire(&one, 1));
        assert!((&mut third).now_or_never().is_none());
        drop(first);
        assert!(third.now_or_never().is_some());
    }

    #[test]
    fn a_caller_has_a_smaller_share_while_another_is_active() {
        let share = FairShare::new(16, 8);
        let acquire = |caller| share.operate(&caller, 1).now_or_never();
        let alone: Vec<_> = (0..16).map(|_| acquire(caller(1)).unwrap()).collect();
        drop(alone);
        let _others = [acquire(caller(2)).unwrap(), acquire(caller(2)).unwrap()];
        assert!(acquire(caller(2)).is_none());
        let _first = [acquire(caller(1)).unwrap(), acquire(caller(1)).unwrap()];
        assert!(acquire(caller(1)).is_none());
        let _read = share.read(&caller(1)).now_or_never().unwrap();
        assert!(share.read(&caller(1)).now_or_never().is_none());
    }

    #[test]
    fn callers_without_a_permit_are_forgotten() {
        let limit = CallerLimit::new(1);
        let held = limit.try_acquire(&caller(0));
        for number in 1..=CLEANUP_THRESHOLD as u32 {
            drop(limit.try_acquire(&caller(number)));
        }
        assert_eq!(limit.by_caller.lock().len(), 2);
        assert!(held.is_some() && limit.try_acquire(&caller(0)).is_none());
    }
}
