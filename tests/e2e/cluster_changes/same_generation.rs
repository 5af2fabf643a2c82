//! An operator changes the nodes or their settings, and does not raise `generation`.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::support::cluster::{
    Configuration, Lease, SHORT_WINDOW, decided, marker_of, throughout, urls,
};
use crate::support::{
    Gateway, Proxy, RedisServer, assert_contains, end_quarantine, eventually, redlockd, run,
    wait_until,
};

/// Returns the findings of `doctor`, once one of them has this code.
fn findings_with(configuration: &Configuration, code: &str) -> Vec<Value> {
    eventually(&format!("doctor reports {code}"), || {
        let report: Value = serde_json::from_str(&configuration.doctor(&["--json"]).stdout).ok()?;
        let findings = report["findings"].as_array()?;
        let is_found = findings.iter().any(|finding| finding["code"] == code);
        is_found.then(|| findings.clone())
    })
}

/// Checks that `doctor` and the log name the procedure, and give no false finding or command.
fn assert_reconfigure_is_advised(configuration: &Configuration, gateway: &Gateway) {
    const ADVICE: &str = "raise generation, run redlockd reconfigure";
    let findings = findings_with(configuration, "other_settings");
    assert_eq!(findings[0]["severity"], "unsafe");
    assert_contains(findings[0]["advice"].as_str().unwrap(), ADVICE);
    for finding in findings {
        assert_ne!(finding["code"], "names_not_folded");
        assert_eq!(finding["command"], Value::Null);
    }
    wait_until("the log has the advice", || gateway.log().contains(ADVICE));
    assert!(!gateway.log().contains("Run:"), "{}", gateway.log());
}

fn assert_keys_are_normalized(gateway: &Gateway) {
    assert_eq!(decided(|| gateway.get("/locks/a%20")).ok()["key"], "a");
}

#[test]
fn added_servers_stay_empty_until_reconfigure_has_moved_the_locks() {
    let servers = RedisServer::start_all::<3>();
    let urls = urls(&servers);
    let old = Configuration::new(&urls[..1], &[]).start_first();
    let lease = Lease::acquire(&old, "/locks/held?ttl=5m");

    let grown = Configuration::new(&urls, &[]);
    let mistaken = grown.start();
    run(redlockd(Path::new("/")).arg("init").args(grown.flags())).ok();
    throughout(Duration::from_secs(1), || {
        assert_eq!(servers[1..].iter().find_map(marker_of), None);
        assert_eq!(mistaken.post("/locks/held").status, 503);
    });
    assert_reconfigure_is_advised(&grown, &mistaken);
    Lease::acquire(&old, "/locks/meanwhile?");

    let raised = Configuration::new(&urls, &["--generation=2"]);
    raised.apply(None).ok();
    let new = raised.start();
    new.until_nodes_are("up", 3);
    lease.assert_survived(&new);
    assert_keys_are_normalized(&new);
}

#[test]
fn added_servers_stay_empty_if_the_old_one_responds_last() {
    for old_generation in ["--generation=1", "--generation=2"] {
        let servers = RedisServer::start_all::<3>();
        let urls = urls(&servers);
        // The window gives the first probe a long timeout.
        let window = "--clock-window=10s";
        drop(Configuration::new(&urls[..1], &[window, old_generation]).start_first());
        servers[0].run::<()>(&["CLIENT", "PAUSE", "1500"]);
        let gateway = Configuration::new(&urls, &[window]).start();
        assert_eq!(servers[1..].iter().find_map(marker_of), None);
        gateway.until_nodes_are("refused", 3);
    }
}

#[test]
fn added_servers_do_not_vote_if_the_old_one_returns_during_their_quarantine() {
    for old_generation in ["--generation=1", "--generation=2"] {
        let servers = RedisServer::start_all::<3>();
        let direct = urls(&servers);
        drop(Configuration::new(&direct[..1], &[old_generation]).start_first());
        let proxy = Proxy::before(&servers[0]);
        proxy.cut(true, true);
        let mut urls = direct.clone();
        urls[0] = proxy.url();
        let gateway = Configuration::new(&urls, &[]).start();
        gateway.until_nodes_are("quarantined", 2);

        proxy.cut(false, false);
        gateway.until_nodes_are("refused", 3);
        for server in &servers[1..] {
            end_quarantine(server.url()).unwrap();
        }
        throughout(Duration::from_secs(1), || {
            assert_eq!(gateway.post("/locks/job").status, 503);
        });

        servers[0].run::<()>(&["FLUSHDB"]);
        wait_until("a lock is granted", || {
            gateway.post("/locks/job").status == 200
        });
    }
}

#[test]
fn a_cluster_that_began_without_the_old_server_still_starts_and_is_reported() {
    let servers = RedisServer::start_all::<3>();
    let mut urls = urls(&servers);
    let settings = [SHORT_WINDOW, "--max-ttl=2s"];
    drop(Configuration::new(&urls[..1], &settings).start_first());
    let proxy = Proxy::before(&servers[0]);
    proxy.cut(true, true);
    urls[0] = proxy.url();
    let grown = Configuration::new(&urls, &settings);
    Lease::acquire(&grown.start(), "/locks/first?");

    proxy.cut(false, false);
    let gateway = grown.start();
    Lease::acquire(&gateway, "/locks/second?");
    assert_keys_are_normalized(&gateway);
    findings_with(&grown, "other_settings");

    servers[0].run::<()>(&["FLUSHDB"]);
    gateway.until_nodes_are("up", 3);
    assert!(!gateway.get("/nodes").text.contains("other_settings"));
}

#[test]
fn one_redis_becomes_durable_by_following_the_advice() {
    // These arguments stand for redis.conf, which takes effect at the restart.
    let mut servers = [RedisServer::start_with(&[
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
    ])];
    servers[0].run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
    let urls = urls(&servers);
    let old = Configuration::new(&urls, &[]).start_first();
    let lease = Lease::acquire(&old, "/locks/held?ttl=5m");
    assert_contains(&old.log(), "a higher generation and redlockd reconfigure");

    servers[0].run::<()>(&["CONFIG", "SET", "appendonly", "yes"]);
    let trusting = Configuration::new(&urls, &["--trust-persistence"]);
    assert_reconfigure_is_advised(&trusting, &trusting.start());

    let raised = Configuration::new(&urls, &["--trust-persistence", "--generation=2"]);
    raised.apply(None).ok();
    drop(old);
    let new = raised.start();
    wait_until("the gateway trusts the disk", || {
        new.nodes()[0]["persistence"] == "every_change"
    });
    servers[0].restart();
    lease.assert_survived(&new);
    assert_keys_are_normalized(&new);
}
