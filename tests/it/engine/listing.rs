//! The commands that listing locks sends to the nodes.

use std::time::Duration;

use redlockd::protocol::KeyPrefix;
use redlockd::protocol::node::Command;

use super::fake_node::Fate;
use super::{LOCK, TestCluster, request, wait_until};
use crate::support::Caller;

/// Returns the number of locks on all pages.
async fn list_all(cluster: &TestCluster<5>) -> usize {
    let (prefix, mut cursor, mut count) = (KeyPrefix::of_locks(""), None::<String>, 0);
    loop {
        let page = cluster
            .engine
            .lister
            .list(&prefix, cursor.as_deref(), 1000)
            .await;
        let page = page.unwrap();
        count += page.locks.len();
        cursor = page.next;
        if cursor.is_none() {
            return count;
        }
    }
}

/// Returns the nodes that were asked for the holders of several locks.
fn viewed(cluster: &TestCluster<5>) -> Vec<usize> {
    let is_view = |command: &Command| matches!(command, Command::View { .. });
    let was_asked = |node: &usize| cluster.nodes[*node].commands().iter().any(is_view);
    (0..5).filter(was_asked).collect()
}

#[tokio::test(start_paused = true)]
async fn only_the_scanned_nodes_are_asked_whichever_majority_has_its_turn() {
    let cluster = TestCluster::<5>::start().await;
    cluster.hold("first").await;
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(list_all(&cluster).await, 1);
    }
    assert_eq!(viewed(&cluster), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_other_nodes_are_asked_if_the_scanned_ones_disagree() {
    let cluster = TestCluster::<5>::start().await;
    let other = Caller::new(LOCK, "other");
    let acquire = other.acquire(cluster.nodes[0].ahead(Duration::ZERO));
    for node in &cluster.nodes[2..] {
        node.execute(&acquire).unwrap();
    }
    assert_eq!(list_all(&cluster).await, 1);
    assert_eq!(viewed(&cluster), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn no_command_of_a_list_covers_more_than_256_locks() {
    let cluster = TestCluster::<5>::start().await;
    for number in (0..1200).map(|number| number.to_string()) {
        cluster.acquire_and_keep(request(&number, None)).await;
    }
    let is_copied = || cluster.nodes.iter().all(|node| node.holds("1199"));
    wait_until("every node has them", is_copied).await;
    assert_eq!(list_all(&cluster).await, 1200);
    let commands = cluster.nodes.iter().flat_map(|node| node.commands());
    let sizes = commands.filter_map(|command| match command {
        Command::Scan { limit, .. } => Some(limit),
        Command::View { keys } | Command::Has { keys } => Some(keys.len()),
        _ => None,
    });
    assert!(sizes.max().is_some_and(|largest| largest <= 256));
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_listed_if_its_copy_reaches_a_node_after_the_scan() {
    for others in [0, 8] {
        let cluster = TestCluster::<5>::start().await;
        for number in (0..others).map(|number| number.to_string()) {
            cluster.acquire_and_keep(request(&number, None)).await;
        }
        let acquire = Caller::new(LOCK, "other").acquire(cluster.nodes[0].ahead(Duration::ZERO));
        for node in &cluster.nodes[1..4] {
            node.execute(&acquire).unwrap();
        }
        cluster.nodes[1].always(Fate::Late(Duration::from_millis(10)));
        let copy = async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            let is_scan = |command: &Command| matches!(command, Command::Scan { .. });
            assert!(cluster.nodes[0].commands().iter().any(is_scan));
            cluster.nodes[0].execute(&acquire).unwrap();
        };
        let prefix = KeyPrefix::of_locks("");
        let (page, ()) = tokio::join!(cluster.engine.lister.list(&prefix, None, 10), copy);
        let page = page.unwrap();
        assert_eq!((page.locks.len(), page.next), (others + 1, None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_nearly_full_page_leaves_the_locks_of_other_nodes_to_the_next() {
    let cluster = TestCluster::<5>::start().await;
    for number in 0..1100 {
        let caller = Caller::new(&number.to_string(), "other");
        let acquire = caller.acquire(cluster.nodes[0].ahead(Duration::ZERO));
        for node in cluster.nodes.iter().skip(usize::from(number >= 900)) {
            node.execute(&acquire).unwrap();
        }
    }
    let prefix = KeyPrefix::of_locks("");
    let page = cluster
        .engine
        .lister
        .list(&prefix, None, 1000)
        .await
        .unwrap();
    assert!(page.locks.len() <= 1000);
    assert_eq!(list_all(&cluster).await, 1100);
}

#[tokio::test(start_paused = true)]
async fn several_pages_list_a_lock_once_whose_copy_is_on_its_way() {
    let cluster = TestCluster::<5>::start().await;
    for number in (0..1500).map(|number| format!("z{number}")) {
        cluster.acquire_and_keep(request(&number, None)).await;
    }
    let acquire = Caller::new(LOCK, "other").acquire(cluster.nodes[0].ahead(Duration::ZERO));
    for node in &cluster.nodes[1..4] {
        node.execute(&acquire).unwrap();
    }
    cluster.nodes[1].always(Fate::Late(Duration::from_millis(10)));
    let copy = async {
        tokio::time::sleep(Duration::from_millis(40)).await;
        cluster.nodes[0].execute(&acquire).unwrap();
    };
    assert_eq!(tokio::join!(list_all(&cluster), copy).0, 1501);
}

#[tokio::test(start_paused = true)]
async fn a_list_of_one_page_does_not_wait_for_copies() {
    let cluster = TestCluster::<5>::start().await;
    cluster.hold("first").await;
    let began = tokio::time::Instant::now();
    assert_eq!(list_all(&cluster).await, 1);
    assert_eq!(began.elapsed(), Duration::ZERO);
}
