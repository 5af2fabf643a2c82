//! What it costs the nodes that a gateway tracks the leases of many readers or slots.

use std::time::{Duration, Instant};

use crate::support::cluster::throughout;
use crate::support::{
    Gateway, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer, granted, machine_to_itself,
    wait_until,
};

/// Returns the most bytes that one of the servers sends during `work`.
fn bytes_sent(servers: &[RedisServer], work: impl FnOnce()) -> u64 {
    servers
        .iter()
        .for_each(|server| server.run(&["CONFIG", "RESETSTAT"]));
    work();
    let stats = servers
        .iter()
        .map(|server| server.run::<redis::InfoDict>(&["INFO", "stats"]));
    stats
        .map(|stats| stats.get("total_net_output_bytes").unwrap())
        .max()
        .unwrap()
}

/// Returns the bytes for checking the readers of four locks, which renew through another gateway.
fn cost_of_readers(per_lock: usize) -> u64 {
    // With more nodes, a busy machine would add the reads of repairs.
    let servers = RedisServer::start_all::<1>();
    let [granting, renewing] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let (owner, mut deadline) = ("o".repeat(128), Instant::now() + Duration::from_secs(8));
    for reader in 0..4 * per_lock {
        // All have one deadline, unless the machine is too slow for that.
        deadline = deadline.max(Instant::now() + Duration::from_secs(3));
        let (lock, ttl) = (reader % 4, (deadline - Instant::now()).as_millis());
        let lease = granted(
            &granting,
            &format!("/locks/{lock}?mode=shared&ttl={ttl}ms&owner={owner}"),
        );
        renewing
            .put(&format!("/locks/{lock}?ttl=5m"), lease.str("lease_id"))
            .ok();
    }
    let bytes = bytes_sent(&servers, || {
        throughout(deadline + Duration::from_secs(1) - Instant::now(), || {
            drop(granting.get("/livez").ok())
        });
    });
    wait_until("all leases count as held", || {
        granting.metric("redlockd_leases_held") == 4.0 * per_lock as f64
    });
    bytes
}

#[test]
fn ten_times_the_readers_cost_at_most_ten_times_as_much() {
    let _machine = machine_to_itself();
    let [few, many] = [26, 256].map(cost_of_readers);
    println!("104 readers: {few} bytes, 1,024 readers: {many} bytes");
    assert!(many < 2_000_000 && many <= 10 * few);
}

#[test]
fn refusals_at_the_limit_read_little_and_a_release_elsewhere_counts_at_once() {
    let servers = RedisServer::start_all::<3>();
    let flags = [LONG_TIMEOUTS, &["--max-locks-per-caller=200"]].concat();
    let [gateway, other] = [(); 2].map(|()| Gateway::on(&servers, &flags));
    let slot = "/semaphores/s?limit=256&owner=worker";
    let leases: Vec<_> = (0..200).map(|_| granted(&gateway, slot)).collect();
    for lease in &leases[..20] {
        gateway.post(slot).assert_problem(429, "too_many_locks");
        other.delete("/semaphores/s", lease.str("lease_id")).ok();
        gateway.post(slot).ok();
    }
    let bytes = bytes_sent(&servers, || {
        (0..300).for_each(|_| {
            gateway
                .post("/locks/more")
                .assert_problem(429, "too_many_locks")
        });
    });
    println!("300 refusals: {bytes} bytes");
    assert!(bytes < 2_000_000);
}
