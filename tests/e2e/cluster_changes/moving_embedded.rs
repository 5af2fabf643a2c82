//! `redlockd reconfigure` moves the leases of an embedded node to Redis.

use std::path::Path;

use super::give_up::node_flags;
use crate::support::cluster::{Configuration, Lease, SHORT_WINDOW, decided, marker_of, urls};
use crate::support::{
    Finished, Gateway, RedisServer, TestClock, assert_contains, granted, program, redlockd, run,
};

const NEW_SETTINGS: &[&str] = &[SHORT_WINDOW, "--generation=2"];
const SECOND_US: i64 = 1_000_000;
const HOUR_US: i64 = 3600 * SECOND_US;

/// For each kind of lease: its request target, the options of its acquire, and the request of a
/// rival.
const KINDS: [[&str; 3]; 6] = [
    ["/locks/exclusive?", "", "/locks/exclusive"],
    ["/locks/shared?", "&mode=shared", "/locks/shared"],
    ["/semaphores/slot?", "&limit=1", "/semaphores/slot?limit=1"],
    ["/locks?key=one&key=another", "", "/locks/another"],
    ["/locks/limited?", "&max_lifetime=4m", "/locks/limited"],
    ["/locks/delayed?", "&lock_delay=1m", "/locks/delayed"],
];

/// Starts a gateway on a new embedded node whose clock is this far ahead of the real time.
fn embedded(ahead_us: i64) -> (TestClock, Gateway) {
    let clock = TestClock::real();
    clock.set_ahead(ahead_us);
    let environment = clock.environment();
    let environment = environment
        .each_ref()
        .map(|(name, value)| (&**name, &**value));
    let settings = [SHORT_WINDOW, "--node-timeout=5s", "--drain-delay=0s"];
    let gateway = Gateway::start_in(&environment, &settings);
    (clock, gateway)
}

fn stop(gateway: &mut Gateway) {
    gateway.terminate();
    gateway.wait_exit();
}

/// Runs the command in the working directory of the `embedded` gateway.
fn reconfigure(embedded: &Gateway, servers: &[RedisServer], more: &[&str]) -> Finished {
    let mut command = redlockd(embedded.directory());
    command.args(["reconfigure", "--yes"]).args(NEW_SETTINGS);
    run(command.args(node_flags(servers)).args(more))
}

/// Starts a gateway with the new settings, and checks that its nodes need no quarantine.
fn gateway_on(servers: &[RedisServer]) -> Gateway {
    let gateway = Configuration::new(&urls(servers), NEW_SETTINGS).start();
    gateway.until_nodes_are("up", servers.len());
    gateway
}

fn markers(servers: &[RedisServer]) -> Vec<Option<String>> {
    servers.iter().map(marker_of).collect()
}

fn assert_every_lease_moves(ahead_us: i64) {
    let servers = RedisServer::start_all::<3>();
    let (_clock, mut old) = embedded(ahead_us);
    let leases =
        KINDS.map(|[target, options, _]| granted(&old, &format!("{target}{options}&ttl=2m")));
    let reserved = granted(&old, "/locks/reserved?ttl=5m&min_hold=4m&owner=ada");
    let released = granted(&old, "/locks/released");
    old.delete("/locks/released", released.str("lease_id")).ok();
    stop(&mut old);

    assert_contains(&reconfigure(&old, &servers, &[]).ok(), "Leases kept: 7.");
    let new = gateway_on(&servers);
    // This lock has no record, so only the clocks keep its tokens in order.
    let next = granted(&new, "/locks/released");
    assert!(released.u64("fencing_token") < next.u64("fencing_token"));

    for ([target, options, rival], lease) in KINDS.into_iter().zip(&leases) {
        println!("{target}{options}");
        let (id, token) = (lease.str("lease_id"), lease.u64("fencing_token"));
        decided(|| new.post(rival)).assert_problem(423, "locked");
        let extended = decided(|| new.put(&format!("{target}&ttl=5m"), id)).ok();
        assert_eq!(extended.u64("fencing_token"), token);
        // `max_lifetime` and `lock_delay` still limit the extension.
        let is_limited = options.contains("max_lifetime") || options.contains("lock_delay");
        let valid_s = extended.u64("stop_after_ms") / 1000;
        let expected_s = if is_limited { 120..240 } else { 240..300 };
        assert!(expected_s.contains(&valid_s), "valid for {valid_s} s");
        decided(|| new.delete(target, id)).ok();
        assert!(token < granted(&new, rival).u64("fencing_token"));
    }

    let shown = decided(|| new.get("/locks/reserved")).ok();
    assert_eq!(shown["holder"]["owner"], "ada");
    decided(|| new.delete("/locks/reserved", reserved.str("lease_id"))).ok();
    decided(|| new.post("/locks/reserved")).assert_problem(423, "locked");
}

