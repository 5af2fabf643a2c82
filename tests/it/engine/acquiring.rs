//! Acquires on failing nodes, and the cleanup of the records that they leave behind.

use std::assert_matches;
use std::time::Duration;

use redlockd::protocol::node::Command;
use redlockd::protocol::{AcquireError, ErrorCode, QuorumError};
use tokio::time::{Instant, timeout};

use super::fake_node::Fate;
use super::{LOCK, MS, NODE_TIMEOUT, TestCluster, set_fate, set_next_fate, wait_until};
use crate::support::Caller;

/// Returns the error of an acquire that must fail.
async fn refused<const N: usize>(cluster: &TestCluster<N>, lease: &str) -> AcquireError {
    cluster
        .acquire(lease)
        .await
        .map(|_| ())
        .expect_err("it was granted")
}

fn votes(error: QuorumError) -> Vec<&'static str> {
    error
        .votes
        .into_iter()
        .map(|vote| vote.vote.as_str())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_majority_grants_and_the_votes_are_counted() {
    let cluster = TestCluster::<5>::start().await;
    set_fate(&cluster.nodes[..2], Fate::Down);
    let acquired = cluster.acquire("first").await.unwrap();
    assert_eq!(acquired.grant.granted, 3);
    acquired.keep();
    assert_eq!(cluster.records(), [2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn an_acquire_of_a_held_lock_fails_and_names_the_holder() {
    let cluster = TestCluster::<3>::start().await;
    let token = cluster.hold("first").await;
    match refused(&cluster, "second").await {
        AcquireError::Held(holder) => {
            assert_eq!(holder.ballot.map(|ballot| ballot.micros()), Some(token))
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(cluster.hold("first").await, token);
}

#[tokio::test(start_paused = true)]
async fn an_acquire_without_a_quorum_fails_and_leaves_no_lock() {
    let cluster = TestCluster::<5>::start().await;
    set_fate(&cluster.nodes[..3], Fate::Down);
    match refused(&cluster, "first").await {
        AcquireError::Quorum(error) => {
            assert_eq!(error.required, 3);
            assert_eq!(votes(error)[..3], ["unreachable"; 3]);
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(cluster.records(), [0_usize; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_acquire_is_indeterminate_if_most_nodes_are_silent() {
    let cluster = TestCluster::<3>::start().await;
    set_fate(&cluster.nodes, Fate::RequestLost);
    let asked = Instant::now();
    match refused(&cluster, "first").await {
        // The outcome is decided without the third node, so its vote is still pending.
        AcquireError::Quorum(error) => {
            assert_eq!(votes(error), ["silent", "silent", "pending"])
        }
        other => panic!("{other:?}"),
    }
    assert!(
        asked.elapsed() <= NODE_TIMEOUT + 2 * MS,
        "{:?}",
        asked.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn three_slow_rounds_end_within_three_deadlines() {
    let cluster = TestCluster::<3>::start().await;
    let stale = || {
        Fate::Says(Ok(redlockd::protocol::node::Reply::Acquire(
            redlockd::protocol::AcquireVote::Stale {
                floor: cluster.nodes[0].ahead(MS),
            },
        )))
    };
    set_fate(&cluster.nodes[..2], stale());
    cluster.nodes[2].always(Fate::RequestLost);
    let asked = Instant::now();
    assert_eq!(refused(&cluster, "first").await, AcquireError::Undecided);
    assert!(
        asked.elapsed() <= 3 * (NODE_TIMEOUT + 2 * MS),
        "{:?}",
        asked.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_acquire_is_undone() {
    let cluster = TestCluster::<3>::start().await;
    set_next_fate(&cluster.nodes, Fate::Late(50 * MS));
    assert!(timeout(10 * MS, cluster.acquire("first")).await.is_err());
    wait_until("every node got a cancel", || {
        cluster.nodes.iter().all(|node| node.cancels() == 1)
    })
    .await;
    assert_eq!(cluster.records(), [0_usize; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_grant_is_undone_unless_it_is_kept() {
    let cluster = TestCluster::<3>::start().await;
    drop(cluster.acquire("first").await);
    wait_until("it is undone", || cluster.records().is_empty()).await;
    cluster.hold("second").await;
    wait_until("every node has it", || cluster.records() == [0, 1, 2]).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.records(), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_late_vote_for_a_failed_acquire_is_undone() {
    let cluster = TestCluster::<3>::start().await;
    cluster.nodes[2].always(Fate::Down);
    cluster.hold("first").await;
    cluster.nodes[2].always(None);
    set_next_fate(&cluster.nodes[..2], Fate::Late(5 * MS));
    cluster.nodes[2].next(Fate::Late(60 * MS));
    let asked = Instant::now();
    assert_matches!(refused(&cluster, "second").await, AcquireError::Held(_));
    assert!(asked.elapsed() < 60 * MS, "{:?}", asked.elapsed());
    wait_until("the late node got a cancel", || {
        cluster.nodes[2].cancels() == 1
    })
    .await;
    assert_eq!(cluster.records(), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn lost_replies_are_undone() {
    let cluster = TestCluster::<3>::start().await;
    set_next_fate(&cluster.nodes[..2], Fate::ReplyLost);
    assert_eq!(
        refused(&cluster, "first").await.code(),
        ErrorCode::Indeterminate
    );
    wait_until("it is undone", || cluster.records().is_empty()).await;
    cluster.hold("first").await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_cancel_is_retried_until_the_node_replies() {
    let cluster = TestCluster::<3>::start().await;
    for node in &cluster.nodes[..2] {
        node.next(Fate::ReplyLost);
        node.always(Fate::RequestLost);
    }
    assert_eq!(
        refused(&cluster, "first").await.code(),
        ErrorCode::Indeterminate
    );
    cluster.nodes[..2]
        .iter()
        .for_each(|node| node.set_down(true));
    wait_until("the nodes are skipped", || {
        cluster.states()[..2] == ["down"; 2]
    })
    .await;
    assert_eq!(cluster.records(), [0, 1]);
    for node in &cluster.nodes[..2] {
        node.always(None);
        node.set_down(false);
    }
    wait_until("it is undone", || cluster.records().is_empty()).await;
    wait_until("nothing is left to do", || {
        cluster.nodes.iter().all(|node| node.cancels() > 0)
    })
    .await;
    cluster.engine.settled().await;
}

#[tokio::test(start_paused = true)]
async fn a_round_after_a_stale_ballot_goes_above_its_floor() {
    let cluster = TestCluster::<3>::start().await;
    // Another gateway, whose clock is 300 ms ahead, has held and released the lock.
    let other = Caller::new(LOCK, "other");
    let floor = cluster.nodes[0].ahead(300 * MS);
    for node in &cluster.nodes {
        node.execute(&other.acquire(floor)).unwrap();
        node.execute(&other.release(floor)).unwrap();
    }
    let token = cluster.hold("first").await;
    assert!(floor.micros() < token);
    let ballot = |command| match command {
        Command::Acquire(acquire) => Some(acquire.ballot.micros()),
        _ => None,
    };
    // Takes the ballots from the node that was asked in both rounds.
    let ballots = cluster
        .nodes
        .iter()
        .map(|node| {
            node.commands()
                .into_iter()
                .filter_map(ballot)
                .collect::<Vec<_>>()
        })
        .max_by_key(Vec::len)
        .unwrap();
    assert_eq!(ballots.len(), 2);
    assert!(ballots[0] <= floor.micros());
    assert_eq!(ballots[1], token);
}

#[tokio::test(start_paused = true)]
async fn a_retried_acquire_gets_the_same_token_and_survives_the_undo_of_the_first() {
    let cluster = TestCluster::<3>::start().await;
    let first = cluster.acquire("first").await.unwrap();
    wait_until("every node has it", || cluster.records() == [0, 1, 2]).await;
    let again = cluster.acquire("first").await.unwrap();
    assert_eq!(again.grant.fencing_token, first.grant.fencing_token);
    assert!(again.grant.replayed);
    again.keep();
    drop(first);
    wait_until("the first is undone", || {
        cluster.nodes.iter().all(|node| node.cancels() == 1)
    })
    .await;
    assert_eq!(cluster.records(), [0, 1, 2]);
}
