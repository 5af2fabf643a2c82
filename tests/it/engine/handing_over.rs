//! A release and the next grant of the same gateway share one batch.

use std::time::Duration;

use redlockd::protocol::node::Command;
use redlockd::protocol::{AcquireRequest, Locks, Mode};
use tokio::time::{Instant, sleep};

use super::ordering::{slot, start, waits};
use super::{LOCK, MS, RELEASED, TestCluster};
use crate::support::{lease_id, lock_key};

fn set(lease: &str) -> AcquireRequest {
    AcquireRequest {
        locks: Locks::of_set([LOCK, "other"].map(lock_key).into()),
        ..waits(lease)
    }
}

#[tokio::test(start_paused = true)]
async fn each_node_gets_one_batch_for_the_release_and_the_grant() {
    for (holder, next) in [
        (waits("holder"), waits("next")),
        (
            waits("holder"),
            AcquireRequest {
                mode: Mode::Shared,
                ..waits("next")
            },
        ),
        (set("holder"), set("next")),
        (slot("holder", 1), slot("next", 1)),
    ] {
        let cluster = TestCluster::<3>::start().await;
        let locks = holder.locks.clone();
        cluster.acquire_and_keep(holder).await;
        let waiter = start(&cluster.engine, next.clone()).await;
        let before = cluster.nodes.each_ref().map(|node| node.batches().len());
        let release = cluster
            .engine
            .release(locks, lease_id("holder"), None, None);
        assert_eq!(release.await.result, RELEASED);
        waiter.await.unwrap().unwrap();
        let batches = cluster.nodes.iter().zip(before);
        let shared = batches.filter(|(node, before)| {
            matches!(
                node.batches()[*before][..],
                [Command::Release { .. }, Command::Acquire(_)]
            )
        });
        assert!(shared.count() >= 2, "{next:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_goes_out_at_once_if_the_next_waiter_leaves() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    let mut waiter = Box::pin(cluster.engine.acquire(waits("next")));
    tokio::select! {
        _ = &mut waiter => unreachable!(),
        () = sleep(200 * MS) => {}
    }
    let asked = Instant::now();
    let (released, ()) = tokio::join!(cluster.release("holder", None), async { drop(waiter) });
    assert_eq!((released, asked.elapsed().as_millis()), (RELEASED, 0));
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_wait_for_a_request_that_is_not_asleep() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    let (queues, key) = (&cluster.engine.queues, lock_key(LOCK));
    let _busy = queues.join(&key, None, None, Mode::Exclusive, Duration::ZERO);
    let asked = Instant::now();
    assert_eq!(cluster.release("holder", None).await, RELEASED);
    assert_eq!(asked.elapsed(), Duration::ZERO);
}
