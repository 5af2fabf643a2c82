//! A writer that waits for readers: it holds back new ones, except to end a possible deadlock.
//!
//! With a lease id, a writer holds readers back beyond its request, for half its wait and at most
//! `RETRY_GAP`.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::forecast::stale_acquire;
use crate::cluster::operation::{self, Question};
use crate::engine::Engine;
use crate::engine::queue::Ticket;
use crate::protocol::delays::{HOLD_BACK, RETRY_GAP};
use crate::protocol::order::{is_deadlock_check_due, may_be_deadlock};
use crate::protocol::{AcquireError, AcquireRequest, Mode, NodeSet, WaiterId};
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
    pub(crate) fn record(&self, ticket: &Ticket) -> Instant {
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

impl Engine {
    /// Returns how long new shared holders are refused in favor of a request that has this time
    /// `left` to wait.
    pub(crate) fn hold_back(
        &self,
        request: &AcquireRequest,
        ticket: &Ticket,
        left: Duration,
    ) -> Duration {
        // Requests that wait for another lock of the set came first.
        let mut others = request.locks.members().iter();
        if others.any(|member| member != ticket.key() && self.queues.has_waiters(member))
            || self.queues.are_readers_admitted(ticket.key())
        {
            Duration::ZERO
        } else if left < HOLD_BACK && request.lease.is_some() {
            // A writer that polls with short waits must leave readers the time between them.
            left + RETRY_GAP.min(request.wait / 2)
        } else {
            left.min(HOLD_BACK)
        }
    }

    /// Sends the hold-back of a writer that readers have refused to the nodes outside the `first`
    /// majority of its attempt. A bare majority is too few: a node ignores the hold-back if it lacks
    /// the present readers, or has a record of the new one.
    pub(crate) fn spread_hold_back(
        &self,
        request: &AcquireRequest,
        error: &AcquireError,
        first: NodeSet,
    ) {
        let has_met_readers = request.mode == Mode::Exclusive
            && matches!(error, AcquireError::Held(holder) if holder.is_shared);
        let cluster = &self.cluster;
        let others = NodeSet::all(cluster.quorum()).without(first);
        if !has_met_readers || request.holds_back.is_zero() || others.is_empty() {
            return;
        }
        // The writer's own lease id would make the record of a failed attempt firm.
        let command = stale_acquire(request, None, request.holds_back);
        let question = Question::new(cluster, command, cluster.longest_call(), |_, _, _| Some(()));
        // No reply matters, because the writer's next attempt sends the hold-back again.
        drop(operation::start(cluster, question.only(others)));
    }

    /// Lets waiting readers pass in all gateways, if the present readers may be waiting for them.
    pub(crate) async fn resolve_deadlock(&self, ticket: &Ticket, blocked_since: Instant) {
        let key = ticket.key();
        if !is_deadlock_check_due(ticket.waited()) || self.queues.are_readers_admitted(key) {
            return;
        }
        let Ok(status) = self.cluster.inspect(key).await else {
            return;
        };
        let holders = status.into_holders();
        let Some(oldest) = holders.iter().filter_map(|holder| holder.ballot).min() else {
            return;
        };
        let held_us = self
            .cluster
            .clock
            .estimate_us()
            .saturating_sub(oldest.micros());
        if may_be_deadlock(blocked_since.elapsed(), Duration::from_micros(held_us)) {
            self.queues.admit_readers(key);
            self.peers.admit_readers(key);
        }
    }
}
