//! The lease of `redlockd lock`: acquired, renewed in time, and released.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper::Method;
use hyper::header::{HeaderMap, HeaderValue};
use nix::unistd::gethostname;
use serde::Deserialize;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::LockArgs;
use super::slept::Slept;
use crate::commands::client::{Client, ClientError, Failure, path_of, query};
use crate::duration;
use crate::http::LEASE_ID;
use crate::protocol::LeaseId;

/// A gateway that hangs is given up after this time, beyond what the request may wait for the lock.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest that one request waits for the lock. The next one keeps its place. Many proxies end a request after a minute.
const LONGEST_WAIT: Duration = Duration::from_secs(50);
/// A request that ended after at least this time was cut by a proxy, and not by a gateway that is down.
const SHORTEST_CUT: Duration = Duration::from_secs(1);
/// How often to look whether the machine has slept.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Shorter requests would only be more.
const SHORTEST_LISTENING: Duration = Duration::from_secs(1);
/// After this time without an answer, a renewal is sent again.
const LATE: Duration = Duration::from_secs(1);
/// How many requests for one renewal may be open.
const MAX_OPEN: usize = 3;
const FIRST_BACK_OFF: Duration = Duration::from_millis(500);
const MAX_BACK_OFF: Duration = Duration::from_secs(10);
/// How long the release may take at the end. After that the lease expires by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a lease that has probably not been granted.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);

/// A lease, in moments of this machine's clock.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    pub fencing_token: u64,
    /// The slot, if the lease is one of a semaphore.
    pub slot: Option<u64>,
    renew_at: Instant,
    /// From here on it is too late to renew, and the command is told to end.
    end_at: Instant,
    /// Here the command is killed.
    kill_at: Instant,
}

#[derive(Deserialize)]
struct LeaseAnswer {
    fencing_token: u64,
    slot: Option<u64>,
    stop_after_ms: u64,
    renew_after_ms: u64,
    release_requested: Option<ReleaseRequest>,
}

/// What an operator has written to `redlockd release --force`.
#[derive(Deserialize)]
struct ReleaseRequest {
    by: Option<String>,
    reason: String,
}

/// Requests about one lock, with one lease id. A repeated request therefore finds the lease that a lost answer has granted.
pub struct LeaseClient {
    client: Client,
    pub path: String,
    pub lease_id: LeaseId,
    headers: HeaderMap,
    /// The target of an acquire, without the time to wait.
    acquire: String,
    ttl: Duration,
    timing: Timing,
    /// The option `max_lifetime` of the acquire.
    max_lifetime: Option<Duration>,
    slept: Slept,
    /// Whether the gateway can keep an extend open, to tell at once that the lock is lost. Released versions cannot.
    can_listen: bool,
    /// Why the lock has to be given back, if an operator asks for it.
    requested: Option<String>,
}

impl Lease {
    /// Returns whether the holder may go on at the moment.
    pub fn lasts(&self) -> bool {
        Instant::now() < self.end_at
    }

    /// Lets this time pass, which no timer has noticed.
    pub fn pass(&mut self, time: Duration) {
        for moment in [&mut self.renew_at, &mut self.end_at, &mut self.kill_at] {
            *moment = moment.checked_sub(time).unwrap_or_else(Instant::now);
        }
    }

    /// Returns when to kill a command that is told to end now.
    pub fn kill_at(&self) -> Instant {
        self.kill_at
            .min(Instant::now() + (self.kill_at - self.end_at))
    }
}

/// Durations that follow from the TTL.
#[derive(Clone, Copy, Debug)]
struct Timing {
    /// From TERM to KILL.
    grace: Duration,
    /// From KILL to the end of the lease. The kernel needs some time to end the command.
    margin: Duration,
    /// Between two attempts to renew.
    retry: Duration,
}

impl Timing {
    fn new(ttl: Duration, grace: Option<Duration>) -> Self {
        let between = |part: Duration, least_ms, most_s| {
            part.clamp(Duration::from_millis(least_ms), Duration::from_secs(most_s))
        };
        Self {
            grace: grace.unwrap_or(between(ttl / 6, 0, 5)),
            margin: between(ttl / 20, 10, 1),
            retry: between(ttl / 30, 10, 1),
        }
    }

    /// Returns how long a lease has to last at most, so that its command can run for `time`.
    fn lifetime_for(&self, time: Duration) -> Duration {
        // The gateway subtracts 1 % and 2 ms for clock drift.
        let lifetime = (time + self.grace + self.margin).mul_f64(1.02) + Duration::from_millis(10);
        Duration::from_millis(lifetime.as_millis() as u64)
    }

