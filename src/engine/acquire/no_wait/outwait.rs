//! A reader without `wait` that meets a hold-back, although no writer is known to wait.
//!
//! If the writer has given up, the reader tries again up to 500 ms after the end of the hold-back,
//! unless a writer waits by then. If the writer is served, its grant erases the hold-back, and the
//! reader tries as soon as that writer has left.

use tokio::time::{Instant, sleep_until, timeout_at};

use super::NoWait;
use crate::engine::acquire::forecast::{Forecast, forecast};
use crate::engine::permit::Permit;
use crate::protocol::AcquireError;
use crate::protocol::delays::{
    EXPIRY_MARGIN, HOLD_BACK, HOLD_BACK_SKEW, LONGEST_HOLD_BACK, RETRY_GAP, WRITER_CHECK_EVERY,
};

impl<P: Permit> NoWait<'_, P> {
    /// Waits for the end of a hold-back whose writer is not known to wait. It has refused the try
    /// that a reader without `wait` began at `tried_at`. Returns whether it should try again.
    pub(super) async fn outwait_hold_back(
        &mut self,
        error: &AcquireError,
        tried_at: Instant,
    ) -> bool {
        let left = match error {
            AcquireError::Held(holder) if holder.is_hold_back() => holder.left.unwrap_or_default(),
            _ => return false,
        };
        let has_writer = || {
            self.parts
                .queues
                .has_waiting_writer(&self.request.locks.keys()[0])
        };
        // Within the gap, the withdrawal of the writer's claim may still be on its way.
        if (left > RETRY_GAP && has_writer()) || self.started.elapsed() + left > LONGEST_HOLD_BACK {
            return false;
        }
        let mut ends = Instant::now() + left + EXPIRY_MARGIN;
        // Readers collect here. If they all entered at the end of the gap, they would starve a writer
        // that retries just after it. A longer hold-back is that of a writer that was served or is gone.
        if left <= RETRY_GAP {
            ends = ends.min(self.started + HOLD_BACK + EXPIRY_MARGIN) + RETRY_GAP;
        }
        let skew = HOLD_BACK_SKEW + self.parts.cluster.latency.get();
        let mut watch = WriterWatch::new(tried_at + left.saturating_sub(skew));
        self.permit.give_back();
        while Instant::now() < ends {
            sleep_until(ends.min(Instant::now() + WRITER_CHECK_EVERY)).await;
            if has_writer() {
                return false;
            }
            if watch.is_forecast_due() && self.permit.try_take() {
                // Boxed, so that this rare step does not enlarge the future of every acquire.
                let forecast = forecast(&self.parts.cluster, self.request, None);
                let forecast = Box::pin(timeout_at(ends, forecast)).await;
                self.permit.give_back();
                if forecast.is_ok_and(|forecast| watch.has_writer_left(&forecast)) {
                    break;
                }
            }
        }
        true
    }
}

/// Finds out from forecasts whether the writer behind a hold-back has been served and has left.
///
/// Room alone does not show that. If the hold-back has merely expired, its writer may be about to
/// retry, and the reader must leave it the gap.
struct WriterWatch {
    began: Instant,
    /// Until this time, only the grant of a writer can have ended the hold-back.
    expires: Instant,
    has_seen_writer: bool,
    next_forecast: Instant,
}

impl WriterWatch {
    fn new(expires: Instant) -> Self {
        let now = Instant::now();
        Self {
            began: now,
            expires,
            has_seen_writer: false,
            next_forecast: now,
        }
    }

    /// Returns whether room in the lock would mean that a writer has come and gone.
    fn is_conclusive(&self) -> bool {
        self.has_seen_writer || Instant::now() < self.expires
    }

    fn is_forecast_due(&self) -> bool {
        self.is_conclusive() && self.next_forecast <= Instant::now()
    }

    /// Records the result of a forecast, and returns whether the reader may try now.
    fn has_writer_left(&mut self, forecast: &Forecast) -> bool {
        let Forecast::Refused(refusal) = forecast else {
            return self.is_conclusive();
        };
        match &refusal.error {
            AcquireError::Held(holder) if !holder.is_shared => self.has_seen_writer = true,
            // A writer that makes no claim is served soon or is gone, so the intervals double.
            _ => self.next_forecast = Instant::now() + self.began.elapsed(),
        }
        false
    }
}
