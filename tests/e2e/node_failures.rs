//! Nodes that are killed, restarted and paused.

use std::assert_matches;
use std::time::{Duration, Instant};

use crate::support::{
    Gateway, HttpResponse, LONG_TIMEOUTS, Proxy, RedisServer, assert_contains, eventually, granted,
    machine_to_itself, record_on, records_on, wait_until,
};

/// With these settings a quarantine takes about a second.
const SHORT: &[&str] = &["--max-ttl=1s", "--default-ttl=500ms", "--clock-window=50ms"];

/// Tries to acquire one new lock after another until one is granted. A busy machine may respond too
/// late for such short leases.
fn acquire_one_of_many(gateway: &Gateway, name: &str) -> HttpResponse {
    let mut tries = 0;
    eventually("a lock is granted", || {
        tries += 1;
        let response = gateway.post(&format!("/locks/{name}/{tries}"));
        assert_matches!(response.status, 200 | 503, "{response:?}");
        (response.status == 200).then_some(response)
    })
}

#[test]
fn the_first_acquire_after_a_quarantine_is_granted() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    // The node timeout is long, so only a quarantine can cause a refusal.
    let gateway = Gateway::on(
        &servers,
        &[
            "--max-ttl=2s",
            "--default-ttl=2s",
            "--clock-window=50ms",
            "--node-timeout=1s",
        ],
    );
    wait_until("connections are made", || {
        gateway.post("/locks/a?ttl=100ms").status == 200
    });
    servers
        .iter()
        .for_each(|server| server.run::<()>(&["FLUSHALL"]));
    gateway.until_nodes_are("quarantined", 3);
    // The flushed nodes look new, but this gateway has seen them vote, so it does not advise
    // `redlockd init`.
    eventually("a node says what it waits for", || {
        let reason = gateway.nodes()[0]["reason"].to_string();
        let is_metric = gateway.metrics().contains("reason=\"other_nodes\"");
        (is_metric && reason.contains("too few other nodes vote (0 of 2)")).then_some(())
    });
    gateway.until_nodes_are("up", 3);
    gateway.post("/locks/b").ok();
}

#[test]
fn locks_need_a_majority_of_nodes_and_a_returning_node_is_quarantined() {
    let _machine = machine_to_itself();
    let mut servers = RedisServer::start_all::<5>();
    let gateway = Gateway::on(&servers, SHORT);
    acquire_one_of_many(&gateway, "all-five");

    servers[..2].iter_mut().for_each(|server| server.kill());
    assert_eq!(
        acquire_one_of_many(&gateway, "three-left")["votes"]["granted"],
        3
    );

    servers[2].kill();
    gateway.until_nodes_are("down", 3);
    let refused = gateway.post("/locks/two-left?ttl=1s");
    refused.assert_problem(503, "no_quorum");
    let votes: Vec<_> = refused["votes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|vote| vote["vote"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(votes[..3], ["unreachable"; 3], "{refused:?}");
    assert_eq!(records_on(&servers[3..], "two-left"), 0);
    gateway.get("/readyz").assert_problem(503, "no_quorum");

    servers[0].restart();
    let ready_in = || gateway.nodes()[0]["ready_in_ms"].as_u64();
    let first = eventually("a node that returns is quarantined", ready_in);
    eventually("its quarantine passes", || {
        ready_in().filter(|later| *later < first)
    });
    servers[1..3].iter_mut().for_each(|server| server.restart());
    gateway.until_nodes_are("up", 5);
    acquire_one_of_many(&gateway, "five-again");
}

#[test]
fn a_restarted_node_does_not_vote_before_its_old_leases_have_expired() {
    let _machine = machine_to_itself();
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(
        &servers,
        &["--max-ttl=3s", "--default-ttl=3s", "--clock-window=50ms"],
    );
    let asked = Instant::now();
    let held = granted(&gateway, "/locks/held");
    let stop_after = Duration::from_millis(held.u64("stop_after_ms"));
    servers[..2].iter_mut().for_each(|server| server.restart());
    let second = granted(&gateway, "/locks/held");
    assert!(
        stop_after <= asked.elapsed(),
        "granted again after {:?}, but the holder could go on for {stop_after:?}",
        asked.elapsed()
    );
    assert!(held.u64("fencing_token") < second.u64("fencing_token"));
}

#[test]
fn a_set_that_was_lost_by_restarts_can_be_released() {
    let _machine = machine_to_itself();
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, &["--max-ttl=2m", "--clock-window=100ms"]);
    // Otherwise the first sweep of the new nodes could repair the set between the two restarts.
    gateway.until_settled();
    let set = granted(&gateway, "/locks?key=a&key=b&ttl=1m");
    for server in &mut servers[..2] {
        server.restart();
        gateway.until_nodes_are("quarantined", 1);
        gateway.until_nodes_are("up", 3);
    }
    let lease = set.str("lease_id");
    let of_set = "/locks?key=a&key=b";
    gateway
        .put(of_set, lease)
        .assert_problem(410, "lease_expired");
    gateway.post("/locks/a").assert_problem(423, "locked");
    gateway.delete(of_set, lease).ok();
    gateway.post("/locks/a").ok();
}

