//! A gateway asks a majority first. The other nodes get the lease later, by replication.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use redlockd::protocol::node::{Command, Reply};
use redlockd::protocol::{
    AcquireRequest, ErrorCode, FencingToken, InspectVote, LeaseBounds, LockKey, Mode, ReleaseError,
    Slot,
};
use tokio::time::Instant;

use super::fake_node::{FakeNode, Fate};
use super::{
    LOCK, MS, NODE_TIMEOUT, RELEASED, TTL, TestCluster, request, set_next_fate, ttl, wait_until,
};
use crate::support::{Caller, lease_id, lock_key};

/// Returns the number of nodes that got any command.
fn asked<const N: usize>(cluster: &TestCluster<N>) -> usize {
    cluster
        .nodes
        .iter()
        .filter(|node| !node.commands().is_empty())
        .count()
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_granted_by_a_majority_and_replicated_to_the_other_nodes() {
    let cluster = TestCluster::<5>::start().await;
    cluster.hold("first").await;
    assert_eq!((cluster.records().len(), asked(&cluster)), (3, 3));
    wait_until("every node has it", || cluster.records().len() == 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_replicated_record_expires_with_its_lease() {
    let cluster = TestCluster::<5>::start().await;
    cluster.hold("first").await;
    let begun = Instant::now();
    wait_until("every node has it", || cluster.records().len() == 5).await;
    assert!(begun.elapsed() < NODE_TIMEOUT, "{:?}", begun.elapsed());
    tokio::time::sleep((begun + TTL + 2 * MS).duration_since(Instant::now())).await;
    assert_eq!(cluster.records(), [0_usize; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_indeterminate_release_stops_late_replication() {
    let cluster = TestCluster::<5>::start().await;
    let token = cluster.hold("first").await;
    set_next_fate(&cluster.nodes, Fate::RequestLost);
    assert_eq!(
        cluster
            .release("first", Some(token))
            .await
            .unwrap_err()
            .code(),
        ErrorCode::Indeterminate
    );
    wait_until("it is released in the background", || {
        cluster.records().is_empty()
    })
    .await;
    tokio::time::sleep(TTL / 2).await;
    assert_eq!(cluster.acquires(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_released_at_once_is_not_replicated() {
    let cluster = TestCluster::<5>::start().await;
    let token = cluster.hold("first").await;
    assert_eq!(cluster.release("first", Some(token)).await, RELEASED);
    tokio::time::sleep(TTL / 2).await;
    assert_eq!((cluster.records().len(), asked(&cluster)), (0, 3));
    assert!(cluster.nodes.iter().all(|node| node.commands().len() <= 2));
}

#[tokio::test(start_paused = true)]
async fn a_refused_release_does_not_stop_late_replication() {
    let cluster = TestCluster::<5>::start().await;
    let token = cluster.hold("first").await;
    assert_matches!(
        cluster.release("first", Some(token - 1)).await,
        Err(ReleaseError::HeldNewer(_))
    );
    wait_until("every node has it", || cluster.records().len() == 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_release_asks_more_nodes_if_one_of_the_first_is_silent() {
    let cluster = TestCluster::<5>::start().await;
    let token = cluster.hold("first").await;
    let holders = cluster.records();
    cluster.nodes[holders[0]].always(Fate::RequestLost);
    let begun = Instant::now();
    assert_eq!(cluster.release("first", Some(token)).await, RELEASED);
    assert!(begun.elapsed() < NODE_TIMEOUT / 2, "{:?}", begun.elapsed());
    cluster.nodes[holders[0]].always(None);
    wait_until("the silent node has released it", || {
        cluster.records().is_empty()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn late_replication_includes_an_earlier_extend() {
    let cluster = TestCluster::<5>::start().await;
    cluster.hold("first").await;
    cluster
        .engine
        .extend(
            &lock_key(LOCK).into(),
            &lease_id("first"),
            ttl(2 * TTL),
            None,
        )
        .await
        .unwrap();
    tokio::time::sleep(TTL + TTL / 2).await;
    assert_eq!(cluster.records().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_release_after_a_retried_acquire_frees_every_node() {
    let cluster = TestCluster::<5>::start().await;
    let token = cluster.hold("first").await;
    assert_eq!(cluster.hold("first").await, token);
    tokio::time::sleep(MS).await;
    assert_eq!(cluster.release("first", Some(token)).await, RELEASED);
    assert_eq!(cluster.records(), [0_usize; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_is_not_asked_first() {
    let cluster = TestCluster::<5>::start().await;
    cluster.nodes[0].always(Fate::Late(30 * MS));
    let acquire = async |lock: String| {
        let begun = Instant::now();
        cluster.acquire_and_keep(request(&lock, None)).await;
        begun.elapsed()
    };
    for n in 0..10 {
        assert!(acquire(format!("learning/{n}")).await < 5 * MS);
        tokio::time::sleep(500 * MS).await;
    }
    for n in 0..10 {
        assert_eq!(acquire(format!("learnt/{n}")).await, Duration::ZERO);
        tokio::time::sleep(500 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn late_replication_does_not_revive_a_released_lease() {
    let cluster = TestCluster::<5>::start().await;
    let token = cluster.hold("first").await;
    let caller = Caller::new(LOCK, "first");
    let up_to = FencingToken::parse(&token.to_string()).unwrap().ballot();
    cluster
        .nodes
        .iter()
        .for_each(|node| assert!(node.execute(&caller.release(up_to)).is_ok()));
    wait_until("every node was asked", || asked(&cluster) == 5).await;
    assert_eq!(cluster.records(), [0_usize; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_delays_an_acquire_by_less_than_half_its_timeout() {
    let cluster = TestCluster::<5>::start().await;
    cluster.nodes[0].always(Fate::RequestLost);
    let begun = Instant::now();
    cluster.hold("first").await;
    assert!(begun.elapsed() < NODE_TIMEOUT / 2, "{:?}", begun.elapsed());
    tokio::time::sleep(NODE_TIMEOUT).await;
    // The node has timed out once, so it is no longer among the first to be asked.
    let begun = Instant::now();
    cluster.acquire_and_keep(request("another", None)).await;
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn the_nodes_take_turns_in_being_asked_first() {
    let cluster = TestCluster::<5>::start().await;
    for turn in 0..5 {
        let token = cluster.hold("first").await;
        assert_eq!(cluster.records().len(), 3, "turn {turn}");
        cluster.release("first", Some(token)).await.unwrap();
        tokio::time::sleep(1000 * MS).await;
    }
    let commands: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.commands().len())
        .collect();
    assert_eq!(commands, [6; 5]);
}

#[tokio::test(start_paused = true)]
async fn refusals_of_a_minority_do_not_refuse_a_lock() {
    let cluster = TestCluster::<5>::start().await;
    let other = Caller::new(LOCK, "other");
    cluster.nodes[..2]
        .iter()
        .for_each(|node| drop(node.execute(&other.acquire(node.ahead(Duration::ZERO)))));
    let begun = Instant::now();
    cluster.hold("first").await;
    // The other nodes are asked at once, without waiting for the hedge delay.
    assert_eq!((asked(&cluster), begun.elapsed()), (5, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_by_the_first_majority_is_final() {
    let cluster = TestCluster::<5>::start().await;
    let other = Caller::new(LOCK, "other");
    cluster
        .nodes
        .iter()
        .for_each(|node| drop(node.execute(&other.acquire(node.ahead(Duration::ZERO)))));
    assert!(cluster.acquire("first").await.is_err());
    assert_eq!(asked(&cluster), 3);
}

#[tokio::test(start_paused = true)]
async fn a_slot_is_replicated_to_every_node_at_once() {
    let cluster = TestCluster::<5>::start().await;
    let (semaphore, mode) = (
        LockKey::of_semaphore(&lock_key(LOCK)),
        Mode::Slot(Slot {
            number: 0,
            limit: 2,
        }),
    );
    let slot = AcquireRequest {
        mode,
        ..AcquireRequest::of(semaphore.clone(), None, ttl(TTL))
    };
    cluster.acquire_and_keep(slot).await;
    tokio::task::yield_now().await;
    let has_it = |node: &&Arc<FakeNode>| {
        node.execute(&Command::Inspect {
            key: semaphore.clone(),
        }) != Ok(Reply::Inspect(InspectVote::Free))
    };
    assert_eq!(cluster.nodes.iter().filter(has_it).count(), 5);
}

#[tokio::test(start_paused = true)]
async fn late_replication_respects_the_max_lifetime_of_a_lease() {
    let cluster = TestCluster::<5>::start().await;
    let bounds = LeaseBounds {
        max_lifetime: Some(TTL),
        ..LeaseBounds::default()
    };
    let bounded = AcquireRequest {
        bounds,
        ..request(LOCK, Some(lease_id("mine")))
    };
    cluster.acquire_and_keep(bounded).await;
    assert_eq!(cluster.records().len(), 3);
    // An extend replicates the lease first.
    cluster
        .engine
        .extend(
            &lock_key(LOCK).into(),
            &lease_id("mine"),
            ttl(2 * TTL),
            None,
        )
        .await
        .unwrap();
    wait_until("its copies are there", || cluster.records().len() == 5).await;
    for node in &cluster.nodes {
        let view = node.execute(&Command::Inspect {
            key: lock_key(LOCK),
        });
        let Ok(Reply::Inspect(InspectVote::Held { holder, .. })) = view else {
            panic!("not held: {view:?}")
        };
        assert!(holder.left.unwrap() <= TTL, "{holder:?}");
    }
}
