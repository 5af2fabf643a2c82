//! A registry of the acquire requests in flight that chose their own lease id, so that a release
//! can cancel them.
//!
//! A client that gives up sends a release. Its request may still be waiting here, because a proxy
//! kept the connection open, and must not be granted the lock later.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::protocol::LeaseKey;

#[derive(Default)]
pub(crate) struct Requests(Mutex<HashMap<LeaseKey, Vec<Arc<Running>>>>);

#[derive(Default)]
struct Running {
    /// When the request arrived, by the cluster clock.
    arrived_us: u64,
    is_released: CancellationToken,
    has_ended: CancellationToken,
}

/// A guard that keeps an acquire request registered until it is dropped.
pub(crate) struct Request {
    requests: Arc<Requests>,
    record: LeaseKey,
    running: Arc<Running>,
}

impl Requests {
    pub(crate) fn begin(self: &Arc<Self>, record: LeaseKey, arrived_us: u64) -> Request {
        let running = Arc::new(Running {
            arrived_us,
            ..Running::default()
        });
        let mut requests = self.0.lock();
        let same = requests.entry(record.clone()).or_default();
        same.push(Arc::clone(&running));
        Request {
            requests: Arc::clone(self),
            record,
            running,
        }
    }

    /// Cancels the requests for a lease that arrived no later than `up_to_us`, and waits until they
    /// have stopped. Returns whether there were any.
    pub(crate) async fn end(&self, record: &LeaseKey, up_to_us: u64) -> bool {
        let same = self.0.lock().get(record).cloned().unwrap_or_default();
        let earlier = same.iter().filter(|running| running.arrived_us <= up_to_us);
        let mut any = false;
        for running in earlier {
            any = true;
            running.is_released.cancel();
            running.has_ended.cancelled().await;
        }
        any
    }
}

impl Request {
    /// Waits until the lease is released.
    pub(crate) async fn released(&self) {
        self.running.is_released.cancelled().await;
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let mut requests = self.requests.0.lock();
        if let Some(same) = requests.get_mut(&self.record) {
            same.retain(|running| !Arc::ptr_eq(running, &self.running));
            if same.is_empty() {
                requests.remove(&self.record);
            }
        }
        self.running.has_ended.cancel();
    }
}