    /// Returns the lease that `answer` describes. Its times count from `sent`, when the request was sent.
    fn lease(&self, sent: Instant, answer: &LeaseAnswer) -> Lease {
        let kill_at = sent + Duration::from_millis(answer.stop_after_ms) - self.margin;
        let renew_at = sent + Duration::from_millis(answer.renew_after_ms);
        Lease {
            fencing_token: answer.fencing_token,
            slot: answer.slot,
            renew_at,
            end_at: kill_at - self.grace,
            kill_at,
        }
    }
}

impl LeaseClient {
    pub fn new(args: &LockArgs, lease_id: LeaseId) -> Result<Self, ClientError> {
        let mut options = vec![("ttl", duration::format(args.ttl))];
        options.extend(args.limit.map(|limit| ("limit", limit.to_string())));
        options.extend(args.shared.then(|| ("mode", "shared".to_owned())));
        options.extend(owner(args)?.map(|owner| ("owner", owner)));
        options.extend(
            args.min_hold
                .map(|min_hold| ("min_hold", duration::format(min_hold))),
        );
        let timing = Timing::new(args.ttl, args.grace);
        let max_lifetime = args.max_lifetime.map(|time| timing.lifetime_for(time));
        options.extend(max_lifetime.map(|time| ("max_lifetime", duration::format(time))));
        let metadata = args.metadata.iter();
        options.extend(metadata.map(|(option, text)| (&**option, text.clone())));
        let path = path_of(&args.key, args.limit.is_some());
        let mut headers = HeaderMap::new();
        let value = HeaderValue::from_str(lease_id.reveal()).expect("a lease id is ASCII");
        headers.insert(LEASE_ID, value);
        Ok(Self {
            client: Client::new(args.client.clone())?,
            acquire: path.clone() + &query(options),
            path,
            lease_id,
            headers,
            ttl: args.ttl,
            timing,
            max_lifetime,
            slept: Slept::new(),
            can_listen: true,
            requested: None,
        })
    }

    /// Waits for the lock, until `give_up` if there is one. `report` is told why no gateway can grant it at present.
    ///
    /// Without a limit the wait outlasts failures, but it does not begin if no gateway answers: the address is probably wrong.
    pub async fn acquire(
        &mut self,
        give_up: Option<Instant>,
        report: impl Fn(&Failure),
    ) -> Result<Lease, Failure> {
        let mut longest_wait = LONGEST_WAIT;
        let mut not_asked = self.client.servers() - 1;
        let mut back_off = FIRST_BACK_OFF;
        let mut was_reached = false;
        loop {
            let sent = Instant::now();
            let is_first = !was_reached;
            // The first answer comes at once, to find out whether there is a gateway that can grant locks.
            let wait = match give_up {
                _ if is_first => Duration::ZERO,
                Some(at) => at.saturating_duration_since(sent).min(longest_wait),
                None => longest_wait,
            };
            let target = format!("{}&wait={}", self.acquire, duration::format(wait));
            let failure = match self.ask(Method::POST, &target, wait + ANSWER_TIMEOUT).await {
                Ok(lease) if Instant::now() < lease.end_at => return Ok(lease),
                Ok(_) => Failure::unavailable("the answer arrived when the lease was nearly over"),
                Err(failure) => failure,
            };
            was_reached |= !matches!(failure, Failure::Unreachable(_));
            let pause = match &failure {
                Failure::Locked(_) if is_first => Duration::ZERO,
                Failure::Locked(_) => {
                    back_off = FIRST_BACK_OFF;
                    FIRST_BACK_OFF.saturating_sub(sent.elapsed())
                }
                // Every gateway is asked at least once, even without time to wait.
                Failure::Unreachable(_) | Failure::Unavailable { .. } if 0 < not_asked => {
                    not_asked -= 1;
                    continue;
                }
                Failure::Unreachable(_) if !was_reached && give_up.is_none() => {
                    return Err(failure);
                }
                Failure::Unreachable(_)
                    if SHORTEST_CUT <= sent.elapsed() && sent.elapsed() < wait =>
                {
                    longest_wait = SHORTEST_CUT.max(sent.elapsed().mul_f64(0.8));
                    continue;
                }
                Failure::Unreachable(_) | Failure::Unavailable { .. } => {
                    let pause = failure.retry_after().unwrap_or(back_off).min(MAX_BACK_OFF);
                    back_off = MAX_BACK_OFF.min(back_off * 2);
                    pause
                }
                // The gateway has a smaller max_wait.
                Failure::Refused(why) if why.starts_with("wait:") && !longest_wait.is_zero() => {
                    longest_wait = if longest_wait < Duration::from_secs(1) {
                        Duration::ZERO
                    } else {
                        longest_wait / 2
                    };
                    continue;
                }
                Failure::Gone(_) | Failure::Refused(_) => return Err(failure),
            };
            if give_up.is_some_and(|at| at <= Instant::now() + pause) {
                return Err(failure);
            }
            if failure.is_temporary() {
                report(&failure);
            }
            sleep(pause).await;
        }
    }

