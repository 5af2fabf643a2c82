//! A request without `wait`. It has to [`give_way`] to waiters, and a reader may have to [`outwait`]
//! a hold-back.

mod give_way;
mod outwait;

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::Acquirer;
use super::reads::refine_error;
use super::taker::Lease;
use crate::engine::pauses::jitter;
use crate::engine::permit::Permit;
use crate::protocol::delays::FORECAST_PAUSE;
use crate::protocol::{AcquireError, AcquireRequest};

pub(super) struct NoWait<'a, P> {
    parts: &'a Acquirer,
    request: &'a AcquireRequest,
    /// The request calls the nodes only while it has this.
    permit: &'a mut P,
    started: Instant,
}

impl<'a, P: Permit> NoWait<'a, P> {
    pub(super) fn new(parts: &'a Acquirer, request: &'a AcquireRequest, permit: &'a mut P) -> Self {
        Self {
            parts,
            request,
            permit,
            started: Instant::now(),
        }
    }

    /// Acquires the locks without waiting for their holder. If concurrent callers split the votes,
    /// retries for a short time, so that one of them gets the lock.
    pub(super) async fn run(&mut self) -> Result<Lease, AcquireError> {
        let (cluster, request) = (&self.parts.cluster, self.request);
        let mut tries = 0;
        loop {
            self.permit.take().await;
            let tried_at = Instant::now();
            let refusal = match self.give_way_or_try().await {
                Ok(lease) => return Ok(lease),
                Err(refusal) => refusal,
            };
            if self.outwait_hold_back(&refusal.error, tried_at).await {
                continue;
            }
            tries += 1;
            let elapsed = self.started.elapsed();
            if let Some(pause) = refusal.pause(tries, tried_at.elapsed(), elapsed, jitter(cluster))
                && self.back_off(pause).await
            {
                continue;
            }
            return Err(refine_error(cluster, refusal.error, request).await);
        }
    }

    /// Pauses between two tries that compete. Returns false as soon as a request waits for the
    /// lock: that one takes it if it is free, and the caller should join the queue.
    async fn back_off(&mut self, pause: Duration) -> bool {
        let (queues, keys) = (&self.parts.queues, self.request.locks.keys());
        let ends = Instant::now() + pause;
        while !keys.iter().any(|key| queues.is_awaited(key)) {
            self.permit.give_back();
            sleep_until(ends.min(Instant::now() + FORECAST_PAUSE)).await;
            if Instant::now() >= ends {
                return true;
            }
        }
        false
    }
}
