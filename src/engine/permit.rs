//! The permit under which an acquire calls the nodes, and its caller's budget of reservations.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// A permit that a request gives back while it sleeps, so that it does not delay other requests.
///
/// The first waiter of a lock needs none. Further waiters that ask the nodes at the same time need
/// one each, so a caller at its limit has its waiters served one at a time.
pub(crate) trait Permit: Send + Sync {
    /// Waits for the permit, unless the request has it.
    fn take(&mut self) -> impl Future<Output = ()> + Send;

    /// Takes the permit if it is free. Returns whether the request has it.
    fn try_take(&mut self) -> bool;

    fn give_back(&mut self);

    /// Returns a permit for each lock that the waiting sets of the caller may still reserve.
    fn reservations(&self) -> Arc<Semaphore>;
}

/// A permit that is always free.
pub(super) struct Unlimited;

impl Permit for Unlimited {
    async fn take(&mut self) {}

    fn try_take(&mut self) -> bool {
        true
    }

    fn give_back(&mut self) {}

    fn reservations(&self) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(Semaphore::MAX_PERMITS))
    }
}
