//! Connection limits. At the limit, an unauthenticated connection is evicted to admit a new one.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::keep_alive::{ClientPools, KeepAlive};
use super::{CallerId, CallerLimit};

/// A handle that sets `TCP_USER_TIMEOUT` on the connection of a request: how long sent data may
/// stay unacknowledged before the kernel closes the connection.
#[derive(Clone, Default)]
pub struct TcpTimeout(Arc<AtomicU32>);

impl TcpTimeout {
    /// Sets the timeout, which takes effect with the next write. Zero restores the system default.
    pub(crate) fn set(&self, timeout: Duration) {
        let millis = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        self.0.store(millis, Ordering::Relaxed);
    }

    pub(crate) fn millis(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The connection limits of a listener: one in total, and one for each caller.
pub(crate) struct ConnectionLimit {
    free: Arc<Semaphore>,
    unauthenticated: Mutex<Unauthenticated>,
    by_caller: CallerLimit,
    /// The connections beyond each caller's share that carry an extend, and cannot be evicted.
    extending: CallerLimit,
    pools: Arc<ClientPools>,
}

/// The connections on which no caller has authenticated yet. Only these can be evicted.
#[derive(Default)]
struct Unauthenticated {
    /// Indexed by address and then by sequence number, so an address's oldest connection is first.
    by_address: HashMap<CallerId, BTreeMap<u64, CancellationToken>>,
    /// The sequence number of the latest connection.
    latest: u64,
}

impl Unauthenticated {
    fn insert(&mut self, address: &CallerId, number: u64, evicted: &CancellationToken) {
        let connections = self.by_address.entry(address.clone());
        connections.or_default().insert(number, evicted.clone());
    }

    fn remove(&mut self, address: &CallerId, number: u64) -> Option<CancellationToken> {
        let connections = self.by_address.get_mut(address)?;
        let evicted = connections.remove(&number);
        if connections.is_empty() {
            self.by_address.remove(address);
        }
        evicted
    }

    /// Evicts the oldest connection of the address with the most connections, by cancelling its
    /// token. Returns `None` if there is no connection to evict.
    fn evict_one(&mut self) -> Option<()> {
        let addresses = self.by_address.iter();
        let most = addresses.max_by_key(|(_, connections)| connections.len());
        let (address, connections) = most?;
        let (address, number) = (address.clone(), *connections.keys().next()?);
        self.remove(&address, number)?.cancel();
        Some(())
    }
}

/// The permit for one connection. Dropping it frees the capacity.
pub struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    address: CallerId,
    number: u64,
    pub(crate) evicted: CancellationToken,
    pub(crate) keep_alive: Arc<KeepAlive>,
    /// The permit from the per-caller limit, once a caller has authenticated on the connection.
    caller_permit: OnceLock<OwnedSemaphorePermit>,
    _permit: OwnedSemaphorePermit,
}

/// How long an evicted connection may take to close.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);

impl ConnectionLimit {
    /// Creates a limit of `max` connections, of which one caller may use half, and another eighth
    /// for extends.
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Self::with_pools(max, ClientPools::default())
    }

    /// Creates the same limit for a listener with TLS, which has a budget for closing connections.
    pub(crate) fn for_tls(max: usize) -> Arc<Self> {
        Self::with_pools(max, ClientPools::with_budget())
    }

    fn with_pools(max: usize, pools: ClientPools) -> Arc<Self> {
        Arc::new(Self {
            free: Arc::new(Semaphore::new(max)),
            unauthenticated: Mutex::default(),
            by_caller: CallerLimit::new(max / 2),
            extending: CallerLimit::new(max / 8),
            pools: Arc::new(pools),
        })
    }

    /// Returns a permit for a new connection. At the limit, evicts an unauthenticated connection.
    /// Returns `None` if there is none, or if no permit becomes free within the eviction timeout.
    pub(crate) async fn acquire(self: &Arc<Self>, ip: IpAddr) -> Option<Arc<ConnectionPermit>> {
        let permit = match Arc::clone(&self.free).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                self.unauthenticated.lock().evict_one()?;
                let freed = Arc::clone(&self.free).acquire_owned();
                timeout(EVICTION_TIMEOUT, freed).await.ok()?.ok()?
            }
        };
        let address = CallerId::of_address(ip);
        let evicted = CancellationToken::new();
        let mut unauthenticated = self.unauthenticated.lock();
        unauthenticated.latest += 1;
        let number = unauthenticated.latest;
        unauthenticated.insert(&address, number, &evicted);
        drop(unauthenticated);
        Some(Arc::new(ConnectionPermit {
            limit: Arc::clone(self),
            address,
            number,
            evicted,
            keep_alive: self.pools.add(ip, number),
            caller_permit: OnceLock::new(),
            _permit: permit,
        }))
    }
}

