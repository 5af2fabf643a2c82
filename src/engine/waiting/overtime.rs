//! Prolongs a wait that ends at a free lock, behind the claim of a gateway that may have failed.
//!
//! A request without `wait` would get that lock, so a short wait must get it too. The request stays
//! in its queue until the lock is taken, or the claim is renewed or overdue. So it passes no live
//! waiter.

use std::time::Duration;

use tokio::time::Instant;

use super::dry_run::Forecast;
use super::queue::Position;
use crate::engine::Engine;
use crate::engine::refusal::holder;
use crate::protocol::{AcquireRequest, Holder, WaitError};

/// A claim is overdue this long after its last report, when its renewal is 250 ms late.
const OVERDUE: Duration = Duration::from_millis(750);
/// A wait is prolonged by this time at once.
const STEP: Duration = Duration::from_millis(50);

/// The end of a wait.
pub(super) struct Deadline {
    /// The end that the caller asked for.
    asked: Instant,
    prolonged: Option<Instant>,
    /// The holder because of which the wait was not prolonged.
    pub holder: Option<Holder>,
}

impl Deadline {
    pub(super) fn at(asked: Instant) -> Self {
        Self {
            asked,
            prolonged: None,
            holder: None,
        }
    }

    pub(super) fn get(&self) -> Instant {
        self.prolonged.unwrap_or(self.asked)
    }
}

impl Engine {
    /// Waits for the request's turn. Returns false at the deadline, unless it can be prolonged.
    pub(super) async fn next_turn(
        &self,
        request: &AcquireRequest,
        position: &mut Position,
        deadline: &mut Deadline,
    ) -> Result<bool, WaitError> {
        while !position.wait_for_turn(deadline.get()).await? {
            let overtime = deadline.asked.elapsed();
            let may_have_failed = match position.silence_ahead() {
                Some(silence) => silence >= overtime,
                // The claim has expired, and the requests behind it are being served.
                None => deadline.prolonged.is_some() && overtime <= OVERDUE + STEP,
            };
            if !may_have_failed || !self.nodes.have_quorum() {
                return Ok(false);
            }
            // Boxed, so that this rare step does not enlarge the future of every acquire.
            if let Forecast::Refused(refusal) = Box::pin(self.dry_run(request, None)).await {
                // The error can name this holder without another read.
                deadline.holder = holder(&refusal.error)
                    .filter(|holder| !holder.is_waiting())
                    .cloned();
                return Ok(false);
            }
            position.shorten_claims(OVERDUE);
            deadline.prolonged = Some(Instant::now() + STEP);
        }
        Ok(true)
    }
}
