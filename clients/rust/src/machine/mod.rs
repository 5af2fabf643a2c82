//! The lifecycle of one lease as a state machine: acquire, renew, release.
//!
//! The machine makes every decision about deadlines, renewals, hedged requests and retries. It
//! does no IO and has no clock: the caller passes the time, sends the requests that
//! [`Machine::poll`] returns, and passes their results to [`Machine::on_response`]. Responses may
//! arrive in any order, twice or never.

mod acquire;
pub(crate) mod release;
mod renew;
#[cfg(test)]
mod simulation;
mod timing;

use std::time::Duration;

pub(crate) use acquire::Caller;
use acquire::{Acquire, Progress, imminent_loss};
use release::Release;
use renew::Renewal;
pub(crate) use timing::Timing;

use crate::api::{Failure, LeaseBody, ReleaseBody};
use crate::clock::Moment;
use crate::{Error, Loss, ReleaseRequest};

pub(crate) struct Machine {
    timing: Timing,
    phase: Phase,
    /// The number of gateways, and the index of the one that got the last request.
    gateways: usize,
    gateway: usize,
    /// The number of requests so far.
    requests: u64,
    /// The response that granted the lease.
    pub grant: Option<LeaseBody>,
    /// The fencing token for the release, with which the audit log can name the holder. There is
    /// none if an acquire may still arrive: that could raise the token, and the release would fail.
    pub release_token: Option<u64>,
    /// When the gateway may give the lock to another caller.
    pub expires_at: Moment,
    /// Set when an operator asks for the lock.
    pub release_request: Option<ReleaseRequest>,
    /// The id of the last request that did not get the lock, and why the acquire is still waiting.
    pub obstacle: Option<(u64, Error)>,
    /// Why the lease was not granted, or can no longer be used.
    end: Option<Error>,
    /// Whether another process has acquired the lease.
    is_adopted: bool,
    /// Whether an adopted lease now belongs to this process. Otherwise it is never released.
    is_taken_over: bool,
    /// Whether the lease ran out only for lack of renewals.
    may_be_continued: bool,
}

enum Phase {
    Acquiring(Acquire),
    Holding(Renewal),
    /// The lease is lost. The work may still be stopping, so only the holder starts the release.
    Lost,
    /// The lease was given away. The work continues, because it still has to send the lease id.
    HandedOver,
    Releasing(Release),
    /// The machine has finished. Contains the result of the release.
    Done(Result<(), Error>),
}

/// The next action for the caller of [`Machine::poll`].
#[derive(Debug)]
pub(crate) enum Step {
    /// Send the request, and poll again.
    Send(Request),
    /// Poll again at this moment, or after any other call of the machine.
    Wait(Moment),
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Acquire,
    Extend,
    Release,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    /// A sequence number that increases with each request.
    pub id: u64,
    pub operation: Operation,
    pub gateway: usize,
    /// How long the gateway may hold the request open.
    pub wait: Duration,
    /// How long to wait for the response, `wait` included.
    pub timeout: Duration,
    /// Whether an earlier request failed or is late. A retry goes to the next gateway, over a new
    /// connection, because an open one may lead through a load balancer to a dead gateway.
    pub is_retry: bool,
    /// Whether this is the first acquire, and there is time for a wait after its response.
    pub will_wait: bool,
    /// How long the caller has waited before this request.
    pub waited: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub request: Request,
    /// The send time, taken before the request left this process.
    pub sent: Moment,
    pub result: Result<Body, Failure>,
}

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Lease(LeaseBody),
    Release(ReleaseBody),
}

impl Machine {
    /// Starts to acquire at `gateway`. Without `wait`, the acquire waits until it has the lock.
    pub(crate) fn new(
        now: Moment,
        timing: Timing,
        wait: Option<Duration>,
        gateway: usize,
        gateways: usize,
    ) -> Self {
        Self {
            timing,
            phase: Phase::Acquiring(Acquire::new(now, timing, wait, gateways)),
            gateways,
            gateway,
            requests: 0,
            grant: None,
            release_token: None,
            expires_at: now,
            release_request: None,
            obstacle: None,
            end: None,
            is_adopted: false,
            is_taken_over: false,
            may_be_continued: false,
        }
    }

    /// Makes a new machine hold an existing lease. It then sends only extends.
    pub(crate) fn adopt(&mut self) {
        if let Phase::Acquiring(acquire) = &mut self.phase {
            (acquire.adopts, self.is_adopted) = (true, true);
        }
    }