    /// Renews the lease for as long as that is possible, and passes it to `renewed` each time. Returns why it is no longer.
    pub async fn keep(&mut self, lease: &mut Lease, renewed: impl Fn(Lease)) -> String {
        let listening = self.ttl / 6;
        // A short command is over before there is something to hear.
        let first = Instant::now() + LOOK_EVERY;
        let lifetime_ends = self.max_lifetime.map(|time| Instant::now() + time);
        let mut listens_from = (SHORTEST_LISTENING <= listening).then_some(first);
        loop {
            let at = listens_from;
            self.wait_until(lease, |lease| {
                at.map_or(lease.renew_at, |at| at.min(lease.renew_at))
            })
            .await;
            let (end_at, began) = (lease.end_at, Instant::now());
            let wait = listens_from.filter(|_| self.can_listen).map(|_| listening);
            if let Err(why) = self.renew_until(lease, end_at, wait).await {
                return why;
            }
            renewed(*lease);
            if let Some(why) = self.requested.take() {
                return why;
            }
            if lifetime_ends.is_some_and(|ends| ends <= began + self.ttl) {
                self.wait_until(lease, |lease| lease.end_at).await;
                return "it has reached its max_lifetime".into();
            }
            // A gateway that answers earlier has too many requests that wait, or shuts down.
            let has_listened = wait.is_some_and(|wait| wait <= began.elapsed());
            listens_from = has_listened.then(Instant::now);
        }
    }

    /// Waits until this moment of the lease, which comes earlier if the machine sleeps.
    async fn wait_until(&mut self, lease: &mut Lease, moment: impl Fn(&Lease) -> Instant) {
        while Instant::now() < moment(lease) {
            sleep_until(moment(lease).min(Instant::now() + LOOK_EVERY)).await;
            lease.pass(self.slept.since_last());
        }
    }

    /// Renews the lease once, for a command that is stopped.
    pub async fn renew(&mut self, lease: &mut Lease) -> Result<(), String> {
        self.renew_until(lease, lease.kill_at, None).await
    }

    /// Renews the lease once, with as many attempts as there is time for until `deadline`. The gateway answers after `wait`, or as
    /// soon as there is something to tell.
    async fn renew_until(
        &mut self,
        lease: &mut Lease,
        deadline: Instant,
        wait: Option<Duration>,
    ) -> Result<(), String> {
        let plain = self.path.clone() + &query([("ttl", duration::format(self.ttl))]);
        let mut target = match wait {
            Some(wait) => format!("{plain}&wait={}", duration::format(wait)),
            None => plain.clone(),
        };
        let within = (self.ttl / 6).max(Duration::from_millis(50)) + wait.unwrap_or_default();
        let mut why = "it could not be renewed in time".to_owned();
        let renewing = async {
            loop {
                let renewed = tokio::select! {
                    renewed = self.extend(&target, &plain, wait, within) => renewed,
                    () = until_slept() => Err(Failure::unavailable("the machine has slept")),
                };
                match renewed {
                    Ok(renewed) => {
                        *lease = renewed;
                        return Ok(());
                    }
                    Err(Failure::Gone(why)) => return Err(why),
                    Err(Failure::Refused(_)) if target != plain => {
                        self.can_listen = false;
                        target.clone_from(&plain);
                        continue;
                    }
                    Err(failure) => why = format!("it could not be renewed in time: {failure}"),
                }
                let slept = self.slept.since_last();
                lease.pass(slept);
                if lease.end_at <= Instant::now() {
                    return Err(why.clone());
                }
                if slept.is_zero() {
                    sleep(self.timing.retry).await;
                }
            }
        };
        timeout_at(deadline, renewing).await.unwrap_or(Err(why))
    }

    /// Releases the lease. Returns why that failed.
    pub async fn release(&mut self) -> Result<(), String> {
        timeout(RELEASE_TIMEOUT, self.delete())
            .await
            .unwrap_or_else(|_| Err("no gateway answers".into()))
    }

    /// Releases the lease if it was granted and the answer was lost.
    pub async fn cancel(&mut self) {
        let _ = timeout(CANCEL_TIMEOUT, self.delete()).await;
    }

