//! Which of its free locks a waiting set reserves.

use std::sync::Arc;
use std::time::Duration;

use redlockd::engine::Engine;
use redlockd::protocol::{AcquireError, AcquireRequest, Locks};
use tokio::time::{Instant, sleep};

use super::ordering::{SECOND, start};
use super::passing::within;
use super::{MS, RELEASED, TestCluster, request, ttl};
use crate::support::{lease_id, lock_key};

impl TestCluster<3> {
    /// Starts a set of the locks a to d, which has waited long enough to reserve for 30 s.
    async fn start_old_set(&self) {
        let set = AcquireRequest {
            locks: Locks::of_set(["a", "b", "c", "d"].map(lock_key).into()),
            wait: 100 * SECOND,
            waited: 600 * SECOND,
            ..request("a", Some(lease_id("set")))
        };
        start(&self.engine, set).await;
    }

    async fn begin_job(&self, lock: &str) {
        let job = AcquireRequest {
            ttl: ttl(300 * SECOND),
            ..request(lock, Some(lease_id(lock)))
        };
        self.acquire_and_keep(job).await;
    }

    async fn end_job(&self, lock: &str) {
        let release = self
            .engine
            .release(lock_key(lock).into(), lease_id(lock), None, None);
        assert_eq!(release.await.result, RELEASED);
        sleep(SECOND).await;
    }

    /// Returns whether a try is refused for the first lock of the set, and for the last.
    async fn reserved_ends(&self) -> [bool; 2] {
        let is_reserved = async |lock| match self.engine.acquire(request(lock, None)).await {
            Ok(_) => false,
            Err(AcquireError::Reserved(_)) => true,
            Err(error) => panic!("{lock}: {error:?}"),
        };
        [is_reserved("a").await, is_reserved("d").await]
    }
}

