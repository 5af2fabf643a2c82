//! Closes the connections of a client, so that a load balancer can lead it to another gateway.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::close_budget::{CloseBudget, Refused};

/// The time from a refusal until idle connections are closed. It is below the second of
/// `Retry-After`, and lets the client's concurrent requests get their own error response.
const CLOSE_DELAY: Duration = Duration::from_millis(500);

const BUSY: u8 = 0;
const IDLE: u8 = 1;
const CLOSING: u8 = 2;

/// The open connections, by the address of their client.
#[derive(Default)]
pub(super) struct ClientPools {
    by_address: Mutex<HashMap<IpAddr, Pool>>,
    /// `None` without TLS, where connections are cheap.
    budget: Option<Mutex<CloseBudget>>,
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
    /// Whether its latest request had `Prefer: keep-alive`.
    is_kept: AtomicBool,
}

impl ClientPools {
    pub(super) fn with_budget() -> Self {
        Self {
            budget: Some(Mutex::default()),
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
            is_kept: AtomicBool::new(false),
        });
        let mut pools = self.by_address.lock();
        let pool = pools.entry(address).or_default();
        pool.connections.insert(number, Arc::clone(&connection));
        connection
    }
}

impl KeepAlive {
    /// Sets whether the client wants to stay at this gateway, even if it responds with 503.
    pub(crate) fn set_kept(&self, is_kept: bool) {
        self.is_kept.store(is_kept, Ordering::Relaxed);
    }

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

    /// Returns whether the client and the budget allow closing this connection, and counts it as
    /// closed if so.
    pub(crate) fn may_close(&self, refused: Refused) -> bool {
        if self.is_kept.load(Ordering::Relaxed) {
            return false;
        }
        let first_served = self.first_served.get().copied();
        let budget = self.pools.budget.as_ref();
        budget.is_none_or(|budget| budget.lock().try_spend(refused, first_served))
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
        if self.is_kept.load(Ordering::Relaxed) {
            return;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_idle_pool_is_closed_within_the_budget_of_503s_if_there_is_one() {
        for (pools, expected) in [
            (ClientPools::default(), 300),
            (ClientPools::with_budget(), 100),
        ] {
            let (pools, address) = (Arc::new(pools), IpAddr::from([10, 0, 0, 1]));
            let pool: Vec<_> = (0..300).map(|number| pools.add(address, number)).collect();
            pool.iter().for_each(|connection| connection.set_idle());
            Arc::clone(&pool[0]).close_pool_if(Refused::Other, || true);
            tokio::time::sleep(CLOSE_DELAY + Duration::from_millis(1)).await;
            let closed = pool.iter().filter(|idle| idle.poll_closing(Waker::noop()));
            assert_eq!(closed.count(), expected);
            assert_eq!(pool[0].may_close(Refused::Other), pools.budget.is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_kept_connection_does_not_close_its_pool_and_is_not_closed_with_it() {
        let (pools, address) = (Arc::<ClientPools>::default(), IpAddr::from([10, 0, 0, 1]));
        let [kept, idle, refused] = [0, 1, 2].map(|number| pools.add(address, number));
        kept.set_kept(true);
        kept.set_idle();
        idle.set_idle();
        for (closer, is_closed) in [(&kept, false), (&refused, true)] {
            Arc::clone(closer).close_pool_if(Refused::Other, || true);
            tokio::time::sleep(CLOSE_DELAY + Duration::from_millis(1)).await;
            assert_eq!(idle.poll_closing(Waker::noop()), is_closed);
            assert!(!kept.poll_closing(Waker::noop()));
        }
    }
}