    /// Tells a new machine that it asks for a shared lock.
    pub(crate) fn share(&mut self) {
        if let Phase::Acquiring(acquire) = &mut self.phase {
            acquire.waiting_since = None;
        }
    }

    /// Tells a new machine who asks for the lock.
    pub(crate) fn set_caller(&mut self, caller: Caller) {
        if let Phase::Acquiring(acquire) = &mut self.phase {
            acquire.caller = caller;
        }
    }

    /// Notes that a gateway has responded to some request of the client since the start.
    pub(crate) fn on_client_reached(&mut self) {
        if let Phase::Acquiring(acquire) = &mut self.phase {
            acquire.is_busy = true;
        }
    }

    /// Makes this process responsible for the release of an adopted lease, if that is still held.
    pub(crate) fn take_over(&mut self, now: Moment) -> Result<(), Error> {
        self.check(now)?;
        self.is_taken_over = true;
        Ok(())
    }

    /// Abandons a held lease if `extended`, the result of a last extend, shows that another process
    /// can take it over.
    pub(crate) fn hand_over(
        &mut self,
        now: Moment,
        extended: Result<LeaseBody, Error>,
    ) -> Result<(), Error> {
        self.check(now)?;
        if let Err(loss @ Error::Lost { .. }) = &extended {
            self.lose(loss.clone());
        }
        let mut body = extended?;
        // A renewal may have reported the request after the gateway executed the extend.
        body.release_requested = body.release_requested.or(self.release_request.clone());
        if let Some(loss) = imminent_loss(&body, self.timing) {
            return Err(loss);
        }
        self.end = Some(Error::lost(Loss::Released, "it was handed over"));
        self.phase = Phase::HandedOver;
        Ok(())
    }

    /// Returns the next action for the caller.
    pub(crate) fn poll(&mut self, now: Moment) -> Step {
        self.expire(now);
        let template = Request {
            id: self.requests,
            operation: Operation::Acquire,
            gateway: self.gateway,
            wait: Duration::ZERO,
            timeout: Duration::ZERO,
            is_retry: false,
            will_wait: false,
            waited: None,
        };
        let mut step = match &mut self.phase {
            Phase::Acquiring(acquire) => acquire.poll(now, template),
            Phase::Holding(renewal) => renewal.poll(now, template),
            Phase::Lost => Step::Wait(Moment::NEVER),
            Phase::Releasing(release) => release.poll(now, template),
            Phase::HandedOver | Phase::Done(_) => Step::Done,
        };
        if let Step::Send(request) = &mut step {
            self.requests += 1;
            self.gateway = (self.gateway + usize::from(request.is_retry)) % self.gateways;
            request.gateway = self.gateway;
        }
        step
    }

    /// Handles the result of a request, which may also be a timeout.
    pub(crate) fn on_response(&mut self, now: Moment, mut response: Response) {
        // A response never revives a lease, because the work may already have been told to stop.
        self.expire(now);
        let Request { id, gateway, .. } = response.request;
        if response.result.is_ok() {
            self.gateway = gateway;
        }
        if let Ok(Body::Lease(body)) = &mut response.result
            && self.is_adopted
        {
            // The lease may have hours left, but only a renewal notices that it was released.
            body.renew_after = body.renew_after.min(self.timing.ttl / 3);
        }
        match &mut self.phase {
            Phase::Acquiring(acquire) => match acquire.on_response(now, response) {
                Progress::Pending => {}
                Progress::Blocked(error) => self.obstacle = Some((id, error)),
                Progress::Granted(grant, term) => {
                    self.release_token =
                        (!acquire.has_lost_response).then_some(grant.fencing_token);
                    self.grant = Some(grant);
                    self.expires_at = term.expires_at;
                    self.phase = Phase::Holding(Renewal::new(now, self.timing, term));
                }
                Progress::Failed(error) => {
                    self.end = Some(error);
                    self.release(now);
                }
            },
            Phase::Holding(renewal) => match renewal.on_response(now, response) {
                Ok(()) => {
                    self.expires_at = renewal.expires_at();
                    self.release_request.clone_from(&renewal.release_request);
                }
                Err(loss) => self.lose(loss),
            },
            Phase::Releasing(release) => {
                if let Some(result) = release.on_response(now, response) {
                    self.phase = Phase::Done(result);
                }
            }
            Phase::Lost | Phase::HandedOver | Phase::Done(_) => {}
        }
    }

