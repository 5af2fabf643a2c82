//! Drives the machine through random schedules, against a model of the gateways.
//!
//! Requests and responses are delayed, lost, duplicated and reordered, gateways fail, and the
//! client is suspended. Time is simulated, and a seed always gives the same schedule.
//! `TEST_SEEDS` sets the number of schedules of each test.

use std::assert_matches;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{Body, Machine, Operation, Request, Response, Step, Timing};
use crate::api::{Ending, Failure, LeaseBody, ReleaseBody};
use crate::clock::Moment;
use crate::{Error, Loss, Outage, ReleaseRequest};

const MS: Duration = Duration::from_millis(1);
/// The length of a schedule, in TTLs.
const TTLS: u32 = 20;

/// The severity of the faults in a schedule.
#[derive(Clone, Copy, PartialEq)]
enum Faults {
    None,
    /// The worst faults that the README promises a lease to survive.
    WithinBudget,
    Unbounded,
}

enum Event {
    /// A request reaches its gateway.
    Execute(Request, Moment),
    /// A response, or a timeout, reaches the client.
    Respond(Response),
    /// An operator asks for the lock.
    Ask,
    /// The work is paused for this long, together with the client.
    Pause(Duration),
}

/// The state of the lock, as the gateways see it.
#[derive(Default)]
struct Server {
    token: u64,
    expires_at: Moment,
    /// When `max_lifetime` or an operator ends the lease.
    ends_at: Moment,
    is_asked: bool,
    /// Whether the gateways refuse an extend with `wait`.
    refuses_long_polls: bool,
}

struct World {
    random: Xoshiro256PlusPlus,
    faults: Faults,
    timing: Timing,
    machine: Machine,
    server: Server,
    now: Moment,
    events: BTreeMap<(Moment, u64), Event>,
    scheduled: u64,
    /// The longest round trip.
    delay: Duration,
    /// No request that is sent in these periods gets through.
    outages: Vec<Range<Moment>>,
    /// The client does not run in these periods.
    suspends: Vec<Range<Moment>>,
    /// A gateway that responds to nothing from this moment on.
    silent_gateway: Option<(usize, Moment)>,
    /// Every request, with the time at which it was sent.
    requests: Vec<(Moment, Request)>,
    granted_at: Option<Moment>,
    loss: Option<(Moment, Error)>,
    is_paused: bool,
}

