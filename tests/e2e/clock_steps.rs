//! The clocks of the nodes are set forward, which ends their leases early, or back.

use std::time::{Duration, Instant};

use crate::support::cluster::{decided, throughout};
use crate::support::{
    Gateway, LONG_TIMEOUTS, RedisServer, TestClock, assert_contains, granted, wait_until,
};

const SECOND_US: i64 = 1_000_000;
const STEP_LOG: &str = "the clocks of most nodes were set forward";

fn servers_with(clocks: &[&TestClock]) -> Vec<RedisServer> {
    let start = |clock: &&TestClock| RedisServer::start_with_clock(clock, &[]);
    clocks.iter().map(start).collect()
}

fn shows_pause(gateway: &Gateway) -> bool {
    let nodes = gateway.get("/nodes").ok();
    let findings = nodes["findings"].as_array().unwrap();
    findings.iter().any(|found| found["code"] == "clock_step")
}

#[test]
fn no_rival_gets_a_lock_that_a_step_has_freed() {
    let (stepping, steady) = (TestClock::real(), TestClock::real());
    let one = [&stepping];
    for clocks in [&one[..], &[&stepping; 3], &[&stepping, &stepping, &steady]] {
        stepping.set_ahead(0);
        let servers = servers_with(clocks);
        let [first, second] = [(); 2].map(|()| Gateway::on(&servers, LONG_TIMEOUTS));
        let long = granted(&first, "/locks/long?ttl=5m");
        granted(&first, "/locks/short?ttl=50s");
        // An extension reaches every node.
        decided(|| first.put("/locks/long?ttl=5m", long.str("lease_id"))).ok();
        first.until_settled();
        stepping.set_ahead(60 * SECOND_US);
        for gateway in [&first, &second] {
            wait_until("the refusal names the step", || {
                let refusal = gateway.post("/locks/short");
                assert_ne!(refusal.status, 200);
                refusal.status == 503 && refusal.str("detail").contains("set forward")
            });
            assert_contains(&gateway.log(), STEP_LOG);
            assert!(shows_pause(gateway));
        }
        let id = long.str("lease_id");
        decided(|| second.put("/locks/long?ttl=5m", id)).ok();
        let retry = decided(|| second.post(&format!("/locks/long?ttl=5m&lease_id={id}"))).ok();
        assert_eq!(retry["fencing_token"], long["fencing_token"]);
        assert_eq!(
            decided(|| second.delete("/locks/long", id)).ok()["released"],
            true
        );
    }
}

#[test]
fn a_waiter_gets_the_lock_after_a_pause_as_long_as_the_step() {
    let clock = TestClock::real();
    let servers = servers_with(&[&clock]);
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    granted(&gateway, "/locks/job?ttl=2s");
    let stepped = Instant::now();
    clock.set_ahead(3 * SECOND_US);
    gateway.post("/locks/job?wait=15s").ok();
    assert!(stepped.elapsed() > Duration::from_millis(2500));
    assert!(!shows_pause(&gateway));
}

#[test]
fn a_minority_that_jumps_and_a_stopped_gateway_pause_nothing() {
    let (jumping, steady) = (TestClock::real(), TestClock::real());
    let servers = servers_with(&[&jumping, &steady, &steady]);
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    gateway.pause_and_wait();
    throughout(Duration::from_secs(1), || {});
    gateway.resume();
    granted(&gateway, "/locks/after-the-stop");
    jumping.set_ahead(60 * SECOND_US);
    gateway.until_nodes_are("up", 2);
    granted(&gateway, "/locks/after-the-jump");
    assert!(!gateway.log().contains(STEP_LOG));
    assert!(!shows_pause(&gateway));
}

/// Follows "Clocks that are set back" in docs/reference/safety-limits.md.
#[test]
fn emptying_the_nodes_frees_a_lock_that_a_step_back_has_prolonged() {
    let clock = TestClock::real();
    clock.set_ahead(3600 * SECOND_US);
    let servers = servers_with(&[&clock; 3]);
    let gateway = Gateway::on(&servers, &["--max-ttl=5s", "--default-ttl=5s"]);
    granted(&gateway, "/locks/job");
    clock.set_ahead(0);
    gateway.until_nodes_are("quarantined", 3);
    gateway.until_nodes_are("up", 3);
    assert_ne!(gateway.post("/locks/job").status, 200);
    for server in &servers {
        server.run::<()>(&["FLUSHDB"]);
    }
    granted(&gateway, "/locks/job");
}