    /// Returns the deadline until which the work may continue, or the reason why it must stop.
    pub(crate) fn check(&self, now: Moment) -> Result<Moment, Error> {
        match (&self.phase, &self.end) {
            (Phase::Holding(renewal), _) => renewal.check(now),
            (_, Some(end)) => Err(end.clone()),
            (_, None) => Err(Error::lost(Loss::Ended, "it has not been granted")),
        }
    }

    /// Returns the same as [`Self::check`], except that a hand-over does not stop the work.
    pub(crate) fn work_deadline(&self, now: Moment) -> Result<Moment, Error> {
        match self.phase {
            Phase::HandedOver => Ok(Moment::NEVER),
            _ => self.check(now),
        }
    }

    /// Makes renewals use plain requests only, which keep no connection busy between renewals.
    pub(crate) fn disable_long_polls(&mut self) {
        if let Phase::Holding(renewal) = &mut self.phase {
            renewal.disable_long_polls();
        }
    }

    /// Marks the work as paused. Paused work needs no grace period before the lease expires.
    pub(crate) fn pause(&mut self, now: Moment) {
        self.expire(now);
        if let Phase::Holding(renewal) = &mut self.phase {
            renewal.pause();
        }
    }

    /// Renews the lease at once. The pause ends when that has succeeded.
    pub(crate) fn resume(&mut self, now: Moment) {
        if let Phase::Holding(renewal) = &mut self.phase {
            renewal.resume(now);
        }
    }

    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.phase, Phase::Lost)
    }

    pub(crate) fn is_paused(&self) -> bool {
        matches!(&self.phase, Phase::Holding(renewal) if renewal.is_paused())
    }

    /// Releases the lease, or cancels the acquire. The work must have ended. An adopted lease is
    /// abandoned instead, unless it was taken over and has not run out for lack of renewals.
    pub(crate) fn release(&mut self, now: Moment) {
        if self.is_adopted && !self.is_taken_over {
            return self.abandon(now);
        }
        self.expire(now);
        self.phase = match &self.phase {
            Phase::Holding(_) => Phase::Releasing(Release::of_held(now)),
            Phase::Acquiring(acquire) if !acquire.may_be_granted() => Phase::Done(Ok(())),
            // Another taker may have continued the lease.
            Phase::Lost if self.is_taken_over && self.may_be_continued => Phase::Done(Ok(())),
            Phase::Acquiring(_) | Phase::Lost => Phase::Releasing(Release::of_doubtful(now)),
            Phase::HandedOver => return self.abandon(now),
            Phase::Releasing(_) | Phase::Done(_) => return,
        };
        self.end
            .get_or_insert_with(|| Error::lost(Loss::Released, "it was released"));
    }

    /// Stops renewing the lease and fails its check, while the work may still be running.
    pub(crate) fn cancel(&mut self, now: Moment) {
        self.expire(now);
        match self.phase {
            Phase::Holding(_) => self.lose(Error::lost(Loss::Released, "its work was cancelled")),
            Phase::HandedOver => self.abandon(now),
            _ => {}
        }
    }

    /// Stops renewing the lease, and lets it expire.
    pub(crate) fn abandon(&mut self, now: Moment) {
        self.expire(now);
        self.phase = Phase::Done(Ok(()));
        self.end
            .get_or_insert_with(|| Error::lost(Loss::Released, "it was abandoned"));
    }

    /// Returns the result once the machine is done: why the acquire failed, how the lock was lost
    /// before its release, or why the release failed.
    pub(crate) fn result(&self) -> Option<Result<(), Error>> {
        let Phase::Done(released) = &self.phase else {
            return None;
        };
        Some(match &self.end {
            None
            | Some(Error::Lost {
                cause: Loss::Released,
                ..
            }) => released.clone(),
            Some(end) => Err(end.clone()),
        })
    }

    /// Ends the phase if its deadline has passed.
    fn expire(&mut self, now: Moment) {
        match &self.phase {
            Phase::Holding(renewal) => {
                if let Err(loss) = renewal.check(now) {
                    self.may_be_continued = !renewal.is_final();
                    self.lose(loss);
                }
            }
            Phase::Releasing(release) if now >= release.deadline => {
                self.phase = Phase::Done(release.give_up());
            }
            _ => {}
        }
    }

    fn lose(&mut self, loss: Error) {
        self.end = Some(loss);
        self.phase = Phase::Lost;
    }
}