impl World {
    fn new(seed: u64, faults: Faults) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let ttl = Duration::from_secs(*[1, 3, 6, 10, 30, 300].choose(&mut random).unwrap());
        // The default grace period of this crate, and that of `redlockd lock`, which adds the time
        // to kill the command.
        let default = (ttl / 6).min(MS * 5000);
        let mut graces = vec![default, default + (ttl / 20).min(MS * 1000)];
        if faults != Faults::WithinBudget {
            graces.push(ttl / 2 + ttl / 20);
        }
        let timing = Timing {
            ttl,
            grace: *graces.choose(&mut random).unwrap(),
            max_lifetime: None,
            jitter: random.random_range(0.5..1.5),
        };
        let now = Moment::default() + Duration::from_secs(1000);
        let gateways = random.random_range(1..=3);
        let mut world = Self {
            random,
            faults,
            timing,
            machine: Machine::new(now, timing, Some(ttl * TTLS), 0, gateways),
            server: Server::default(),
            now,
            events: BTreeMap::new(),
            scheduled: 0,
            delay: MS,
            outages: Vec::new(),
            suspends: Vec::new(),
            silent_gateway: None,
            requests: Vec::new(),
            granted_at: None,
            loss: None,
            is_paused: false,
        };
        if faults != Faults::None {
            world.plan_faults(gateways);
        }
        world
    }

    fn with_max_lifetime(mut self, lifetime: Duration) -> Self {
        self.timing.max_lifetime = Some(lifetime);
        let wait = Some(self.timing.ttl * TTLS);
        self.machine = Machine::new(self.now, self.timing, wait, 0, self.machine.gateways);
        self
    }

    /// Makes the machine adopt a lease that has this much time left.
    fn with_existing_lease(mut self, left: Duration) -> Self {
        (self.server.expires_at, self.server.ends_at) = (self.now + left, Moment::NEVER);
        self.machine.adopt();
        self
    }

    fn plan_faults(&mut self, gateways: usize) {
        let ttl = self.timing.ttl;
        self.server.refuses_long_polls = self.random.random_bool(0.1);
        let mut budget = match self.faults {
            Faults::Unbounded => self.up_to(ttl * 2),
            _ => ttl / 4,
        };
        if gateways > 1 && self.random.random_bool(0.3) {
            let from = self.now + self.up_to(ttl * 5);
            self.silent_gateway = Some((self.random.random_range(0..gateways), from));
            // The client may try the silent gateway before an outage and again after it.
            budget = budget.saturating_sub(ttl / 6);
        }
        self.delay = self.up_to(budget);
        let mut at = self.now;
        while at < self.now + ttl * TTLS {
            at = at + ttl / 4 + self.up_to(ttl);
            let period = at..at + self.up_to(budget - self.delay);
            at = period.end;
            if self.random.random_bool(0.3) {
                self.suspends.push(period);
            } else {
                self.outages.push(period);
            }
        }
        if self.faults == Faults::Unbounded {
            let pause = Event::Pause(self.up_to(ttl));
            for event in [Event::Ask, pause] {
                let after = ttl.mul_f64(self.random.random_range(0.0..TTLS.into()));
                self.schedule(self.now + after, event);
            }
        }
    }

    /// Returns a random duration up to `limit`, biased towards zero and `limit`, which are the
    /// likeliest to find a bug.
    fn up_to(&mut self, limit: Duration) -> Duration {
        let share: f64 = self.random.random_range(-0.3..1.5);
        limit.mul_f64(share.clamp(0.0, 1.0)).min(limit)
    }

    fn schedule(&mut self, at: Moment, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    /// Returns the first moment from `at` on at which the client runs.
    fn awake(&self, mut at: Moment) -> Moment {
        while let Some(suspend) = self.suspends.iter().find(|period| period.contains(&at)) {
            at = suspend.end;
        }
        at
    }

    /// Runs until the lock is lost, the machine is done, or `duration` has passed.
    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            let mut wake_at = self.awake(self.now);
            while wake_at == self.now {
                match self.machine.poll(self.now) {
                    Step::Send(request) => self.send(request),
                    Step::Wait(until) => {
                        assert!(until > self.now, "the machine spins");
                        wake_at = self.awake(until);
                    }
                    Step::Done => return,
                }
            }
            if self.observe() {
                return;
            }
            let next_event = self.events.first_key_value().map(|((at, _), _)| *at);
            self.now = wake_at.min(end).min(next_event.unwrap_or(end));
            if next_event == Some(self.now) {
                let (_, event) = self.events.pop_first().unwrap();
                self.handle(event);
            }
        }
    }

    /// Checks that the work does not outlive the lease. Returns whether the lock has just been
    /// lost.
    fn observe(&mut self) -> bool {
        if self.machine.grant.is_none() {
            return false;
        }
        self.granted_at.get_or_insert(self.now);
        self.is_paused &= self.machine.is_paused();
        match self.machine.check(self.now) {
            Ok(deadline) => {
                assert!(self.loss.is_none(), "a lost lease has come back");
                let grace = self.timing.grace * u32::from(!self.is_paused);
                let expires_at = self.server.expires_at.min(self.server.ends_at);
                assert!(deadline + grace <= expires_at, "work outlives the lease");
                assert!(self.machine.expires_at <= expires_at, "so does its grace");
                false
            }
            Err(loss) if self.loss.is_none() => {
                self.loss = Some((self.now, loss));
                true
            }
            Err(_) => false,
        }
    }

    fn handle(&mut self, event: Event) {
        let (now, awake) = (self.now, self.awake(self.now));
        match event {
            Event::Execute(request, sent) => self.execute(request, sent),
            Event::Respond(_) if awake > now => self.schedule(awake, event),
            Event::Respond(response) => self.machine.on_response(now, response),
            Event::Ask if self.granted_at.is_some() => {
                self.server.is_asked = true;
                self.server.ends_at = self.server.ends_at.min(self.server.expires_at);
            }
            Event::Pause(duration) if self.granted_at.is_some() && awake == now => {
                self.machine.pause(now);
                self.is_paused = true;
                self.suspends.push(now..now + duration);
                self.machine.resume(self.awake(now));
            }
            Event::Ask | Event::Pause(_) => {}
        }
    }

    fn send(&mut self, request: Request) {
        let sent = self.now;
        self.requests.push((sent, request));
        let is_in_outage = self.outages.iter().any(|outage| outage.contains(&sent));
        // A proxy may cut or drop any long poll. This does not count towards the fault budget.
        let is_long_poll = !request.wait.is_zero() && self.faults != Faults::None;
        let is_silent = |(gateway, from)| gateway == request.gateway && sent >= from;
        let (failure, after) = if self.silent_gateway.is_some_and(is_silent) {
            (Outage::Timeout, request.timeout)
        } else if is_in_outage || (is_long_poll && self.random.random_bool(0.2)) {
            use Outage::*;
            let causes = [Timeout, Timeout, Connect, Disconnected, Proxy, Gateway];
            match *causes.choose(&mut self.random).unwrap() {
                Timeout => (Timeout, request.timeout),
                cause => (cause, self.up_to(request.timeout).max(MS)),
            }
        } else {
            let request_delay = self.up_to(self.delay);
            self.schedule(sent + request_delay, Event::Execute(request, sent));
            return;
        };
        // The gateway may still get the request, at any later time.
        if failure != Outage::Connect && self.random.random_bool(0.5) {
            let late = self.up_to(self.timing.ttl);
            let unanswered = Request {
                timeout: Duration::ZERO,
                ..request
            };
            self.schedule(sent + late, Event::Execute(unanswered, sent));
        }
        self.fail(request, sent, failure, after);
    }

    fn fail(&mut self, request: Request, sent: Moment, cause: Outage, after: Duration) {
        let result = Err(Error::unavailable(cause, "a fault").into());
        let response = Response {
            request,
            sent,
            result,
        };
        self.schedule(self.now.max(sent + after), Event::Respond(response));
    }

    fn execute(&mut self, request: Request, sent: Moment) {
        let result = self.server.execute(self.now, self.timing, request);
        if request.timeout.is_zero() {
            return;
        }
        let held_open = match &result {
            // A busy gateway responds at once.
            Ok(_) if self.faults != Faults::None && self.random.random_bool(0.1) => Duration::ZERO,
            Ok(Body::Lease(body)) if request.operation == Operation::Extend => {
                request.wait.min(body.renew_after)
            }
            _ => Duration::ZERO,
        };
        let response_delay = self.up_to(self.delay.saturating_sub(self.now - sent));
        let arrives_at = self.now + held_open + response_delay;
        if arrives_at > sent + request.timeout {
            return self.fail(request, sent, Outage::Timeout, request.timeout);
        }
        let response = Response {
            request,
            sent,
            result,
        };
        if self.faults != Faults::None && self.random.random_bool(0.1) {
            let later = self.up_to(self.timing.ttl);
            self.schedule(arrives_at + later, Event::Respond(response.clone()));
        }
        self.schedule(arrives_at, Event::Respond(response));
    }

    /// Hands the lease over, with an extend that the gateway executes at once.
    fn hand_over(&mut self) -> Result<(), Error> {
        let request = Request {
            operation: Operation::Extend,
            wait: Duration::ZERO,
            ..self.requests[0].1
        };
        let extended = match self.server.execute(self.now, self.timing, request) {
            Ok(Body::Lease(body)) => Ok(body),
            Ok(Body::Release(_)) => unreachable!("the request is an extend"),
            Err(failure) => Err(failure.error),
        };
        self.machine.hand_over(self.now, extended)
    }

    fn cause_of_loss(&self) -> Option<Loss> {
        match &self.loss {
            Some((_, Error::Lost { cause, .. })) => Some(*cause),
            _ => None,
        }
    }

    fn count(&self, operation: Operation) -> usize {
        let requests = self.requests.iter();
        requests
            .filter(|(_, request)| request.operation == operation)
            .count()
    }
}

