//! Closes the idle connections of a client, so that a load balancer can lead it to another gateway.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// The time from a refusal until idle connections are closed. It is below the second of
/// `Retry-After`, and lets the client's concurrent requests get their own error response.
const CLOSE_DELAY: Duration = Duration::from_millis(500);

const BUSY: u8 = 0;
const IDLE: u8 = 1;
const CLOSING: u8 = 2;

/// The open connections, by the address of their client.
#[derive(Default)]
pub(super) struct ClientPools(Mutex<HashMap<IpAddr, Pool>>);

#[derive(Default)]
struct Pool {
    connections: HashMap<u64, Arc<KeepAlive>>,
    is_closing: bool,
}

/// Whether a connection waits for another request. A new connection counts as busy.
pub(crate) struct KeepAlive {
    pools: Arc<ClientPools>,
    address: IpAddr,
    number: u64,
    state: AtomicU8,
    reader: AtomicWaker,
}

impl ClientPools {
    /// Adds a connection with a unique number, until it is [removed](KeepAlive::remove).
    pub(super) fn add(self: &Arc<Self>, address: IpAddr, number: u64) -> Arc<KeepAlive> {
        let connection = Arc::new(KeepAlive {
            pools: Arc::clone(self),
            address,
            number,
            state: AtomicU8::new(BUSY),
            reader: AtomicWaker::new(),
        });
        let mut pools = self.0.lock();
        let pool = pools.entry(address).or_default();
        pool.connections.insert(number, Arc::clone(&connection));
        connection
    }
}

impl KeepAlive {
    pub(crate) fn set_busy(&self) {
        self.state.store(BUSY, Ordering::Relaxed);
    }

    pub(crate) fn set_idle(&self) {
        self.state.store(IDLE, Ordering::Relaxed);
    }

    /// Returns whether the connection has to be closed. Otherwise `reader` is woken when it has to.
    pub(crate) fn poll_closing(&self, reader: &Waker) -> bool {
        self.reader.register(reader);
        self.state.load(Ordering::Relaxed) == CLOSING
    }

    /// Closes the idle connections from the same address in a moment, if that `is_needed` by then.
    pub(crate) fn close_pool_if(
        self: Arc<Self>,
        is_needed: impl FnOnce() -> bool + Send + 'static,
    ) {
        match self.pools.0.lock().get_mut(&self.address) {
            Some(pool) if pool.connections.len() > 1 && !pool.is_closing => pool.is_closing = true,
            _ => return,
        }
        tokio::spawn(async move {
            tokio::time::sleep(CLOSE_DELAY).await;
            let is_needed = is_needed();
            if let Some(pool) = self.pools.0.lock().get_mut(&self.address) {
                pool.is_closing = false;
                if is_needed {
                    pool.connections
                        .values()
                        .for_each(|other| other.close_if_idle());
                }
            }
        });
    }

    fn close_if_idle(&self) {
        let order = Ordering::Relaxed;
        if self
            .state
            .compare_exchange(IDLE, CLOSING, order, order)
            .is_ok()
        {
            self.reader.wake();
        }
    }

    pub(super) fn remove(&self) {
        let mut pools = self.pools.0.lock();
        if let Some(pool) = pools.get_mut(&self.address) {
            pool.connections.remove(&self.number);
            if pool.connections.is_empty() {
                pools.remove(&self.address);
            }
        }
    }
}
