//! Limits how many leases of a client send hedged renewals. Without a limit, the hedges would
//! overload a gateway that is only busy, and leases would be lost.

use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::clock::Moment;
use crate::http::Gateways;
use crate::machine::{Operation, Request, Response};

/// The permit of one lease to send hedged renewals, or its position in the queue for one.
pub(crate) struct Hedges<'a> {
    permits: &'a Semaphore,
    gateways: &'a Gateways,
    permit: Option<SemaphorePermit<'a>>,
    /// The hedge that waits for a permit. The future keeps its queue position.
    waiting: Option<(Request, BoxFuture<'a, Option<SemaphorePermit<'a>>>)>,
    /// The gateway of the request that the hedges should overtake.
    late_gateway: usize,
    /// When the last renewal was sent, if that was a retry over a new connection.
    connected_at: Option<Moment>,
}

impl<'a> Hedges<'a> {
    pub(crate) fn new(permits: &'a Semaphore, gateways: &'a Gateways) -> Self {
        Self {
            permits,
            gateways,
            permit: None,
            waiting: None,
            late_gateway: 0,
            connected_at: None,
        }
    }

    /// Returns whether the request may be sent now. Otherwise it is deferred, or dropped if another
    /// one is deferred already.
    pub(crate) fn admit(&mut self, request: Request, in_flight: usize) -> bool {
        let is_hedge = request.operation == Operation::Extend && request.is_retry && in_flight > 0;
        if !is_hedge {
            (self.waiting, self.late_gateway) = (None, request.gateway);
            return true;
        }
        if self.permit.is_none() && self.waiting.is_none() {
            let permits = self.permits;
            match permits.try_acquire() {
                Ok(permit) => self.permit = Some(permit),
                Err(_) => self.waiting = Some((request, permits.acquire().map(Result::ok).boxed())),
            }
        }
        self.permit.is_some()
    }

    /// Returns whether a request that is sent now should open a connection, as retries do. While
    /// gateways respond to other requests, every second retry of a renewal uses the pool instead,
    /// because a load balancer may be slow to accept connections.
    pub(crate) fn needs_new_connection(&mut self, request: Request) -> bool {
        let previous = self.connected_at.take();
        if !request.is_retry || request.operation != Operation::Extend {
            return request.is_retry;
        }
        if previous.is_some_and(|sent| self.gateways.is_reached_since(sent)) {
            return false;
        }
        self.connected_at = Some(Moment::now());
        true
    }

    /// Waits for a permit, then removes and returns the deferred hedge. The future is cancel safe.
    pub(crate) async fn take_deferred(&mut self) -> Request {
        let Some((request, permit)) = &mut self.waiting else {
            return pending().await;
        };
        let mut request = *request;
        self.permit = permit.await;
        self.waiting = None;
        // Leases that hedged earlier may have found a gateway that responds.
        let preferred = self.gateways.preferred();
        if preferred != self.late_gateway {
            request.gateway = preferred;
        }
        request
    }

    /// Gives back the permit when a hedge has succeeded, or no request is in flight. A response to
    /// the first request is not enough, because the hedges still load the gateway.
    pub(crate) fn on_response(&mut self, response: &Response, in_flight: usize) {
        if response.result.is_ok() || in_flight == 0 {
            self.waiting = None;
        }
        if (response.result.is_ok() && response.request.is_retry) || in_flight == 0 {
            self.permit = None;
        }
    }
}