impl Server {
    fn execute(&mut self, now: Moment, timing: Timing, request: Request) -> Result<Body, Failure> {
        let is_held = now < self.expires_at.min(self.ends_at);
        match request.operation {
            Operation::Acquire if is_held => {}
            Operation::Acquire => {
                self.token += 1;
                self.is_asked = false;
                self.expires_at = now + timing.ttl;
                self.ends_at = timing.max_lifetime.map_or(Moment::NEVER, |time| now + time);
            }
            Operation::Extend if self.refuses_long_polls && !request.wait.is_zero() => {
                let (status, code, detail) = (400, None, "wait".into());
                return Err(Failure::from(Error::Refused {
                    status,
                    code,
                    detail,
                }));
            }
            Operation::Extend if is_held => {
                self.expires_at = self.expires_at.max(now + timing.ttl);
                if !self.is_asked {
                    self.expires_at = self.expires_at.min(self.ends_at);
                }
            }
            Operation::Extend => return Err(Error::lost(Loss::Ended, "expired").into()),
            Operation::Release => {
                self.expires_at = self.expires_at.min(now);
                let (released, ending) = (is_held, Ending::default());
                return Ok(Body::Release(ReleaseBody { released, ending }));
            }
        }
        // The gateway subtracts 1 % and 2 ms for clock drift.
        let stop_after = (self.expires_at - now).mul_f64(0.99).saturating_sub(MS * 2);
        Ok(Body::Lease(LeaseBody {
            fencing_token: self.token,
            stop_after,
            renew_after: (timing.ttl.max(stop_after) / 3).min(stop_after / 2),
            release_requested: self.is_asked.then(ReleaseRequest::default),
            ..LeaseBody::default()
        }))
    }
}

