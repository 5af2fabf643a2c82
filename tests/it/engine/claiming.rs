//! What a gateway tells its peers about a request, and when.

use std::time::Duration;

use redlockd::protocol::AcquireRequest;
use tokio::time::{Instant, sleep, timeout};

use super::fake_node::Fate;
use super::ordering::{SECOND, slot, start, waits};
use super::passing::{PEER, once, reader};
use super::{LOCK, MS, TestCluster, set_fate};

/// Returns the messages that are published until `work` is done, and in a further `time`.
async fn messages(cluster: &TestCluster<3>, work: impl Future, time: Duration) -> String {
    let mut published = cluster.nodes[0].subscribe();
    work.await;
    sleep(time).await;
    let messages = std::iter::from_fn(|| published.try_recv().ok());
    messages.map(|message| message.text + "\n").collect()
}

#[tokio::test(start_paused = true)]
async fn only_a_request_for_a_lock_that_has_waited_before_claims_it_before_its_attempt() {
    for (request, waited_ms, claims) in [
        (waits("a"), 5, true),
        (waits("a"), 0, false),
        (slot("a", 1), 5, false),
    ] {
        let cluster = TestCluster::<3>::start().await;
        sleep(SECOND).await;
        set_fate(&cluster.nodes, Fate::Late(10 * MS));
        let request = AcquireRequest {
            waited: waited_ms * MS,
            ..request
        };
        let sent = messages(&cluster, cluster.acquire_and_keep(request), MS).await;
        assert_eq!(sent.contains("claims"), claims, "{sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_makes_no_claim_because_of_the_readers_of_a_peer() {
    let cluster = TestCluster::<3>::start().await;
    cluster.claim("shared", 1).await;
    set_fate(&cluster.nodes, Fate::Late(10 * MS));
    let sent = messages(&cluster, cluster.acquire_and_keep(reader("a")), 50 * MS).await;
    assert_eq!(sent, "");
}

#[tokio::test(start_paused = true)]
async fn peers_learn_that_a_retry_was_served_at_once() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    let brief = timeout(5 * MS, cluster.engine.acquire(waits("client")));
    assert!(brief.await.is_err());
    cluster.release("holder", None).await.unwrap();
    let sent = messages(&cluster, cluster.acquire_and_keep(waits("client")), SECOND).await;
    assert!(sent.contains("served"), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_try_costs_no_message() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    let tries = async {
        for lease in ["a", "b", "c"] {
            assert!(cluster.engine.acquire(once(waits(lease))).await.is_err());
        }
    };
    assert_eq!(messages(&cluster, tries, SECOND).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_peer_with_a_claim_learns_when_a_release_begins_and_when_it_is_complete() {
    for (is_claimed, expected) in [(true, 2), (false, 0)] {
        let cluster = TestCluster::<3>::start().await;
        cluster.hold("holder").await;
        if is_claimed {
            cluster.claim("", 1).await;
        }
        let sent = messages(&cluster, cluster.release("holder", None), MS).await;
        let count = sent.matches(&format!("free {LOCK}")).count();
        assert_eq!(count, expected, "{sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn peers_learn_at_once_that_a_writer_has_arrived_behind_a_reader() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    let _reader = start(&cluster.engine, reader("reader")).await;
    sleep(200 * MS).await;
    let writing = timeout(5 * MS, cluster.engine.acquire(waits("writer")));
    let sent = messages(&cluster, writing, Duration::ZERO).await;
    assert!(sent.contains("\tfalse\texclusive"), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn peers_learn_at_once_that_a_writer_has_left_from_behind_a_reader() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    cluster.claim("", 10).await;
    let _reader = start(&cluster.engine, reader("reader")).await;
    let writer = start(&cluster.engine, waits("writer")).await;
    let sent = messages(&cluster, async { writer.abort() }, MS).await;
    assert!(sent.contains("\ttrue\tshared"), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn a_try_keeps_its_lock_if_a_waiter_arrives_during_its_attempt() {
    let cluster = TestCluster::<3>::start().await;
    set_fate(&cluster.nodes, Fate::Late(10 * MS));
    let trying = timeout(15 * MS, cluster.acquire_and_keep(once(waits("try"))));
    let waiting = async {
        sleep(MS).await;
        let _ = timeout(20 * MS, cluster.engine.acquire(waits("waiter"))).await;
    };
    assert!(tokio::join!(trying, waiting).0.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_try_takes_a_lock_whose_queue_has_stopped_moving_just_before() {
    let cluster = TestCluster::<3>::start().await;
    cluster.claim("exclusive 0\tgranted", 1).await;
    sleep(10 * MS).await;
    let trying = cluster.acquire_and_keep(once(waits("try")));
    assert!(timeout(270 * MS, trying).await.is_ok());
    assert_eq!(cluster.nodes.each_ref().map(|node| node.cancels()), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_without_wait_is_refused_behind_a_writer_that_has_just_arrived() {
    let cluster = TestCluster::<3>::start().await;
    let other = cluster.start_another().await;
    cluster.acquire_and_keep(reader("first")).await;
    sleep(SECOND).await;
    let reading = async {
        sleep(5 * MS).await;
        timeout(MS, cluster.engine.acquire(once(reader("try")))).await
    };
    let writing = timeout(10 * MS, other.acquire(waits("writer")));
    assert!(matches!(tokio::join!(reading, writing).0, Ok(Err(_))));
}

#[tokio::test(start_paused = true)]
async fn only_a_claim_that_promises_a_repeat_expires_early() {
    for (flags, lifetime_ms) in [("\tyoung", 100), ("", 1200)] {
        let cluster = TestCluster::<3>::start().await;
        sleep(SECOND).await;
        cluster.nodes[0].publish(&format!(
            "{PEER} claims \n{LOCK}\t5\tfalse\texclusive 0{flags}"
        ));
        let asked = Instant::now();
        sleep(MS).await;
        cluster.acquire_and_keep(waits("waiter")).await;
        assert_eq!(asked.elapsed(), lifetime_ms * MS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_notices_soon_that_the_waiter_has_come_and_gone() {
    let cluster = TestCluster::<3>::start().await;
    cluster.claim("", 1).await;
    let withdrawing = async {
        sleep(2 * MS).await;
        cluster.nodes[0].publish(&format!("{PEER} claims \n{LOCK}\t-\ttrue\texclusive 0"));
    };
    let trying = timeout(5 * MS, cluster.acquire_and_keep(once(waits("try"))));
    assert!(tokio::join!(trying, withdrawing).0.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_failed_link_passes_on_its_messages_but_not_its_old_claims() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    sleep(SECOND).await;
    let mut published = cluster.nodes[1].subscribe();
    cluster.nodes[0].stall_messages(900 * MS);
    let _ = timeout(200 * MS, cluster.engine.acquire(waits("waiter"))).await;
    sleep(701 * MS).await;
    let messages = std::iter::from_fn(|| published.try_recv().ok());
    let sent: String = messages.map(|message| message.text + "\n").collect();
    assert!(sent.starts_with("waited "), "{sent}");
    assert!(!sent.contains("exclusive"), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn claims_avoid_a_silent_node_whose_link_is_still_open() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    cluster.nodes[0].set_cut_off(true);
    sleep(SECOND).await;
    let mut published = cluster.nodes[1].subscribe();
    let _waiter = start(&cluster.engine, waits("waiter")).await;
    sleep(100 * MS).await;
    let mut messages = std::iter::from_fn(|| published.try_recv().ok());
    assert!(messages.any(|message| message.text.starts_with("claims")));
}

#[tokio::test(start_paused = true)]
async fn claims_avoid_a_node_that_a_peer_does_not_reach_unless_the_peer_has_no_quorum() {
    for (unreachable, is_avoided) in [(0, false), (1, true), (2, false)] {
        let cluster = TestCluster::<3>::start().await;
        cluster.hold("holder").await;
        let nodes = cluster.nodes[..unreachable].iter();
        let names: Vec<_> = nodes.map(|node| node.name().to_string()).collect();
        cluster.nodes[2].publish(&format!("{PEER} claims {}", names.join("\t")));
        sleep(MS).await;
        let sent = messages(&cluster, start(&cluster.engine, waits("waiter")), MS).await;
        assert_eq!(!sent.contains("claims"), is_avoided, "{sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_that_a_failed_link_has_dropped_is_repeated() {
    for request in [waits, |lease: &str| slot(lease, 1)] {
        let cluster = TestCluster::<3>::start().await;
        cluster.acquire_and_keep(request("holder")).await;
        let waiter = start(&cluster.engine, request("waiter")).await;
        let mut published = cluster.nodes[1].subscribe();
        cluster.nodes[0].stall_messages(MS);
        waiter.abort();
        sleep(60 * MS).await;
        let messages = std::iter::from_fn(|| published.try_recv().ok());
        let sent: String = messages.map(|message| message.text + "\n").collect();
        assert_eq!(sent.matches(&format!("{LOCK}\t-")).count(), 1, "{sent}");
    }
}
