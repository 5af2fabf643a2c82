//! Bounds the number of sockets of a listener.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tower::Service;

/// Maximum number of connections over the limit that are kept open for one response: an error,
/// unless they carry a probe, an extend or a release. Further ones are closed without a response.
pub(crate) const MAX_REFUSED: usize = 64;
/// Sockets of a full listener for new connections, which evict another connection or are closed.
const ARRIVING: usize = 4;

/// How many connections a listener keeps open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub served: usize,
    /// Connections over the limit that get one response.
    pub refused: usize,
}

impl Capacity {
    pub(crate) fn new(served: usize) -> Self {
        let refused = MAX_REFUSED;
        Self { served, refused }
    }

    /// Returns the most descriptors that the connections of a [paced](Self::pace) listener use.
    pub(crate) fn descriptors(self) -> usize {
        // The server accepts a connection before it waits for its permit.
        self.sockets() + 1
    }

    fn sockets(self) -> usize {
        self.served + self.refused + ARRIVING
    }

    /// Returns a factory that gives each connection a clone of `service`, and that pauses the
    /// accept loop while all sockets are in use. Otherwise a burst of connections would use up the
    /// descriptors of the process before their tasks have applied the limit.
    pub(crate) fn pace<S>(self, service: S) -> Paced<S> {
        let sockets = Arc::new(Semaphore::new(self.sockets()));
        Paced { service, sockets }
    }
}

/// The service factory that [`Capacity::pace`] returns.
pub(crate) struct Paced<S> {
    service: S,
    sockets: Arc<Semaphore>,
}

impl<S: Clone + Send + 'static> Service<SocketAddr> for Paced<S> {
    type Response = Counted<S>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Counted<S>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: SocketAddr) -> Self::Future {
        let (service, sockets) = (self.service.clone(), Arc::clone(&self.sockets));
        Box::pin(async move {
            let socket = sockets.acquire_owned().await;
            Ok(Counted {
                service,
                _socket: Arc::new(socket.expect("the semaphore is never closed")),
            })
        })
    }
}

/// The service of one connection. Its socket counts as open until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Counted<S> {
    service: S,
    _socket: Arc<OwnedSemaphorePermit>,
}

impl<S: Service<R>, R> Service<R> for Counted<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: R) -> S::Future {
        self.service.call(request)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_accept_loop_waits_until_a_socket_is_closed() {
        let (capacity, peer) = (Capacity::new(1), SocketAddr::from(([127, 0, 0, 1], 1)));
        let mut paced = capacity.pace(());
        let accepted = std::iter::repeat_with(|| paced.call(peer).now_or_never());
        let mut open: Vec<_> = accepted.take(1000).flatten().collect();
        assert_eq!(open.len(), capacity.descriptors() - 1);
        open.pop();
        assert!(paced.call(peer).now_or_never().is_some());
    }
}
