//! The permit under which an acquire without `wait` calls the nodes.

/// A permit that a request gives back while it sleeps, so that it does not delay other requests.
pub(crate) trait Permit: Send {
    /// Waits for the permit, unless the request has it.
    fn take(&mut self) -> impl Future<Output = ()> + Send;

    fn give_back(&mut self);
}

/// A permit that is always free.
pub(super) struct Unlimited;

impl Permit for Unlimited {
    async fn take(&mut self) {}

    fn give_back(&mut self) {}
}