/// Calls `test` with each seed, and names the seed that fails.
fn for_each_seed(mut test: impl FnMut(u64)) {
    struct Seed(u64);
    impl Drop for Seed {
        fn drop(&mut self) {
            if std::thread::panicking() {
                eprintln!("the seed was {}", self.0);
            }
        }
    }
    let seeds = std::env::var("TEST_SEEDS").map_or(5000, |seeds| seeds.parse().unwrap());
    (0..seeds).map(Seed).for_each(|seed| test(seed.0));
}

#[test]
fn work_never_outlives_its_lease() {
    let mut causes = BTreeMap::new();
    for_each_seed(|seed| {
        let mut world = World::new(seed, Faults::Unbounded);
        let ttl = world.timing.ttl;
        if seed % 4 == 0 {
            world = world.with_max_lifetime(ttl * 3);
        }
        world.run(ttl * TTLS);
        // Responses that are still in flight must not revive a lost lease.
        world.run(ttl * 2);
        let cause = format!("{:?}", world.cause_of_loss());
        *causes.entry(cause).or_insert(0) += 1;
    });
    println!("schedules by their loss: {causes:?}");
    assert!(causes.len() >= 4, "the schedules are too alike");
}

#[test]
fn no_lease_is_given_up_while_faults_stay_within_the_budget() {
    let (mut schedules, mut granted) = (0, 0);
    for_each_seed(|seed| {
        let mut world = World::new(seed, Faults::WithinBudget);
        world.run(world.timing.ttl * TTLS);
        assert_eq!(world.loss, None);
        schedules += 1;
        granted += u64::from(world.granted_at.is_some());
    });
    // The budget applies only to a held lease. An acquire waits at most 10 s for a response.
    println!("{granted} of {schedules} schedules had a lease");
    assert!(granted > schedules * 9 / 10);
}

#[test]
fn a_lease_lasts_until_its_max_lifetime_and_says_so() {
    for_each_seed(|seed| {
        let world = World::new(seed, Faults::None);
        let Timing { ttl, grace, .. } = world.timing;
        let lifetime = ttl + ttl * (seed % 50) as u32 / 10;
        let mut world = world.with_max_lifetime(lifetime);
        world.run(ttl * TTLS);
        assert_eq!(world.cause_of_loss(), Some(Loss::MaxLifetime));
        let lasted = world.loss.unwrap().0 - world.granted_at.unwrap();
        assert!(lasted + grace + ttl / 50 >= lifetime, "only {lasted:?}");
    });
}