impl ConnectionPermit {
    /// Returns whether a caller has authenticated on the connection, which exempts it from
    /// eviction.
    pub(crate) fn has_caller(&self) -> bool {
        self.caller_permit.get().is_some()
    }

    /// Counts the connection towards the limit of an authenticated caller, and exempts it from
    /// eviction. Only the first caller on a connection counts. Fails with the per-caller limit if
    /// the caller has reached it.
    pub(crate) fn assign_to(&self, caller: &CallerId) -> Result<(), usize> {
        if self.has_caller() {
            return Ok(());
        }
        let by_caller = &self.limit.by_caller;
        let permit = by_caller.try_acquire(caller).ok_or(by_caller.max)?;
        // Only one request of a connection is handled at a time, so the cell is still empty.
        let _ = self.caller_permit.set(permit);
        self.remove_eviction_candidate();
        Ok(())
    }

    /// Exempts a connection beyond the caller's share from eviction while it carries an extend.
    /// Returns `None` if the caller has too many of these.
    pub(crate) fn protect(self: &Arc<Self>, caller: &CallerId) -> Option<Protection> {
        let permit = self.limit.extending.try_acquire(caller)?;
        self.remove_eviction_candidate();
        Some(Protection {
            connection: Arc::downgrade(self),
            _permit: permit,
        })
    }

    /// Removes the connection from the candidates for eviction.
    fn remove_eviction_candidate(&self) {
        let mut unauthenticated = self.limit.unauthenticated.lock();
        unauthenticated.remove(&self.address, self.number);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.keep_alive.remove();
        self.remove_eviction_candidate();
    }
}

/// A guard that keeps a connection from being evicted. An extend can outlive its connection.
pub(crate) struct Protection {
    connection: Weak<ConnectionPermit>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Protection {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.upgrade() {
            let mut candidates = connection.limit.unauthenticated.lock();
            candidates.insert(&connection.address, connection.number, &connection.evicted);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn caller(last: u8) -> CallerId {
        CallerId::Address([10, 0, 0, last].into())
    }

    #[tokio::test(start_paused = true)]
    async fn at_the_limit_the_oldest_unauthenticated_connection_is_evicted() {
        let limit = ConnectionLimit::new(4);
        let known = limit.acquire(ADDRESS).await.unwrap();
        known.assign_to(&caller(1)).unwrap();
        let unknown = [
            limit.acquire(ADDRESS).await,
            limit.acquire(ADDRESS).await,
            limit.acquire(ADDRESS).await,
        ];
        let [first, second, third] = unknown.map(Option::unwrap);
        let newest = tokio::spawn({
            let limit = Arc::clone(&limit);
            async move { limit.acquire(ADDRESS).await }
        });
        first.evicted.cancelled().await;
        drop(first);
        assert!(newest.await.unwrap().is_some());
        let evicted = [&known, &second, &third].map(|permit| permit.evicted.is_cancelled());
        assert_eq!(evicted, [false; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_address_with_most_unauthenticated_connections_loses_one() {
        let limit = ConnectionLimit::new(4);
        let one = limit.acquire([10, 0, 0, 1].into()).await.unwrap();
        let mut many = Vec::new();
        for _ in 0..3 {
            many.push(limit.acquire([10, 0, 0, 2].into()).await.unwrap());
        }
        let newest = tokio::spawn({
            let limit = Arc::clone(&limit);
            async move { limit.acquire(ADDRESS).await }
        });
        many[0].evicted.cancelled().await;
        drop(many.remove(0));
        assert!(newest.await.unwrap().is_some());
        assert!(!one.evicted.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn authenticated_callers_are_not_evicted_and_none_has_more_than_half() {
        let limit = ConnectionLimit::new(4);
        let mut held = Vec::new();
        for last in [1, 1, 2, 2] {
            let permit = limit.acquire(ADDRESS).await.unwrap();
            permit.assign_to(&caller(last)).unwrap();
            held.push(permit);
        }
        assert!(limit.acquire(ADDRESS).await.is_none());
        drop(held.pop());
        let another = limit.acquire(ADDRESS).await.unwrap();
        assert_eq!(another.assign_to(&caller(1)), Err(2));
        assert_eq!(another.assign_to(&caller(3)), Ok(()));
    }
}
