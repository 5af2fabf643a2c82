//! A caller that acts as our clients do: one try, and then short waits with the same lease id.

use std::time::Duration;

use redlockd::protocol::{
    AcquireError, AcquireRequest, ExtendError, Extended, Grant, LeaseHash, LeaseId, LockKey, Locks,
    Mode, Ttl, TtlBounds,
};
use tokio::time::sleep;

use super::super::server::Server;
use super::core::Core;
use super::{MS, SECOND};
use crate::support::lock_key;

#[derive(Clone, Copy)]
pub enum Route {
    Gateway(usize),
    /// Each request goes to any gateway.
    Balancer,
}

#[derive(Clone)]
pub struct Caller<'a> {
    core: &'a Core,
    locks: Locks,
    mode: Mode,
    route: Route,
    max_wait: Duration,
    /// The pause between two requests is one of these.
    pauses_ms: &'static [u32],
    keeps_lease_id: bool,
    will_wait: bool,
    tries_first: bool,
    reports_wait: bool,
}

/// The times of one acquire and its release.
#[derive(Debug)]
pub struct Visit {
    pub lease: LeaseHash,
    pub mode: Mode,
    /// When the first request was sent.
    pub tried: Duration,
    /// When each request that waits was sent.
    pub waits: Vec<Duration>,
    pub granted: Duration,
    pub release_sent: Duration,
    /// When a majority had confirmed the release.
    pub released: Duration,
}

/// A lease that its caller has yet to release.
pub struct Held<'a> {
    caller: Caller<'a>,
    pub lease: LeaseId,
    grant: Grant,
    visit: Visit,
}

impl<'a> Caller<'a> {
    /// Creates a caller with a random route and length of requests. A comma in `keys` makes a set.
    pub fn new(core: &'a Core, keys: &str) -> Self {
        let locks = if keys.contains(',') {
            Locks::of_set(keys.split(',').map(lock_key).collect())
        } else {
            lock_key(keys).into()
        };
        Self {
            core,
            locks,
            mode: Mode::Exclusive,
            route: core.pick(&[Route::Balancer, Route::Gateway(core.some_gateway())]),
            max_wait: core.pick(&[500, 700, 1100, 5000]) * MS,
            pauses_ms: &[0, 1, 3, 20],
            keeps_lease_id: true,
            will_wait: false,
            tries_first: true,
            reports_wait: false,
        }
    }

    pub fn via(self, route: Route) -> Self {
        Self { route, ..self }
    }

    /// Sends each request with a new lease id, so that none finds a record that an earlier one left.
    pub fn with_new_lease_ids(self) -> Self {
        Self {
            keeps_lease_id: false,
            ..self
        }
    }

    /// Waits in one long request, which follows the try without a pause. Our clients say
    /// that they `will_wait`.
    pub fn like_a_client(self, will_wait: bool) -> Self {
        Self {
            will_wait,
            max_wait: 50 * SECOND,
            pauses_ms: &[0],
            ..self
        }
    }

    /// Says in each request with `wait` how long it has waited, as our clients do. Other callers say
    /// so only in the first, and then depend on the memory of the gateways.
    pub fn reporting_its_wait(self) -> Self {
        Self {
            reports_wait: true,
            ..self
        }
    }

    /// Waits from its first request on, as callers of the plain HTTP API do.
    pub fn without_try(self) -> Self {
        Self {
            tries_first: false,
            ..self
        }
    }

    pub fn in_mode(mut self, mode: Mode) -> Self {
        if let Mode::Slot(_) = mode {
            self.locks = LockKey::of_semaphore(&self.locks.keys()[0]).into();
        }
        Self { mode, ..self }
    }

    /// Sends one request.
    pub async fn request(&self, lease: &LeaseId, wait: Duration) -> Result<Grant, AcquireError> {
        self.request_after(lease, wait, Duration::ZERO).await
    }

    /// Sends one request, which says how long its caller has `waited`.
    pub async fn request_after(
        &self,
        lease: &LeaseId,
        wait: Duration,
        waited: Duration,
    ) -> Result<Grant, AcquireError> {
        let mut request = AcquireRequest {
            mode: self.mode,
            wait,
            waited,
            will_wait: self.will_wait,
            ..AcquireRequest::of(self.locks.clone(), Some(lease.clone()), self.ttl())
        };
        let gateway = self.gateway();
        // As the service does.
        let queues = &self.core.gateway(gateway).engine.queues;
        request.wait = queues.brief_wait(&request).unwrap_or(wait);
        let result = self.core.gateway(gateway).engine.acquire(request).await;
        let result = result.map(|lease| {
            let grant = lease.grant.clone();
            lease.keep();
            grant
        });
        let (now, lease) = (self.core.now(), lease.hash());
        // The id of a holder's attempt is not drawn from the seed.
        let shown = result.as_ref().map_err(|error| match error {
            AcquireError::Held(holder) => format!("{:?} {:?}", holder.ballot, holder.left),
            _ => error.to_string(),
        });
        let line = format!("{now:?}: {lease:?} at gateway {gateway}: {shown:?}");
        self.core.responses.borrow_mut().push(line);
        result
    }

