//! With a `max_ttl` of a day, copies of leases must not block their locks for long.

use std::assert_matches;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::support::cluster::{Configuration, Lease, SHORT_WINDOW, decided, until_votes_on, urls};
use crate::support::{
    Gateway, HttpResponse, RedisServer, granted, hold, record_on, records_on, wait_until,
};

const LOCK: &str = "/locks/held";
const RECORD: &str = "redlockd:lock:held";
const FORCE: &str =
    "/locks/held?force=true&fencing_token=9007199254740991&exact=false&reason=a+test";

fn cluster(clock_window: &str) -> ([RedisServer; 3], Gateway) {
    let servers = RedisServer::start_all::<3>();
    let settings = [clock_window, "--max-ttl=24h"];
    let gateway = Configuration::new(&urls(&servers), &settings).start_first();
    (servers, gateway)
}

fn until_records_are(servers: &[RedisServer], lock: &str, count: usize) {
    wait_until(&format!("{count} servers have a record of {lock}"), || {
        records_on(servers, lock) == count
    });
}

/// Leaves each of the first `count` servers with the record of another lease of [`LOCK`], as if it
/// had missed that release. Returns the last fencing token.
fn leave_stale_copies(servers: &[RedisServer], gateway: &Gateway, count: usize) -> u64 {
    let (mut records, mut token) = (Vec::new(), 0);
    for server in &servers[..count] {
        let lease = granted(gateway, "/locks/held?ttl=4h");
        until_records_are(servers, "held", servers.len());
        records.push(record_on(server, "held").unwrap());
        decided(|| gateway.delete(LOCK, lease.str("lease_id"))).ok();
        until_records_are(servers, "held", 0);
        token = lease.u64("fencing_token");
    }
    for (server, record) in servers.iter().zip(&records) {
        server.run::<()>(&["SET", RECORD, record, "EX", "14400"]);
    }
    token
}

fn force(gateway: &Gateway, target: &str) -> HttpResponse {
    decided(|| gateway.request("DELETE", target, &[]))
}

/// Retries a forced release until the records are so old that it takes them for holders.
fn force_when_old(gateway: &Gateway, target: &str) {
    wait_until("the lock is released by force", || {
        thread::sleep(Duration::from_millis(50));
        let response = force(gateway, target);
        assert_matches!(response.status, 200 | 409, "{response:?}");
        response["released"] == true
    });
}

fn until_contended(gateway: &Gateway) {
    wait_until("the nodes disagree about the holder", || {
        gateway.get(LOCK)["state"] == "contended"
    });
}

#[test]
fn a_rolling_restart_prolongs_a_short_lease_only_by_seconds() {
    let (mut servers, gateway) = cluster(SHORT_WINDOW);
    granted(&gateway, "/locks/held?ttl=1m");
    until_records_are(&servers, "held", 3);
    let short = Lease::acquire(&gateway, "/locks/short?ttl=6s");
    for (node, server) in servers.iter_mut().enumerate().take(2) {
        server.restart();
        until_votes_on(&gateway, node, server);
    }
    for server in &servers {
        // A hundredth of `max_ttl` would be 864 s.
        let left_s: i64 = server.run(&["TTL", RECORD]);
        assert!((1..75).contains(&left_s), "{left_s} s are left");
    }
    short.assert_next_grant_follows(&gateway);
}

#[test]
fn force_frees_a_lock_that_two_different_stale_copies_block() {
    let (servers, gateway) = cluster(SHORT_WINDOW);
    let token = leave_stale_copies(&servers, &gateway, 2);
    until_contended(&gateway);
    assert_ne!(gateway.post(LOCK).status, 200);

    force_when_old(&gateway, FORCE);
    // If only the first copy was old enough, the second one is still there.
    wait_until("every copy is gone", || {
        force(&gateway, FORCE);
        records_on(&servers, "held") == 0
    });
    assert!(token < granted(&gateway, LOCK).u64("fencing_token"));
}

#[test]
fn force_removes_a_stale_copy_on_one_node_although_the_lock_shows_as_free() {
    let (servers, gateway) = cluster(SHORT_WINDOW);
    leave_stale_copies(&servers, &gateway, 1);
    wait_until("the lock shows as free", || {
        gateway.get(LOCK)["state"] == "free"
    });
    force_when_old(&gateway, FORCE);
    until_records_are(&servers, "held", 0);
}

#[test]
fn force_leaves_records_alone_whose_acquire_may_still_be_in_flight() {
    // With this window, a record counts as young for a minute.
    let (servers, gateway) = cluster("--clock-window=10s");
    leave_stale_copies(&servers, &gateway, 2);
    force(&gateway, FORCE).assert_problem(409, "contended");
    assert_eq!(records_on(&servers, "held"), 2);

    servers[1].run::<()>(&["DEL", RECORD]);
    assert_ne!(force(&gateway, FORCE)["released"], true);
    assert_eq!(records_on(&servers, "held"), 1);
}

#[test]
fn force_first_asks_a_valid_holder_that_shows_as_contended() {
    let (mut servers, gateway) = cluster(SHORT_WINDOW);
    let (mut events, _) = hold(&gateway, "/locks/held?ttl=4h");
    until_records_are(&servers, "held", 3);
    // The lease is valid on n1 and n2, of which only n1 responds.
    servers[2].run::<()>(&["DEL", RECORD]);
    servers[1].kill();
    until_contended(&gateway);

    // The holder releases the lock by closing its connection.
    let holder = thread::spawn(move || events.until("release_requested").1);
    force_when_old(&gateway, &format!("{FORCE}&ask_first=true"));
    let earlier_events = holder.join().unwrap();
    assert!(!earlier_events.contains(&"lost".to_owned()));
    granted(&gateway, LOCK);
}

#[test]
fn doctor_warns_of_a_max_ttl_above_an_hour_unless_persistence_is_trusted() {
    let servers = RedisServer::start_all::<3>();
    let warns = |settings: &[&str]| {
        let report = Configuration::new(&urls(&servers), settings).doctor(&["--json"]);
        let report: Value = serde_json::from_str(&report.stdout).unwrap();
        let mut findings = report["findings"].as_array().unwrap().iter();
        findings.any(|finding| finding["code"] == "long_quarantine")
    };
    assert!(warns(&["--max-ttl=24h"]));
    assert!(!warns(&["--max-ttl=1h"]));
    assert!(!warns(&["--max-ttl=24h", "--trust-persistence"]));
}