#[test]
fn a_healthy_lease_sends_no_hedged_requests_and_is_released_with_one() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, Faults::None);
        world.run(world.timing.ttl * TTLS);
        assert!(world.count(Operation::Extend) <= 10 * TTLS as usize);
        world.machine.release(world.now);
        while world.machine.result().is_none() {
            world.run(world.timing.ttl);
        }
        assert_eq!(world.machine.result(), Some(Ok(())));
        assert!(world.server.expires_at <= world.now);
        assert!(world.requests.iter().all(|(_, request)| !request.is_retry));
    });
}

#[test]
fn a_lease_has_at_most_ten_requests_open_while_no_gateway_responds() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, Faults::None);
        let ttl = world.timing.ttl;
        world.run(ttl);
        (world.machine.gateways, world.machine.gateway) = (1, 0);
        world.silent_gateway = Some((0, world.now));
        world.requests.clear();
        world.run(ttl * 2);
        assert_eq!(world.cause_of_loss(), Some(Loss::NotRenewed));
        for (at, _) in &world.requests {
            let is_open = |(sent, request): &&(Moment, Request)| {
                (*sent..*sent + request.timeout).contains(at)
            };
            assert!(world.requests.iter().filter(is_open).count() <= 10);
        }
    });
}

#[test]
fn an_adopted_lease_is_never_acquired_or_released() {
    for_each_seed(|seed| {
        let world = World::new(seed, Faults::Unbounded);
        let ttl = world.timing.ttl;
        let mut world = world.with_existing_lease(ttl * (seed % 30) as u32);
        world.run(ttl * (seed % 23) as u32);
        world.machine.release(world.now);
        world.run(ttl);
        assert!(world.machine.result().is_some());
        assert_eq!(world.count(Operation::Extend), world.requests.len());
    });
}

#[test]
fn a_long_adopted_lease_keeps_its_expiry_and_is_checked_as_often_as_a_short_one() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, Faults::None).with_existing_lease(MS * 14_400_000);
        let expires_at = world.server.expires_at;
        world.run(world.timing.ttl * TTLS);
        assert_eq!(world.loss, None);
        assert_eq!(world.server.expires_at, expires_at);
        let extends = world.count(Operation::Extend) as u32;
        assert!((2 * TTLS..=10 * TTLS).contains(&extends), "{extends}");
    });
}

#[test]
fn a_short_adopted_lease_is_renewed_until_its_max_lifetime() {
    for_each_seed(|seed| {
        let world = World::new(seed, Faults::None);
        let ttl = world.timing.ttl;
        let mut world = world.with_existing_lease(ttl / 2);
        world.server.ends_at = world.now + ttl * 5;
        world.run(ttl * 4);
        assert!(world.granted_at.is_some() && world.loss.is_none());
        world.run(ttl * 2);
        assert!(world.loss.is_some());
        if world.timing.grace < ttl / 3 {
            assert_eq!(world.cause_of_loss(), Some(Loss::MaxLifetime));
        }
    });
}

#[test]
fn a_lease_that_has_ended_or_is_about_to_is_not_adopted() {
    for expected in [Loss::Ended, Loss::Requested, Loss::MaxLifetime] {
        let world = World::new(0, Faults::None);
        let Timing { ttl, grace, .. } = world.timing;
        let mut world = world.with_existing_lease(ttl);
        match expected {
            Loss::Requested => world.server.is_asked = true,
            Loss::MaxLifetime => world.server.ends_at = world.now + grace,
            _ => world.server.expires_at = world.now,
        }
        world.run(ttl);
        let result = world.machine.result();
        let is_expected =
            matches!(&result, Some(Err(Error::Lost { cause, .. })) if *cause == expected);
        assert!(is_expected, "{result:?}");
        assert_eq!(world.requests.len(), 1);
    }
}

