//! Closes the connections of a client, so that a load balancer can lead it to another gateway.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::close_budget::CloseBudget;

/// The time from a refusal until idle connections are closed. It is below the second of
/// `Retry-After`, and lets the client's concurrent requests get their own error response.
const CLOSE_DELAY: Duration = Duration::from_millis(500);

const BUSY: u8 = 0;
const IDLE: u8 = 1;
const CLOSING: u8 = 2;

/// The request whose refusal closes a connection. Extends have an additional budget, so that other
/// requests cannot keep holders at a gateway without a quorum.
#[derive(Clone, Copy)]
pub(crate) enum Refused {
    Extend,
    Other,
}

/// The open connections, by the address of their client.
#[derive(Default)]
pub(super) struct ClientPools {
    by_address: Mutex<HashMap<IpAddr, Pool>>,
    /// That of extends, and that of all requests. `None` without TLS, where connections are cheap.
    budgets: Option<[Mutex<CloseBudget>; 2]>,
}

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
    first_served: OnceLock<Instant>,
}

impl ClientPools {
    pub(super) fn with_budgets() -> Self {
        Self {
            budgets: Some(Default::default()),
            ..Self::default()
        }
    }

    /// Adds a connection with a unique number, until it is [removed](KeepAlive::remove).
    pub(super) fn add(self: &Arc<Self>, address: IpAddr, number: u64) -> Arc<KeepAlive> {
        let connection = Arc::new(KeepAlive {
            pools: Arc::clone(self),
            address,
            number,
            state: AtomicU8::new(BUSY),
            reader: AtomicWaker::new(),
            first_served: OnceLock::new(),
        });
        let mut pools = self.by_address.lock();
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

    /// Records a response other than 503.
    pub(crate) fn set_served(&self) {
        self.first_served.get_or_init(Instant::now);
    }

    /// Returns whether the budget allows closing this connection, and counts it as closed if so.
    pub(crate) fn may_close(&self, refused: Refused) -> bool {
        let Some([extends, all]) = &self.pools.budgets else {
            return true;
        };
        let first_served = self.first_served.get().copied();
        matches!(refused, Refused::Extend) && extends.lock().try_spend(first_served)
            || all.lock().try_spend(first_served)
    }

    /// Returns whether the connection has to be closed. Otherwise `reader` is woken when it has to.
    pub(crate) fn poll_closing(&self, reader: &Waker) -> bool {
        self.reader.register(reader);
        self.state.load(Ordering::Relaxed) == CLOSING
    }

    /// Closes the idle connections from the same address in a moment, if that `is_needed` by then.
    pub(crate) fn close_pool_if(
        self: Arc<Self>,
        refused: Refused,
        is_needed: impl FnOnce() -> bool + Send + 'static,
    ) {
        match self.pools.by_address.lock().get_mut(&self.address) {
            Some(pool) if pool.connections.len() > 1 && !pool.is_closing => pool.is_closing = true,
            _ => return,
        }
        tokio::spawn(async move {
            tokio::time::sleep(CLOSE_DELAY).await;
            let is_needed = is_needed();
            if let Some(pool) = self.pools.by_address.lock().get_mut(&self.address) {
                pool.is_closing = false;
                if is_needed {
                    pool.connections
                        .values()
                        .for_each(|other| other.close_if_idle(refused));
                }
            }
        });
    }

    fn close_if_idle(&self, refused: Refused) {
        let order = Ordering::Relaxed;
        if self.state.load(order) == IDLE
            && self.may_close(refused)
            && self
                .state
                .compare_exchange(IDLE, CLOSING, order, order)
                .is_ok()
        {
            self.reader.wake();
        }
    }

    pub(super) fn remove(&self) {
        let mut pools = self.pools.by_address.lock();
        if let Some(pool) = pools.get_mut(&self.address) {
            pool.connections.remove(&self.number);
            if pool.connections.is_empty() {
                pools.remove(&self.address);
            }
        }
    }
}
