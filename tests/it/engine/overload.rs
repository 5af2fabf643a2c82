//! Many callers that use slow nodes through `LockService`.

use std::assert_matches;
use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redlockd::auth::Caller;
use redlockd::ops::audit::AuditLog;
use redlockd::protocol::node::Command;
use redlockd::protocol::{AcquireError, AcquireRequest, FencingToken, Locks, Mode};
use redlockd::service::{CallerLimits, Client, ExtendBy, LockService, ServiceError};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{Fate, MS, TTL, TestCluster, request, set_fate, ttl};
use crate::support::{lease_id, lock_key};

const SECOND: Duration = Duration::from_secs(1);
/// A response time that the manual calls harmless: below half of the timeout.
const SLOW: Fate = Fate::Late(Duration::from_millis(30));
/// Half of the engine's limit on waiting requests, as by default.
const WAITERS: usize = 500;

type Acquired = Result<FencingToken, ServiceError<AcquireError>>;

struct Gateway {
    cluster: TestCluster<3>,
    service: LockService,
}

impl Gateway {
    async fn start() -> Self {
        let cluster = TestCluster::start().await;
        let engine = Arc::clone(&cluster.engine);
        let metrics = Arc::clone(&engine.cluster.metrics);
        let limits = CallerLimits {
            locks: 10_000,
            waiters: WAITERS,
        };
        let service = LockService::new(engine, AuditLog::disabled(), metrics, limits);
        Self { cluster, service }
    }

    async fn with_slow_nodes() -> Self {
        let gateway = Self::start().await;
        set_fate(&gateway.cluster.nodes, SLOW);
        gateway
    }

    /// Returns the requests of a caller for a lock, under a lease id of its own.
    fn call(&self, caller: usize, lock: impl ToString) -> Call {
        let client = Client {
            left: Default::default(),
            caller: Caller::Anonymous,
            address: Ipv4Addr::from_bits(caller as u32).into(),
            request_id: None,
        };
        let request = request(&lock.to_string(), Some(lease_id(&format!("{caller}-"))));
        Call {
            service: self.service.clone(),
            client,
            request,
        }
    }

    /// Returns calls for different locks, which the callers make in turn.
    fn calls(&self, callers: usize, count: usize) -> Vec<Call> {
        (0..count)
            .map(|lock| self.call(lock % callers, lock))
            .collect()
    }

    fn is_overloaded(&self) -> bool {
        self.cluster.engine.cluster.metrics.overloaded.get() == 1
    }
}

/// Each request runs in a task, as those of a connection do.
#[derive(Clone)]
struct Call {
    service: LockService,
    client: Client,
    request: AcquireRequest,
}

impl Call {
    fn with(mut self, change: impl FnOnce(&mut AcquireRequest)) -> Self {
        change(&mut self.request);
        self
    }

    fn acquire(&self) -> JoinHandle<Acquired> {
        let call = self.clone();
        tokio::spawn(async move {
            let granted = call
                .service
                .acquire(&call.client, call.request, false)
                .await?;
            let token = granted.lease.grant.fencing_token;
            granted.keep();
            Ok(token)
        })
    }

    fn extend(&self) -> JoinHandle<Result<(), ()>> {
        let call = self.clone();
        tokio::spawn(async move {
            let (locks, lease) = (call.request.locks, call.request.lease.unwrap());
            let extend = call.service.extend(
                &call.client,
                &locks,
                &lease,
                ExtendBy::Given(ttl(TTL)),
                None,
            );
            extend.await.map(drop).map_err(drop)
        })
    }

    fn release(&self) -> JoinHandle<Result<bool, ()>> {
        let call = self.clone();
        tokio::spawn(async move {
            let (locks, lease) = (call.request.locks, call.request.lease.unwrap());
            let release = call.service.release(&call.client, locks, lease, None);
            release.await.map_err(drop)
        })
    }
}

async fn failures<T, E>(requests: impl IntoIterator<Item = JoinHandle<Result<T, E>>>) -> usize {
    let results = join_all(requests).await.into_iter().map(Result::unwrap);
    results.filter(Result::is_err).count()
}

