//! A writer that waits for readers: it holds back new ones, except to end a possible deadlock.
//!
//! With a lease id, a writer holds readers back beyond its request, for half its wait and at most
//! `RETRY_GAP`.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Wait;
use crate::engine::acquire::Acquirer;
use crate::engine::queue::Ticket;
use crate::protocol::WaiterId;
use crate::protocol::delays::{HOLD_BACK, RETRY_GAP};
use crate::protocol::order::{is_deadlock_check_due, may_be_deadlock};
use crate::util::expiring_map::ExpiringMap;

const MAX_WRITERS: usize = 4096;

/// When readers first blocked each writer in this gateway. Entries do not expire, because the
/// writer's retries may go to other gateways for any length of time.
pub(crate) struct BlockedWriters(Mutex<ExpiringMap<WaiterId, Instant>>);

impl Default for BlockedWriters {
    fn default() -> Self {
        Self(Mutex::new(ExpiringMap::new(MAX_WRITERS, Duration::MAX)))
    }
}

impl BlockedWriters {
    /// Records that readers block a request now. Returns when they first blocked its caller.
    fn record(&self, ticket: &Ticket) -> Instant {
        let Some((id, arrived)) = ticket.arrival() else {
            return Instant::now();
        };
        let mut writers = self.0.lock();
        // An entry from before the arrival is that of an earlier use of the lease id.
        let known = writers
            .remove(&id)
            .filter(|since| *since + HOLD_BACK >= arrived);
        let since = known.unwrap_or_else(Instant::now);
        writers.insert(id, since);
        since
    }
}

impl<P> Wait<'_, P> {
    /// Returns how long new shared holders are refused in favor of a try at `tried_at`.
    pub(super) fn hold_back(&self, tried_at: Instant) -> Duration {
        let (queues, request, ticket) = (&self.parts.queues, self.request, &self.ticket);
        // Do not hold back shared holders for a request that may never get the lock.
        if self.waits_for_itself != Some(false) {
            return Duration::ZERO;
        }
        let left = self.deadline.get() - tried_at;
        // Requests that wait for another lock of the set came first.
        let mut others = request.locks.members().iter();
        if others.any(|member| member != ticket.key() && queues.has_waiters(member))
            || queues.are_readers_admitted(ticket.key())
        {
            Duration::ZERO
        } else if left < HOLD_BACK && request.lease.is_some() {
            // A writer that polls with short waits must leave readers the time between them.
            left + RETRY_GAP.min(request.wait / 2)
        } else {
            left.min(HOLD_BACK)
        }
    }

    /// Lets waiting readers pass in all gateways, if the present readers may be waiting for them.
    pub(super) async fn resolve_deadlock(&mut self) {
        let Acquirer {
            cluster,
            queues,
            peers,
            blocked_writers,
            ..
        } = self.parts;
        let ticket = &self.ticket;
        let blocked_since = *self
            .blocked_since
            .get_or_insert_with(|| blocked_writers.record(ticket));
        let key = ticket.key();
        if !is_deadlock_check_due(ticket.waited()) || queues.are_readers_admitted(key) {
            return;
        }
        let Ok(status) = cluster.inspect(key).await else {
            return;
        };
        let now_us = cluster.clock.estimate_us();
        let ages = status.holders().filter_map(|holder| holder.age(now_us));
        if let Some(oldest) = ages.max()
            && may_be_deadlock(blocked_since.elapsed(), oldest)
        {
            queues.admit_readers(key);
            peers.admit_readers(key);
        }
    }
}
