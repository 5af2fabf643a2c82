//! The permit under which an acquire calls the nodes.

/// A permit that a request gives back while it sleeps, so that it does not delay other requests.
pub(crate) trait Permit: Send + Sync {
    /// Waits for the permit, unless the request has it.
    fn take(&mut self) -> impl Future<Output = ()> + Send;

    /// Takes the permit if it is free. Returns whether the request has it.
    fn try_take(&mut self) -> bool;

    fn give_back(&mut self);
}

/// A permit that is always free.
pub(super) struct Unlimited;

impl Permit for Unlimited {
    async fn take(&mut self) {}

    fn try_take(&mut self) -> bool {
        true
    }

    fn give_back(&mut self) {}
}
