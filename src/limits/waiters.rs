//! Limits the requests that wait in a gateway: for a lock, for a change of one, or for a notice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use prometheus::IntGauge;

use crate::protocol::WaitError;

pub(crate) struct WaiterLimit {
    max: usize,
    count: AtomicUsize,
    is_closed: AtomicBool,
    /// Leaves out the long polls of holders, which wait for no lock.
    gauge: IntGauge,
}

/// A guard that counts a request as waiting.
pub(crate) struct CountedWaiter {
    limit: Arc<WaiterLimit>,
    is_in_gauge: bool,
}

impl WaiterLimit {
    pub(crate) fn new(max: usize, gauge: IntGauge) -> Arc<Self> {
        Arc::new(Self {
            max,
            count: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            gauge,
        })
    }

    /// Counts a request that waits for a lock, or for a change of one.
    pub(crate) fn admit(self: &Arc<Self>) -> Result<CountedWaiter, WaitError> {
        let mut counted = self.admit_below(self.max)?;
        counted.is_in_gauge = true;
        self.gauge.inc();
        Ok(counted)
    }

    /// Counts a holder that long-polls for notices. Returns `None` during shutdown, or once half of
    /// the limit is in use: the other half is reserved for requests that want a lock.
    pub(crate) fn admit_long_poll(self: &Arc<Self>) -> Option<CountedWaiter> {
        self.admit_below(self.max / 2).ok()
    }

    fn admit_below(self: &Arc<Self>, max: usize) -> Result<CountedWaiter, WaitError> {
        self.check_open()?;
        let add_one = |count| (count < max).then_some(count + 1);
        self.count
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add_one)
            .map_err(|_| WaitError::TooMany { max })?;
        Ok(CountedWaiter {
            limit: Arc::clone(self),
            is_in_gauge: false,
        })
    }

    /// Returns whether three quarters of the limit are in use. The rest is a margin for requests
    /// that arrive together.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.count.load(Ordering::Relaxed) >= self.max * 3 / 4
    }

    /// Admits no more requests, because the gateway shuts down.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn check_open(&self) -> Result<(), WaitError> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(WaitError::ShuttingDown);
        }
        Ok(())
    }
}

impl Drop for CountedWaiter {
    fn drop(&mut self) {
        self.limit.count.fetch_sub(1, Ordering::Relaxed);
        if self.is_in_gauge {
            self.limit.gauge.dec();
        }
    }
}