/// A refusal names only the first lock that is held.
#[tokio::test(start_paused = true)]
async fn a_set_reserves_nothing_if_a_later_lock_has_a_leader() {
    for (age, is_reserved) in [(SECOND, true), (60 * SECOND, false)] {
        let cluster = TestCluster::<3>::start().await;
        cluster.begin_job("c").await;
        sleep(age).await;
        cluster.begin_job("b").await;
        cluster.start_old_set().await;
        assert_eq!(cluster.reserved_ends().await, [is_reserved, false]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_end_of_a_long_job_waits_a_moment_for_the_retry_of_a_set() {
    for (age, may_retry, delay) in [
        (40 * SECOND, true, 100 * MS),
        (40 * SECOND, false, Duration::ZERO),
        (20 * SECOND, true, Duration::ZERO),
    ] {
        let cluster = TestCluster::<3>::start().await;
        cluster.begin_job("b").await;
        sleep(age).await;
        let set = AcquireRequest {
            locks: Locks::of_set(["a", "b"].map(lock_key).into()),
            wait: 10 * SECOND,
            ..request("a", may_retry.then(|| lease_id("set")))
        };
        let later = async {
            sleep(5 * SECOND).await;
            let waiter = within(10 * SECOND, request("b", None));
            cluster.acquire_and_keep(waiter).await;
            Instant::now()
        };
        let ending = async {
            assert!(cluster.engine.acquire(set).await.is_err());
            let ended = Instant::now();
            cluster.end_job("b").await;
            ended
        };
        let (granted, ended) = tokio::join!(later, ending);
        let idle = granted - ended;
        assert!((delay..delay + 20 * MS).contains(&idle), "{idle:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_does_not_reverse_again_for_a_holder_from_before_its_reversal() {
    let cluster = TestCluster::<3>::start().await;
    cluster.begin_job("b").await;
    sleep(10 * SECOND).await;
    cluster.begin_job("c").await;
    cluster.start_old_set().await;
    assert_eq!(cluster.reserved_ends().await, [true, false]);

    // The reservations run out behind b, so the set reverses its direction.
    sleep(20 * SECOND).await;
    cluster.end_job("b").await;
    assert_eq!(cluster.reserved_ends().await, [false, true]);

    // They also run out behind c, whose holder the first direction may have delayed.
    sleep(10 * SECOND).await;
    assert_eq!(cluster.reserved_ends().await, [false, false]);
    cluster.begin_job("b").await;
    cluster.end_job("c").await;
    assert_eq!(cluster.reserved_ends().await, [false, true]);
}

/// Waits for the set of a, b and c in requests of this length, through each gateway in turn. Returns
/// how long that has taken.
async fn wait_for_set(gateways: &[Arc<Engine>], wait: Duration) -> Duration {
    // The first jobs come before it.
    sleep(100 * MS).await;
    let started = Instant::now();
    for gateway in gateways.iter().cycle() {
        let set = AcquireRequest {
            locks: Locks::of_set(["a", "b", "c"].map(lock_key).into()),
            wait,
            waited: started.elapsed(),
            ..request("a", Some(lease_id("set")))
        };
        if gateway.acquire(set).await.is_ok() {
            break;
        }
    }
    started.elapsed()
}

/// Runs one job after the other on a lock. Each asks before the last one ends, and reports that it
/// has `waited` so long.
async fn run_jobs(engine: &Engine, lock: &str, job: Duration, waited: impl Fn(u32) -> Duration) {
    let ask = |number: u32| {
        engine.acquire(AcquireRequest {
            ttl: ttl(300 * SECOND),
            wait: 300 * SECOND,
            waited: waited(number),
            ..request(lock, Some(lease_id(&format!("{lock}{number}"))))
        })
    };
    let mut lease = ask(0).await.unwrap();
    for number in 1..=u32::MAX {
        sleep(job - 300 * MS).await;
        let releasing = async {
            sleep(300 * MS).await;
            drop(lease);
        };
        lease = tokio::join!(ask(number), releasing).0.unwrap();
    }
}

async fn three_gateways(cluster: &TestCluster<3>) -> [Arc<Engine>; 3] {
    let (second, third) = (cluster.start_another().await, cluster.start_another().await);
    [Arc::clone(&cluster.engine), second, third]
}

#[tokio::test(start_paused = true)]
async fn holders_that_keep_passing_a_set_leave_its_free_locks_alone_in_every_gateway() {
    for (wait, job) in [(15, 2), (1, 2), (5, 12), (200, 2)] {
        let cluster = TestCluster::<3>::start().await;
        let gateways = three_gateways(&cluster).await;
        let trying = async {
            let mut seconds = String::new();
            for gateway in gateways.iter().cycle().take(180) {
                sleep(SECOND).await;
                // The set reserves one of the two, depending on its direction.
                let is_granted = gateway.acquire(request("a", None)).await.is_ok()
                    && gateway.acquire(request("c", None)).await.is_ok();
                seconds.push(if is_granted { '.' } else { 'r' });
            }
            seconds
        };
        let seconds = tokio::select! {
            biased;
            () = run_jobs(&gateways[1], "b", job * SECOND, |_| 3600 * SECOND) => unreachable!(),
            _ = wait_for_set(&gateways, wait * SECOND) => panic!("the set was not passed"),
            seconds = trying => seconds,
        };
        let reserved = seconds.matches('r').count();
        assert!((45..=95).contains(&reserved), "{wait}, {job}: {seconds}");
        assert!(
            !seconds.contains(&"r".repeat(32)),
            "{wait}, {job}: {seconds}"
        );
        assert!(
            seconds.contains(&".".repeat(29)),
            "{wait}, {job}: {seconds}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_that_is_passed_once_is_served_within_the_advised_wait() {
    for (job, passer) in [1, 3, 8, 14, 20, 26]
        .into_iter()
        .flat_map(|job| (1..4 + 8 / job).map(move |n| (job, n)))
    {
        let cluster = TestCluster::<3>::start().await;
        let (gateways, job) = (three_gateways(&cluster).await, job * SECOND);
        let on_b = async {
            sleep(job / 2).await;
            let waited = |number| 3600 * SECOND * u32::from(number == passer);
            run_jobs(&gateways[2], "b", job, waited).await;
        };
        let set = async {
            sleep(job).await;
            wait_for_set(&gateways, 5 * SECOND).await
        };
        let waited = tokio::select! {
            biased;
            () = run_jobs(&gateways[1], "a", job, |_| Duration::ZERO) => unreachable!(),
            () = on_b => unreachable!(),
            waited = set => waited,
        };
        // Two long jobs outlast the reservations, so the set pauses.
        let pause = (30 * SECOND + job) * u32::from(job > 15 * SECOND);
        let advised = 15 * SECOND + 4 * job + pause;
        assert!(
            waited <= advised,
            "{waited:?} with jobs of {job:?}, {passer}"
        );
    }
}
