//! Which of its free locks a waiting set reserves.

use std::time::Duration;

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
