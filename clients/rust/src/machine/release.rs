//! Releases a lease, with retries, and finds out whether it had been lost unnoticed.

use std::time::Duration;

use super::timing::backoff;
use super::{Body, Operation, Request, Response, Step};
use crate::clock::Moment;
use crate::{Error, Loss, Outage};

/// How long the release of a held lease may take. After that the lease expires by itself.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the release may take for a lease that is lost, or was probably never granted.
const DOUBTFUL_TIMEOUT: Duration = Duration::from_secs(1);
/// How late a response may be before a hedged request is sent.
const HEDGE: Duration = Duration::from_secs(1);

/// Returns the delay before a release is retried after this many failures.
pub(crate) fn retry_delay(failures: usize) -> Duration {
    backoff(failures).min(HEDGE)
}

pub(super) struct Release {
    pub deadline: Moment,
    /// The end of the timeout. The deadline is earlier once the lease is known to have ended.
    latest: Moment,
    /// The last failure.
    failure: Option<Error>,
    send_at: Moment,
    sent: usize,
    /// How many of the requests have certainly released nothing.
    ineffective: usize,
    /// Whether a request has failed that may have released the lease.
    may_have_released: bool,
    /// Whether a response has shown that the lease has ended.
    has_ended: bool,
}

impl Release {
    pub(crate) fn of_held(now: Moment) -> Self {
        Self::new(now, TIMEOUT)
    }

    pub(crate) fn of_doubtful(now: Moment) -> Self {
        Self::new(now, DOUBTFUL_TIMEOUT)
    }

    fn new(now: Moment, timeout: Duration) -> Self {
        Self {
            deadline: now + timeout,
            latest: now + timeout,
            failure: None,
            send_at: now,
            sent: 0,
            ineffective: 0,
            may_have_released: false,
            has_ended: false,
        }
    }

    pub(crate) fn poll(&mut self, now: Moment, template: Request) -> Step {
        if now < self.send_at {
            return Step::Wait(self.send_at.min(self.deadline));
        }
        self.sent += 1;
        self.send_at = now + HEDGE;
        Step::Send(Request {
            operation: Operation::Release,
            timeout: TIMEOUT,
            is_retry: self.sent > 1,
            ..template
        })
    }

    /// Handles the result of a request. Returns the result of the release once it is known.
    pub(crate) fn on_response(
        &mut self,
        now: Moment,
        response: Response,
    ) -> Option<Result<(), Error>> {
        if response.request.operation != Operation::Release {
            return None;
        }
        // A proxy may have retried a successful release, which fails if the lock has a new holder.
        if matches!(&response.result, Err(failure) if failure.is_released) {
            return Some(Ok(()));
        }
        let loss = match response.result.map_err(|failure| failure.error) {
            Ok(Body::Release(body)) => {
                if body.released || body.ending.is_released() {
                    return Some(Ok(()));
                }
                let detail = "the lease had ended before it was released";
                body.ending.into_loss(None, detail)
            }
            Ok(Body::Lease(_)) => return None,
            Err(loss @ Error::Lost { .. }) => loss,
            Err(error @ Error::Unavailable { cause, .. }) => {
                self.ineffective += usize::from(cause == Outage::Connect);
                self.may_have_released |= cause != Outage::Connect;
                if self.has_ended {
                    return Some(Ok(()));
                }
                self.failure = Some(error);
                self.send_at = self.send_at.min(now + retry_delay(self.sent));
                return None;
            }
            Err(error) => return Some(Err(error)),
        };
        self.ineffective += 1;
        let is_forced = matches!(
            loss,
            Error::Lost {
                cause: Loss::Forced,
                ..
            }
        );
        if is_forced || self.ineffective == self.sent {
            return Some(Err(loss));
        }
        if self.may_have_released {
            return Some(Ok(()));
        }
        // A request that is still in flight may be the one that has released the lease. If the
        // gateway was only slow, its response follows within the interval of the requests.
        self.has_ended = true;
        self.deadline = self.latest.min(now + HEDGE + HEDGE / 2);
        self.send_at = self.latest;
        None
    }

    /// Returns the result of a release whose deadline has passed.
    pub(crate) fn give_up(&self) -> Result<(), Error> {
        if self.has_ended {
            return Ok(());
        }
        let silence = || Error::unavailable(Outage::Timeout, "no gateway responds");
        Err(self.failure.clone().unwrap_or_else(silence))
    }
}
