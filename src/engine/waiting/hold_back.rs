//! A writer that waits for readers: it holds back new ones, except to end a possible deadlock.
//!
//! With a lease id, a writer holds readers back beyond its request, for half its wait and at most
//! `RETRY_GAP`. A reader without `wait` tries again up to 500 ms after the end of a hold-back,
//! unless a writer waits by then. The grant of a writer erases the hold-back, and the reader then
//! tries as soon as that writer has left.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::dry_run::{Forecast, stale_acquire};
use super::queue::Position;
use crate::engine::operation::{self, Question};
use crate::engine::{Engine, LeaseKey, Permit};
use crate::expiring_map::ExpiringMap;
use crate::protocol::delays::{
    EXPIRY_MARGIN, HOLD_BACK, LONGEST_HOLD_BACK, RETRY_GAP, WRITER_CHECK_EVERY,
};
use crate::protocol::order::{is_deadlock_check_due, may_be_deadlock};
use crate::protocol::{AcquireError, AcquireRequest, Mode, NodeSet};

const MAX_WRITERS: usize = 4096;

/// When readers first blocked each writer in this gateway. Entries do not expire, because the
/// writer's retries may go to other gateways for any length of time.
pub(crate) struct BlockedWriters(Mutex<ExpiringMap<LeaseKey, Instant>>);

impl Default for BlockedWriters {
    fn default() -> Self {
        Self(Mutex::new(ExpiringMap::new(MAX_WRITERS, Duration::MAX)))
    }
}

impl BlockedWriters {
    /// Records that readers block a request now. Returns when they first blocked its caller.
    pub(crate) fn record(&self, position: &Position) -> Instant {
        let Some((record, arrived)) = position.place() else {
            return Instant::now();
        };
        let mut writers = self.0.lock();
        // An entry from before the arrival is that of an earlier use of the lease id.
        let known = writers
            .remove(&record)
            .filter(|since| *since + HOLD_BACK >= arrived);
        let since = known.unwrap_or_else(Instant::now);
        writers.insert(record, since);
        since
    }
}

/// Finds out from dry runs whether the writer behind a hold-back has been served and has left.
///
/// Room alone does not show that. If the hold-back has merely expired, its writer may be about to
/// retry, and the reader must leave it the gap.
struct WriterWatch {
    began: Instant,
    /// Until this time, only the grant of a writer can have ended the hold-back.
    expires: Instant,
    has_seen_writer: bool,
    next_dry_run: Instant,
}

impl WriterWatch {
    /// Starts to watch a hold-back that one node keeps at least until it `expires`.
    fn new(expires: Instant) -> Self {
        let now = Instant::now();
        Self {
            began: now,
            // The other nodes have got it at about the same time.
            expires: expires - WRITER_CHECK_EVERY,
            has_seen_writer: false,
            next_dry_run: now,
        }
    }

    /// Returns whether room in the lock would mean that a writer has come and gone.
    fn is_conclusive(&self) -> bool {
        self.has_seen_writer || Instant::now() < self.expires
    }

    fn is_dry_run_due(&self) -> bool {
        self.is_conclusive() && self.next_dry_run <= Instant::now()
    }

    /// Records the result of a dry run, and returns whether the reader may try now.
    fn has_writer_left(&mut self, forecast: &Forecast) -> bool {
        let Forecast::Refused(refusal) = forecast else {
            return self.is_conclusive();
        };
        match &refusal.error {
            AcquireError::Held(holder) if !holder.is_shared => self.has_seen_writer = true,
            // A writer that makes no claim is served soon or is gone, so the intervals double.
            _ => self.next_dry_run = Instant::now() + self.began.elapsed(),
        }
        false
    }
}

impl Engine {
    /// Returns how long new shared holders are refused in favor of a request that has this time
    /// `left` to wait.
    pub(crate) fn hold_back(
        &self,
        request: &AcquireRequest,
        position: &Position,
        left: Duration,
    ) -> Duration {
        // Requests that wait for another lock of the set came first.
        let mut others = request.locks.members().iter();
        if others.any(|member| member != position.key() && self.queues.has_waiters(member))
            || self.queues.are_readers_admitted(position.key())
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
        let nodes = &self.nodes;
        let others = NodeSet::all(nodes.quorum()).without(first);
        if !has_met_readers || request.holds_back.is_zero() || others.is_empty() {
            return;
        }
        // The writer's own lease id would make the record of a failed attempt firm.
        let command = stale_acquire(request, None, request.holds_back);
        let question = Question::new(nodes, command, nodes.longest_call(), |_, _, _| Some(()));
        // No reply matters, because the writer's next attempt sends the hold-back again.
        drop(operation::start(nodes, question.only(others)));
    }

    /// Waits for the end of a hold-back whose writer is not known to wait. It has refused the try
    /// that a reader without `wait` began at `tried_at`. Returns whether it should try again.
    pub(crate) async fn outwait_hold_back(
        &self,
        request: &AcquireRequest,
        error: &AcquireError,
        started: Instant,
        tried_at: Instant,
        permit: &mut impl Permit,
    ) -> bool {
        let left = match error {
            AcquireError::Held(holder) if holder.is_waiting() => holder.left.unwrap_or_default(),
            _ => return false,
        };
        let has_writer = || self.queues.has_waiting_writer(&request.locks.keys()[0]);
        // Within the gap, the withdrawal of the writer's claim may still be on its way.
        if (left > RETRY_GAP && has_writer()) || started.elapsed() + left > LONGEST_HOLD_BACK {
            return false;
        }
        let mut ends = Instant::now() + left + EXPIRY_MARGIN;
        // Readers collect here. If they all entered at the end of the gap, they would starve a writer
        // that retries just after it. A longer hold-back is that of a writer that was served or is gone.
        if left <= RETRY_GAP {
            ends = ends.min(started + HOLD_BACK + EXPIRY_MARGIN) + RETRY_GAP;
        }
        let mut watch = WriterWatch::new(tried_at + left);
        permit.give_back();
        while Instant::now() < ends {
            sleep_until(ends.min(Instant::now() + WRITER_CHECK_EVERY)).await;
            if has_writer() {
                return false;
            }
            if watch.is_dry_run_due() && permit.try_take() {
                // Boxed, so that this rare step does not enlarge the future of every acquire.
                let forecast = Box::pin(timeout_at(ends, self.dry_run(request, None))).await;
                permit.give_back();
                if forecast.is_ok_and(|forecast| watch.has_writer_left(&forecast)) {
                    break;
                }
            }
        }
        true
    }

    /// Lets waiting readers pass in all gateways, if the present readers may be waiting for them.
    pub(crate) async fn resolve_deadlock(&self, position: &Position, blocked_since: Instant) {
        let key = position.key();
        if !is_deadlock_check_due(position.waited()) || self.queues.are_readers_admitted(key) {
            return;
        }
        let Ok(status) = self.inspect(key).await else {
            return;
        };
        let holders = status.into_holders();
        let Some(oldest) = holders.iter().filter_map(|holder| holder.ballot).min() else {
            return;
        };
        let held_us = self
            .nodes
            .clock
            .estimate_us()
            .saturating_sub(oldest.micros());
        if may_be_deadlock(blocked_since.elapsed(), Duration::from_micros(held_us)) {
            self.queues.admit_readers(key);
            self.peers.admit_readers(key);
        }
    }
}