#[test]
fn a_lease_that_was_handed_over_sends_nothing_and_ignores_late_responses() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, Faults::Unbounded);
        let ttl = world.timing.ttl;
        world.run(ttl * (1 + seed % 50) as u32 / 10);
        let may_succeed = world.machine.check(world.now).is_ok() && !world.server.is_asked;
        assert_eq!(world.hand_over().is_ok(), may_succeed);
        if !may_succeed {
            return;
        }
        assert!(world.hand_over().is_err());
        // The taker releases the lease, so the renewals in flight are refused.
        world.server.expires_at = world.now;
        while let Some(((at, _), event)) = world.events.pop_first() {
            world.now = at;
            world.handle(event);
            assert_matches!(world.machine.poll(at), Step::Done);
            assert!(world.machine.check(at).is_err());
            assert!(world.machine.work_deadline(at).is_ok());
        }
        world.machine.release(world.now);
        assert_eq!(world.machine.result(), Some(Ok(())));
        assert!(world.machine.work_deadline(world.now).is_err());
    });
}

#[test]
fn a_failed_hand_over_leaves_the_lease_held_unless_it_has_ended() {
    let mut world = World::new(0, Faults::None);
    let ttl = world.timing.ttl;
    world.run(ttl);
    let outage = Error::unavailable(Outage::Timeout, "a fault");
    assert_eq!(
        world.machine.hand_over(world.now, Err(outage.clone())),
        Err(outage)
    );
    world.run(ttl * TTLS);
    assert_eq!(world.loss, None);

    world.server.expires_at = world.now;
    assert!(world.hand_over().is_err());
    assert!(world.machine.work_deadline(world.now).is_err());
}

#[test]
fn an_adopted_lease_is_released_only_if_it_was_taken_over_while_held() {
    for_each_seed(|seed| {
        let world = World::new(seed, Faults::Unbounded);
        let ttl = world.timing.ttl;
        let mut world = world.with_existing_lease(ttl * (seed % 3) as u32);
        world.run(ttl * (seed % 23) as u32 / 10);
        let is_held = world.machine.check(world.now).is_ok();
        assert_eq!(world.machine.take_over(world.now).is_ok(), is_held);
        world.machine.release(world.now);
        match world.machine.poll(world.now) {
            Step::Send(request) => assert!(is_held && request.operation == Operation::Release),
            step => assert!(!is_held && matches!(step, Step::Done)),
        }
    });
}

#[test]
fn a_single_try_retries_only_quick_failures_that_may_concern_one_gateway() {
    for (cause, code, took, expected) in [
        (Outage::Proxy, None, MS, 3),
        (Outage::Connect, None, MS, 3),
        (Outage::Disconnected, None, MS, 3),
        (Outage::Gateway, Some("draining"), MS, 3),
        (Outage::Gateway, Some("no_quorum"), MS, 3),
        (Outage::Gateway, Some("overloaded"), MS, 1),
        (Outage::Gateway, Some("rate_limited"), MS, 1),
        (Outage::UntrustedCertificate, None, MS, 1),
        (Outage::Proxy, None, MS * 1500, 1),
        (Outage::Timeout, None, MS * 2000, 1),
    ] {
        let World {
            mut now, timing, ..
        } = World::new(0, Faults::None);
        let mut machine = Machine::new(now, timing, Some(Duration::ZERO), 0, 1);
        let (code, detail) = (code.map(String::from), String::new());
        let error = Error::Unavailable {
            cause,
            code,
            detail,
        };
        let mut acquires = 0;
        loop {
            match machine.poll(now) {
                Step::Send(request) => {
                    acquires += usize::from(request.operation == Operation::Acquire);
                    let (sent, result) = (now, Err(error.clone().into()));
                    now = now + took;
                    machine.on_response(
                        now,
                        Response {
                            request,
                            sent,
                            result,
                        },
                    );
                }
                Step::Wait(until) => now = until,
                Step::Done => break,
            }
        }
        assert_eq!(acquires, expected, "{error:?}");
        assert_eq!(machine.result(), Some(Err(error)));
    }
}