fn finished<T>(requests: &[JoinHandle<T>]) -> usize {
    requests
        .iter()
        .filter(|request| request.is_finished())
        .count()
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_each_kind_of_request_from_many_callers_queues() {
    for callers in [1, 10, 250] {
        let gateway = Gateway::with_slow_nodes().await;
        let calls = gateway.calls(callers, 1000);
        let acquires = failures(calls.iter().map(Call::acquire)).await;
        sleep(SECOND).await;
        let extends = failures(calls.iter().map(Call::extend)).await;
        let releases = failures(calls.iter().map(Call::release)).await;
        let unknown = failures(calls.iter().map(Call::release)).await;
        assert_eq!(
            [acquires, extends, releases, unknown],
            [0; 4],
            "{callers} callers"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn two_busy_callers_do_not_keep_a_third_behind_their_backlog() {
    let gateway = Gateway::with_slow_nodes().await;
    let busy: Vec<_> = gateway.calls(2, 2000).iter().map(Call::acquire).collect();
    let third = (0..64).map(|lock| gateway.call(2, format!("third/{lock}")).acquire());
    assert_eq!(failures(third).await, 0);
    assert!(finished(&busy) < 500, "{}", finished(&busy));
    assert_eq!(failures(busy).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_ends_an_acquire_that_waits_behind_other_callers() {
    let gateway = Gateway::with_slow_nodes().await;
    let others: Vec<_> = gateway.calls(20, 1000).iter().map(Call::acquire).collect();
    let call = gateway.call(20, "unwanted");
    let acquire = call.acquire();
    sleep(MS).await;
    call.release();
    assert_matches!(
        acquire.await.unwrap(),
        Err(ServiceError::Failed(AcquireError::GivenUp))
    );
    assert_eq!(finished(&others), 0);
    assert_eq!(failures(others).await, 0);
    gateway
        .call(21, "unwanted")
        .acquire()
        .await
        .unwrap()
        .unwrap();
}

/// Callers arrive at 8,000 a second, whether or not earlier ones were served. The slow nodes cannot
/// keep up with that.
#[tokio::test(start_paused = true)]
async fn an_open_load_on_slow_nodes_is_reported_fails_no_holder_and_ends_with_the_fault() {
    let gateway = Gateway::start().await;
    let holders: Vec<_> = (0..10)
        .map(|caller| gateway.call(caller, format!("held/{caller}")))
        .collect();
    assert_eq!(failures(holders.iter().map(Call::acquire)).await, 0);
    set_fate(&gateway.cluster.nodes, Fate::Late(45 * MS));
    let (mut acquires, mut extends) = (Vec::new(), Vec::new());
    for (tick, calls) in gateway.calls(250, 16_000).chunks(160).enumerate() {
        if tick == 90 {
            assert!(gateway.is_overloaded());
            set_fate(&gateway.cluster.nodes, None);
        }
        acquires.extend(calls[1..].iter().map(Call::acquire));
        acquires.push(
            calls[0]
                .clone()
                .with(|request| request.wait = 5 * SECOND)
                .acquire(),
        );
        extends.push(holders[tick % holders.len()].extend());
        sleep(20 * MS).await;
    }
    assert_eq!(finished(&acquires), acquires.len());
    assert_eq!((failures(acquires).await, failures(extends).await), (0, 0));
    sleep(10 * SECOND).await;
    assert!(!gateway.is_overloaded());
}

#[tokio::test(start_paused = true)]
async fn readers_that_sleep_do_not_delay_other_locks_and_are_all_served() {
    let gateway = Gateway::start().await;
    let reader = gateway
        .call(0, "k")
        .with(|request| (request.mode, request.lease) = (Mode::Shared, None));
    reader.acquire().await.unwrap().unwrap();
    let writer = gateway.call(1, "k").with(|request| request.wait = SECOND);
    writer.acquire().await.unwrap().unwrap_err();
    let readers: Vec<_> = (0..200).map(|_| reader.acquire()).collect();
    gateway.call(0, "free").acquire().await.unwrap().unwrap();
    assert_eq!(finished(&readers), 0);
    assert_eq!(failures(readers).await, 0);
}

#[tokio::test(start_paused = true)]
async fn readers_that_sleep_keep_no_permit_before_or_between_their_forecasts() {
    let gateway = Gateway::start().await;
    let reader = gateway
        .call(0, "k")
        .with(|request| (request.mode, request.lease) = (Mode::Shared, None));
    reader.acquire().await.unwrap().unwrap();
    let writer = gateway.call(1, "k").with(|request| request.wait = SECOND);
    writer.acquire().await.unwrap().unwrap_err();
    let readers: Vec<_> = (0..200).map(|_| reader.acquire()).collect();
    for lock in ["before", "between"] {
        let asked = Instant::now();
        gateway.call(0, lock).acquire().await.unwrap().unwrap();
        assert!(asked.elapsed() < 10 * MS, "{:?}", asked.elapsed());
        sleep(320 * MS).await;
    }
    assert_eq!(finished(&readers), 0);
}

#[tokio::test(start_paused = true)]
async fn the_long_polls_and_waiters_of_one_caller_leave_half_of_the_limit_to_others() {
    let gateway = Gateway::start().await;
    let held = gateway.calls(1, WAITERS);
    let mut polls = Vec::new();
    for (lock, call) in held.into_iter().enumerate() {
        let token = call.acquire().await.unwrap().unwrap();
        polls.push(tokio::spawn(async move {
            let (locks, until) = (
                Locks::from(lock_key(&lock.to_string())),
                Instant::now() + TTL,
            );
            call.service
                .wait_for_notice(&call.client, &locks, token, until)
                .await;
        }));
    }
    sleep(MS).await;
    assert_eq!(finished(&polls), 0);
    for caller in [0, 1] {
        let wait = |request: &mut AcquireRequest| (request.wait, request.lease) = (TTL, None);
        let waiters: Vec<_> = (0..WAITERS)
            .map(|lock| gateway.call(caller, lock).with(wait).acquire())
            .collect();
        sleep(MS).await;
        assert_eq!(finished(&waiters), 0, "caller {caller}");
    }
    assert_eq!(finished(&polls), WAITERS);
}

#[tokio::test(start_paused = true)]
async fn waiters_that_try_together_need_the_permits_of_their_caller() {
    let gateway = Gateway::with_slow_nodes().await;
    let waiting_reader = |request: &mut AcquireRequest| {
        (request.mode, request.lease, request.wait) = (Mode::Shared, None, 10 * SECOND)
    };
    let calls: Vec<_> = (0..400)
        .map(|n| gateway.call(0, n % 4).with(waiting_reader).acquire())
        .collect();
    let mut most = 0;
    while finished(&calls) < calls.len() {
        sleep(MS).await;
        let commands = gateway
            .cluster
            .nodes
            .iter()
            .flat_map(|node| node.commands());
        let attempts: HashSet<_> = commands
            .filter_map(|command| match command {
                Command::Acquire(acquire) => Some(acquire.lease),
                _ => None,
            })
            .collect();
        most = most.max(attempts.len() - finished(&calls));
    }
    // The first request of each queue needs no permit.
    assert!((32..=64 + 4).contains(&most), "{most}");
    assert_eq!(failures(calls).await, 0);
}