#[test]
fn a_paused_node_is_skipped_and_used_again_when_it_resumes() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<5>();
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    let with_all = p99_of_acquires(&gateway, "all");
    servers[4].pause();
    let with_one_paused = p99_of_acquires(&gateway, "paused");
    gateway.until_nodes_are("down", 1);
    let with_one_skipped = p99_of_acquires(&gateway, "skipped");
    println!(
        "p99 of 200 acquires: {with_all:?} with all nodes, {with_one_paused:?} while one pauses, {with_one_skipped:?} once it is skipped"
    );

    servers[4].resume();
    let state = eventually("the node is used again", || {
        let state = gateway.nodes()[4]["state"].clone();
        (state != "down").then_some(state)
    });
    assert_eq!(state, "up");
}

/// Acquires 200 locks one after another, and returns the 99th percentile of the latency.
fn p99_of_acquires(gateway: &Gateway, prefix: &str) -> Duration {
    let mut client = gateway.client();
    let mut times: Vec<_> = (0..200)
        .map(|n| {
            let begun = Instant::now();
            client
                .request("POST", &format!("/locks/{prefix}/{n}"), &[])
                .unwrap()
                .ok();
            begun.elapsed()
        })
        .collect();
    times.sort_unstable();
    times[times.len() * 99 / 100]
}

#[test]
fn a_flushed_node_is_quarantined_by_the_next_request() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    servers[0].run::<()>(&["FLUSHALL"]);
    gateway.post("/locks/after-the-flush").ok();
    gateway.until_nodes_are("quarantined", 1);
    assert_eq!(record_on(&servers[0], "after-the-flush"), None);
}

#[test]
fn a_node_that_returns_gets_single_leases_and_those_for_several_locks() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let proxy = Proxy::before(&servers[2]);
    let urls = [servers[0].url(), servers[1].url(), proxy.url()];
    let gateway = Gateway::on_urls(&[], &urls, LONG_TIMEOUTS);
    proxy.cut(true, true);
    gateway.until_nodes_are("down", 1);
    granted(&gateway, "/locks?key=set/a&key=set/b&ttl=5m");
    granted(&gateway, "/locks/single?ttl=5m");
    proxy.cut(false, false);
    wait_until("the node has the single lease", || {
        records_on(&servers[2..], "single") == 1
    });
    gateway.until_settled();
    assert_eq!(records_on(&servers[2..], "set/a"), 1);
}

#[test]
fn an_extend_that_fails_because_a_node_lacks_the_lease_says_so() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    servers[2].kill();
    gateway.until_nodes_are("down", 1);
    let grant = granted(&gateway, "/locks/held?ttl=5m");
    servers[1].run::<()>(&["DEL", "redlockd:lock:held"]);
    let extend = || gateway.put("/locks/held", grant.str("lease_id"));
    wait_until("the response names the cause", || {
        let refused = extend();
        assert_eq!(refused.status, 503);
        refused.str("detail").starts_with("A node lacks the lease")
    });
    servers[0].kill();
    gateway.until_nodes_are("down", 2);
    assert_contains(extend().str("detail"), "Too few nodes could vote");
}