#[test]
fn leases_of_every_kind_keep_their_tokens_and_limits() {
    assert_every_lease_moves(0);
}

#[test]
fn tokens_grow_and_min_hold_lasts_if_the_embedded_clock_was_ahead() {
    // This is more than the pause of a change without a clock difference.
    assert_every_lease_moves(5 * SECOND_US);
}

#[test]
fn tokens_grow_and_min_hold_lasts_if_the_embedded_clock_was_an_hour_behind() {
    assert_every_lease_moves(-HOUR_US);
}

#[test]
fn an_embedded_clock_that_is_more_than_a_minute_ahead_is_refused() {
    let servers = RedisServer::start_all::<3>();
    let (_clock, mut old) = embedded(120 * SECOND_US);
    let lease = Lease::acquire(&old, "/locks/held?ttl=5m");
    stop(&mut old);
    let refusal = reconfigure(&old, &servers, &[]).refused();
    assert_contains(&refusal, "ahead of the new nodes");
    assert_eq!(markers(&servers), [None, None, None]);
    old.restart();
    lease.assert_survived(&old);
}

#[test]
fn an_embedded_node_whose_gateway_runs_is_refused() {
    let servers = RedisServer::start_all::<3>();
    let (_clock, old) = embedded(0);
    let lease = Lease::acquire(&old, "/locks/held?ttl=5m");
    assert_contains(&reconfigure(&old, &servers, &[]).refused(), "stop it first");
    assert_eq!(markers(&servers), [None, None, None]);
    lease.assert_survived(&old);
}

#[test]
fn nodes_that_init_has_allowed_to_vote_are_refused() {
    let (_clock, mut old) = embedded(0);
    let lease = Lease::acquire(&old, "/locks/held?ttl=5m");
    stop(&mut old);
    std::fs::write(old.directory().join("old.toml"), "").unwrap();
    let cases: [(&str, &[&str], &str); 2] = [
        ("--generation=2", &[], "already have these settings"),
        (
            "--generation=1",
            &["--from=old.toml"],
            "may be in two places",
        ),
    ];
    for (generation, more, reason) in cases {
        let servers = RedisServer::start_all::<3>();
        let mut init = redlockd(Path::new("/"));
        init.args(["init", "--wait=20s", SHORT_WINDOW, generation]);
        run(init.args(node_flags(&servers))).ok();
        let before = markers(&servers);
        assert_contains(&reconfigure(&old, &servers, more).refused(), reason);
        assert_eq!(markers(&servers), before);
    }
    old.restart();
    lease.assert_survived(&old);
}

#[test]
fn the_old_directory_no_longer_starts_and_a_second_run_changes_nothing() {
    let servers = RedisServer::start_all::<3>();
    let (_clock, mut old) = embedded(0);
    let kept = Lease::acquire(&old, "/locks/kept?ttl=5m");
    let released = granted(&old, "/locks/released?ttl=5m");
    stop(&mut old);
    reconfigure(&old, &servers, &[]).ok();

    // `timeout` ends a gateway that does start.
    let mut start = program("timeout", old.directory());
    let start = run(start.args(["20", "redlockd", "--listen=127.0.0.1:0"]));
    assert_contains(&start.refused(), "has moved them to Redis");

    let new = gateway_on(&servers);
    decided(|| new.delete("/locks/released", released.str("lease_id"))).ok();
    let later = Lease::acquire(&new, "/locks/later?ttl=5m");
    let before = markers(&servers);
    assert_contains(&reconfigure(&old, &servers, &[]).ok(), "Nothing to do");
    assert_eq!(markers(&servers), before);
    kept.assert_survived(&new);
    later.assert_survived(&new);
    granted(&new, "/locks/released");
}
