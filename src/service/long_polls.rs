//! The long polls of holders, which give way to requests that wait for a lock.
//!
//! Long polls may use half of `max_waiters`, and so may the waiting requests of one caller. Together
//! they would leave nothing for other callers. A long poll that ends early has still extended its
//! lease.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::limits::CountedWaiter;

#[derive(Default)]
pub(super) struct LongPolls {
    /// By sequence number, so the oldest is first. Removing an entry ends its long poll.
    running: Mutex<BTreeMap<u64, (CountedWaiter, oneshot::Sender<()>)>>,
    next_number: AtomicU64,
}

impl LongPolls {
    /// Waits until the long poll has to give way. It counts as a waiting request until then.
    pub(super) async fn until_displaced(&self, waiting: CountedWaiter) {
        let (sender, removed) = oneshot::channel();
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.running.lock().insert(number, (waiting, sender));
        let _running = DropGuard::new(number, |number| drop(self.running.lock().remove(&number)));
        let _ = removed.await;
    }

    /// Ends the oldest long poll, if there is one. It stops counting as a waiting request at once.
    pub(super) fn displace_oldest(&self) {
        self.running.lock().pop_first();
    }
}
