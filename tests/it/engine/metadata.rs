//! Metadata that is replaced through another gateway before all nodes have the lease.

use std::time::Duration;

use redlockd::engine::Engine;
use redlockd::protocol::node::{Command, Reply};
use redlockd::protocol::{AcquireRequest, Locks, Metadata, Mode};
use tokio::time::sleep;

use super::{LOCK, TTL, TestCluster, ttl, wait_until};
use crate::support::{lease_id, lock_key};

const SECOND: Duration = Duration::from_secs(1);

fn step(name: &str) -> Metadata {
    Metadata::new([("step".to_owned(), name.to_owned())].into()).unwrap()
}

async fn hold(cluster: &TestCluster<3>, locks: &Locks, mode: Mode) {
    let mut request = AcquireRequest::of(locks.clone(), Some(lease_id("job")), ttl(TTL));
    request.mode = mode;
    request.labels.metadata = step("first");
    cluster.acquire_and_keep(request).await;
}

async fn extend(engine: &Engine, locks: &Locks, metadata: Option<Metadata>) {
    let lease = lease_id("job");
    let extended = engine.extend(locks, &lease, ttl(TTL), metadata).await;
    extended.unwrap();
}

fn assert_all_nodes_show(cluster: &TestCluster<3>, expected: &Metadata) {
    let key = lock_key(LOCK);
    let inspect = Command::Inspect { key };
    for node in &cluster.nodes {
        let Ok(Reply::Inspect(view)) = node.execute(&inspect) else {
            panic!("the node has not voted")
        };
        assert_eq!(view.leases()[0].2.labels.metadata, *expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_gets_the_new_metadata_within_a_second() {
    let one = Locks::from(lock_key(LOCK));
    let set = Locks::of_set(vec![lock_key(LOCK), lock_key("other")]);
    for (locks, mode) in [
        (&one, Mode::Exclusive),
        (&one, Mode::Shared),
        (&set, Mode::Exclusive),
    ] {
        let cluster = TestCluster::<3>::start().await;
        let other = cluster.start_another().await;
        hold(&cluster, locks, mode).await;
        extend(&other, locks, Some(step("second"))).await;
        assert_eq!(cluster.records().len(), 2);
        sleep(SECOND).await;
        assert_all_nodes_show(&cluster, &step("second"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_update_of_a_late_copy_keeps_newer_metadata() {
    let cluster = TestCluster::<3>::start().await;
    let (other, locks) = (cluster.start_another().await, Locks::from(lock_key(LOCK)));
    hold(&cluster, &locks, Mode::Exclusive).await;
    extend(&other, &locks, Some(step("second"))).await;
    wait_until("every node has it", || cluster.records().len() == 3).await;
    extend(&cluster.engine, &locks, Some(step("third"))).await;
    sleep(5 * SECOND).await;
    assert_all_nodes_show(&cluster, &step("third"));
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_renewal_is_one_command_for_each_node() {
    let cluster = TestCluster::<3>::start().await;
    let (other, locks) = (cluster.start_another().await, Locks::from(lock_key(LOCK)));
    let sent = || {
        let commands = cluster.nodes.iter().flat_map(|node| node.commands());
        commands
            .filter(|command| matches!(command, Command::Extend { .. } | Command::Inspect { .. }))
            .count()
    };
    hold(&cluster, &locks, Mode::Exclusive).await;
    // The first renewal overtakes the copy.
    for metadata in [None, Some(step("second"))] {
        let before = sent();
        extend(&other, &locks, metadata).await;
        sleep(SECOND).await;
        assert_eq!(sent() - before, 3);
    }
}
