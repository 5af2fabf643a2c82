//! The end of a wait.
//!
//! A request that was behind others reads the lock, so that its error can name the holder. If its
//! turn comes meanwhile, it still takes it. Otherwise a crowded lock would stay idle, because the
//! first request of its queue is always one whose wait is just ending.
//!
//! A wait is prolonged if it ends at a free lock, behind the claim of a gateway that may have failed.
//! A request without `wait` would get that lock, so a short wait must get it too. The request stays
//! in its queue until the lock is taken, or the claim is renewed or overdue. So it passes no live
//! waiter, unless a report is lost or 250 ms late.

use tokio::time::Instant;

use super::Wait;
use crate::engine::acquire::forecast::{Forecast, forecast};
use crate::engine::acquire::reads::refine_error;
use crate::engine::permit::Permit;
use crate::engine::queue::Turn;
use crate::protocol::delays::{OVERDUE, OVERTIME_STEP};
use crate::protocol::{AcquireError, Holder, LockStatus, Mode, QuorumError, WaitError};

/// The end of a wait.
pub(super) struct Deadline {
    /// The end that the caller asked for.
    asked: Instant,
    prolonged: Option<Instant>,
    has_had_late_turn: bool,
    /// What the request has read at the end of its wait.
    status: Option<Result<LockStatus, QuorumError>>,
    /// Whether a forecast has then met the hold-back of a writer.
    is_held_back: bool,
}

impl Deadline {
    pub(super) fn at(asked: Instant) -> Self {
        Self {
            asked,
            prolonged: None,
            has_had_late_turn: false,
            status: None,
            is_held_back: false,
        }
    }

    pub(super) fn get(&self) -> Instant {
        self.prolonged.unwrap_or(self.asked)
    }
}

impl<P: Permit> Wait<'_, P> {
    /// Waits for the request's turn. Returns `None` at the deadline, unless it can be prolonged.
    pub(super) async fn wait_for_turn(&mut self) -> Result<Option<Turn>, WaitError> {
        if let Some(until) = self.reserved.as_ref().map(|reserved| reserved.until)
            && until < self.deadline.get()
        {
            if let Some(turn) = self.ticket.next_turn(until, self.permit).await? {
                return Ok(Some(turn));
            }
            self.end_reservations();
        }
        let (cluster, request) = (&self.parts.cluster, self.request);
        let (ticket, permit, deadline) = (&mut self.ticket, &mut *self.permit, &mut self.deadline);
        loop {
            if let Some(turn) = ticket.next_turn(deadline.get(), permit).await? {
                return Ok(Some(turn));
            }
            let was_behind = ticket.silence_ahead().is_some();
            if (!was_behind && ticket.holder().is_some())
                || matches!(self.last_error, Some(AcquireError::Quorum(_)))
                || !cluster.has_quorum()
            {
                return Ok(None);
            }
            // After a claim has expired, the requests behind it need a moment to be served.
            let may_prolong = (was_behind || deadline.prolonged.is_some())
                && deadline.asked.elapsed() <= OVERDUE + OVERTIME_STEP;
            let key = ticket.key().clone();
            // Boxed, so that this rare step does not enlarge the future of every acquire.
            let read = Box::pin(async {
                let status = cluster.inspect(&key).await;
                if !may_prolong || matches!(status, Ok(LockStatus::Held(_)) | Err(_)) {
                    return (status, None);
                }
                (status, Some(forecast(cluster, request, None).await))
            });
            let turn = ticket.next_turn(Instant::now() + OVERDUE, permit);
            let (status, forecast) = tokio::select! {
                biased;
                Ok(Some(turn)) = turn, if !deadline.has_had_late_turn => {
                    deadline.has_had_late_turn = true;
                    return Ok(Some(turn));
                }
                found = read => found,
            };
            let overtime = deadline.asked.elapsed();
            let is_renewed = ticket
                .silence_ahead()
                .is_some_and(|silence| silence < overtime);
            if !matches!(forecast, Some(Forecast::Free { .. })) || is_renewed {
                deadline.status = Some(status);
                deadline.is_held_back = forecast.is_some_and(|forecast| forecast.is_held_back());
                return Ok(None);
            }
            ticket.shorten_claims(OVERDUE);
            deadline.prolonged = Some(Instant::now() + OVERTIME_STEP);
        }
    }

    /// Returns the error of a request whose wait has ended.
    pub(super) async fn explain_timeout(&mut self) -> AcquireError {
        let (cluster, request) = (&self.parts.cluster, self.request);
        let (ticket, deadline) = (&self.ticket, &mut self.deadline);
        let last_error = self.last_error.take();
        let was_crowded = matches!(last_error, Some(AcquireError::TooManyHolders(_)));
        let is_full = |status: &LockStatus| status.holders().count() >= Mode::MAX_HOLDERS.into();
        let is_crowded = ticket.is_crowded() || deadline.status.iter().flatten().any(is_full);
        if let Some(fault @ AcquireError::Quorum(_)) = last_error {
            return fault;
        }
        if !cluster.has_quorum() {
            return cluster.unavailable().into();
        }
        let holder = match (ticket.holder(), deadline.status.take()) {
            (None, Some(Ok(status))) => status.into_longest_holder(),
            (None, Some(Err(error))) => return error.into(),
            (holder, _) => holder,
        };
        // The holder may have been found by another request in the queue, which does not know this
        // request's set.
        let holder = holder.map(|holder| holder.of_member(&request.locks, ticket.key()));
        if was_crowded {
            return AcquireError::TooManyHolders(holder);
        }
        let could_share =
            request.mode == Mode::Shared && holder.as_ref().is_none_or(|holder| holder.is_shared);
        if (holder.is_none() || could_share)
            && self.reserved.is_none()
            && self.parts.queues.waiting_set(ticket.key()).is_some()
        {
            return AcquireError::Reserved(ticket.key().clone());
        }
        let is_held_back =
            deadline.is_held_back || holder.as_ref().is_some_and(Holder::is_hold_back);
        if could_share && (is_held_back || ticket.is_behind_writer()) {
            return AcquireError::BehindWriter(holder);
        }
        // A reader behind others makes no attempt, so only its queue or its read shows this.
        if could_share && is_crowded {
            return AcquireError::TooManyHolders(holder);
        }
        refine_error(cluster, AcquireError::held_by(holder), request).await
    }
}