    async fn delete(&mut self) -> Result<(), String> {
        loop {
            match self
                .client
                .send(Method::DELETE, &self.path, &self.headers, CANCEL_TIMEOUT)
                .await
            {
                Ok(_) | Err(Failure::Gone(_)) => return Ok(()),
                Err(Failure::Unreachable(_) | Failure::Unavailable { .. }) => {
                    sleep(FIRST_BACK_OFF).await
                }
                Err(Failure::Locked(why) | Failure::Refused(why)) => return Err(why),
            }
        }
    }

    /// Extends the lease. If the answer is late, the request is sent again over another connection, because a balancer may still
    /// lead to a gateway that has died.
    async fn extend(
        &mut self,
        target: &str,
        plain: &str,
        wait: Option<Duration>,
        within: Duration,
    ) -> Result<Lease, Failure> {
        let late = LATE.min(self.ttl / 6);
        let mut again_at = Instant::now() + wait.unwrap_or_default() + late;
        let mut open = FuturesUnordered::new();
        open.push(self.request(0, Method::PUT, target, within));
        let mut sent = 1;
        let answer = loop {
            tokio::select! {
                Some(answer) = open.next() => match answer {
                    Err(failure) if failure.is_temporary() && !open.is_empty() => {}
                    answer => break answer,
                },
                () = sleep_until(again_at), if sent < MAX_OPEN => {
                    // The gateway answers these at once.
                    let within = within - wait.unwrap_or_default();
                    open.push(self.request(sent, Method::PUT, plain, within));
                    sent += 1;
                    again_at += late;
                }
            }
        };
        drop(open);
        self.learn(answer)
    }

    async fn ask(
        &mut self,
        method: Method,
        target: &str,
        within: Duration,
    ) -> Result<Lease, Failure> {
        let answer = self.request(0, method, target, within).await;
        self.learn(answer)
    }

    /// Sends a request. Its answer counts from this moment.
    async fn request(
        &self,
        further: usize,
        method: Method,
        target: &str,
        within: Duration,
    ) -> Result<(Lease, LeaseAnswer), Failure> {
        let sent = Instant::now();
        let mut slept = Slept::new();
        let client = &self.client;
        let asking = client.call_at(further, method, target, &self.headers, within);
        let answer: LeaseAnswer = asking.await?;
        let mut lease = self.timing.lease(sent, &answer);
        lease.pass(slept.since_last());
        Ok((lease, answer))
    }

    fn learn(&mut self, answer: Result<(Lease, LeaseAnswer), Failure>) -> Result<Lease, Failure> {
        if matches!(&answer, Err(failure) if failure.is_temporary()) {
            self.client.leave_server();
        }
        let (lease, answer) = answer?;
        self.requested = answer.release_requested.map(|request| {
            let by = request.by.unwrap_or_else(|| "an operator".into());
            format!("{by} asks for the lock: {}", request.reason)
        });
        self.slept = Slept::new();
        Ok(lease)
    }
}

/// Waits until the machine has slept.
async fn until_slept() {
    let mut slept = Slept::new();
    while slept.since_last().is_zero() {
        sleep(LOOK_EVERY).await;
    }
}

/// Returns the name that other clients see: the gateway knows it from a token or certificate, otherwise it is that of this machine.
fn owner(args: &LockArgs) -> Result<Option<String>, ClientError> {
    if let Some(owner) = &args.owner {
        return Ok(Some(owner.as_str().to_owned()));
    }
    // Replicas of a service often have the same token, and must be told apart.
    let is_known = args.listen.is_none()
        && (args.client.has_credentials() || args.client.job_tokens()?.is_some());
    Ok(if is_known {
        None
    } else {
        gethostname().ok().and_then(|name| name.into_string().ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_time_to_renew_to_end_and_to_kill_before_the_lease_is_over() {
        for (ttl_ms, grace) in [
            (100, None),
            (1000, None),
            (30_000, None),
            (300_000, None),
            (30_000, Some(Duration::from_secs(15))),
        ] {
            let (ttl, sent) = (Duration::from_millis(ttl_ms), Instant::now());
            // The gateway subtracts 1 % and 2 ms for clock drift.
            let stop_after_ms = ttl_ms - ttl_ms / 100 - 2;
            let answer = LeaseAnswer {
                fencing_token: 1,
                slot: None,
                stop_after_ms,
                renew_after_ms: ttl_ms / 3,
                release_requested: None,
            };
            let lease = Timing::new(ttl, grace).lease(sent, &answer);
            let over = sent + Duration::from_millis(stop_after_ms);
            assert!(
                sent < lease.renew_at
                    && lease.renew_at < lease.end_at
                    && lease.end_at < lease.kill_at
                    && lease.kill_at < over,
                "{ttl:?}"
            );
        }
    }
}