    /// Waits for the lock without a limit.
    pub async fn acquire(self) -> Held<'a> {
        let lease = self.core.new_lease();
        self.acquire_as(lease).await
    }

    pub async fn acquire_as(self, mut lease: LeaseId) -> Held<'a> {
        let tried = self.core.now();
        let (mut wait, mut waits) = if self.tries_first {
            (Duration::ZERO, Vec::new())
        } else {
            (self.max_wait, vec![tried])
        };
        loop {
            let since = match waits[..] {
                [] => None,
                [_, _, ..] if !self.reports_wait => None,
                // A reader would otherwise pass a writer that already holds it back.
                [first, ..] if self.mode == Mode::Shared => Some(first),
                _ => Some(tried),
            };
            let waited = since.map_or(Duration::ZERO, |since| self.core.now() - since);
            if let Ok(grant) = self.request_after(&lease, wait, waited).await {
                let visit = Visit {
                    lease: lease.hash(),
                    mode: self.mode,
                    tried,
                    waits,
                    granted: self.core.now(),
                    release_sent: Duration::MAX,
                    released: Duration::MAX,
                };
                return Held {
                    caller: self,
                    lease,
                    grant,
                    visit,
                };
            }
            sleep(self.core.pick(self.pauses_ms) * MS).await;
            waits.push(self.core.now());
            wait = self.max_wait;
            if !self.keeps_lease_id {
                lease = self.core.new_lease();
            }
        }
    }

    /// Starts after `delay`, and holds the lock for `job`.
    pub async fn visit(self, delay: Duration, job: Duration) -> Visit {
        sleep(delay).await;
        self.acquire().await.keep_for(job).await
    }

    /// Sends a request for each of the `waits`, and gives up after the last. Returns whether it
    /// could run its `job`.
    pub async fn try_job(self, waits: &[Duration], job: Duration) -> bool {
        let lease = self.core.new_lease();
        for wait in waits {
            if let Ok(grant) = self.request(&lease, *wait).await {
                sleep(job).await;
                let engine = &self.core.gateway(self.gateway()).engine;
                let _ = engine
                    .release(self.locks, lease, Some(grant.fencing_token), None)
                    .await;
                return true;
            }
        }
        false
    }

    /// Runs one job after the other, for this `time`.
    pub async fn work(self, job: Duration, time: Duration) -> Vec<Visit> {
        let (ends, mut visits) = (self.core.now() + time, Vec::new());
        while self.core.now() < ends {
            visits.push(self.clone().visit(Duration::ZERO, job).await);
        }
        visits
    }

    fn gateway(&self) -> usize {
        match self.route {
            Route::Gateway(gateway) => gateway,
            Route::Balancer => self.core.some_gateway(),
        }
    }

    pub fn ttl(&self) -> Ttl {
        let scenario = &self.core.world.scenario;
        let ttl = scenario.agreement.max_ttl;
        Ttl::new(ttl, TtlBounds::new(ttl, scenario.clock_jump_margin)).unwrap()
    }
}

impl Held<'_> {
    /// Returns whether a server has all locks of the lease, under its fencing token.
    pub fn is_on(&self, server: &Server) -> bool {
        let (lease, ballot) = (self.lease.hash(), self.grant.fencing_token.ballot());
        let mut keys = self.caller.locks.keys().iter();
        keys.all(|key| server.ballot_of(key, lease) == Some(ballot))
    }

    /// Returns whether a server has any lock of the lease.
    pub fn is_partly_on(&self, server: &Server) -> bool {
        let mut keys = self.caller.locks.keys().iter();
        keys.any(|key| server.ballot_of(key, self.lease.hash()).is_some())
    }

    /// Extends the lease once.
    pub async fn renew_via(&self, gateway: usize) -> Result<Extended, ExtendError> {
        let (caller, lease) = (&self.caller, &self.lease);
        let engine = &caller.core.gateway(gateway).engine;
        engine
            .extend(&caller.locks, lease, caller.ttl(), None)
            .await
    }

    pub async fn keep_for(self, job: Duration) -> Visit {
        self.keep_during(sleep(job)).await.0
    }

    /// Renews the lease while `work` runs, and then releases it.
    pub async fn keep_during<T>(self, work: impl Future<Output = T>) -> (Visit, T) {
        let gateway = self.caller.gateway();
        let renewing = async {
            loop {
                sleep(SECOND).await;
                let _ = self.renew_via(gateway).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = work => result,
            never = renewing => never,
        };
        let Self {
            caller,
            lease,
            grant,
            mut visit,
        } = self;
        let engine = &caller.core.gateway(gateway).engine;
        visit.release_sent = caller.core.now();
        // A release that fails shows as an idle lock.
        let _ = engine
            .release(caller.locks, lease, Some(grant.fencing_token), None)
            .await;
        visit.released = caller.core.now();
        (visit, result)
    }
}
