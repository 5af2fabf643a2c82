//! A gateway follows the address of a node when it moves to another server.

use std::time::Duration;

use crate::support::cluster::{
    Addresses, Configuration, Lease, SHORT_WINDOW, assert_n1_keeps_apart, marker_of, throughout,
    until_marked_as, until_votes_on, urls,
};
use crate::support::{Gateway, Proxy, RedisServer, records_on, wait_until};

/// Settings for a quarantine of three seconds. Two nodes that change at the same time cannot
/// rejoin, and must wait until their quarantine ends.
const SHORT_QUARANTINE: &[&str] = &[SHORT_WINDOW, "--max-ttl=3s"];

/// Starts three servers, and a gateway that reaches them by addresses that can move.
fn start(settings: &[&str]) -> ([RedisServer; 3], Addresses, Gateway) {
    let servers = RedisServer::start_all();
    let addresses = Addresses::of(&servers);
    let gateway = addresses.configuration(settings).start_first();
    (servers, addresses, gateway)
}

/// Acquires a lease that outlasts the test. Returns when every server has it.
fn hold(gateway: &Gateway, servers: &[RedisServer]) -> Lease {
    let lease = Lease::acquire(gateway, "/locks/held?ttl=5m");
    wait_until("every server has the lease", || {
        records_on(servers, "held") == servers.len()
    });
    lease
}

/// Acquires one new lock after another for the duration `time`.
fn assert_locks_work(gateway: &Gateway, prefix: &str, time: Duration) {
    let mut number = 0;
    throughout(time, || {
        number += 1;
        Lease::acquire(gateway, &format!("/locks/{prefix}/{number}?"));
    });
}

#[test]
fn a_gateway_follows_an_address_that_moves_and_reports_it() {
    let (servers, addresses, gateway) = start(&[SHORT_WINDOW]);
    let lease = hold(&gateway, &servers);
    let changes = |node: &str| {
        gateway.metric(&format!(
            "redlockd_node_address_changes_total{{node=\"{node}\"}}"
        ))
    };
    assert_eq!(changes("n1"), 0.0);

    let new = RedisServer::start();
    addresses.lead(0, &new);
    wait_until("the gateway has a finding", || {
        let nodes = gateway.get("/nodes").ok();
        let mut findings = nodes["findings"].as_array().unwrap().iter();
        findings.any(|finding| finding["code"] == "address_moved" && finding["node"] == "n1")
    });
    until_marked_as(&servers[0], "no longer n1");
    until_votes_on(&gateway, 0, &new);
    assert!(gateway.log().contains("leads to another server"));
    assert_eq!(["n1", "n2", "n3"].map(changes), [1.0, 0.0, 0.0]);
    lease.assert_survived(&gateway);
}

#[test]
fn gateways_from_before_and_after_an_address_has_moved_grant_nothing_twice() {
    let (servers, addresses, earlier) = start(&[]);
    let lease = hold(&earlier, &servers);
    let new = RedisServer::start();
    let later_addresses = Addresses::of(&servers);
    addresses.lead(0, &new);
    later_addresses.lead(0, &new);
    let later = later_addresses.configuration(&[]).start();
    until_votes_on(&later, 0, &new);

    assert_n1_keeps_apart([(&earlier, &addresses), (&later, &later_addresses)]);
    until_marked_as(&servers[0], "no longer n1");
    until_votes_on(&earlier, 0, &new);
    later.until_nodes_are("up", 3);
    lease.assert_survived(&later);
}

#[test]
fn a_gateway_retires_an_unrelated_server_that_had_the_address_of_a_restarted_node() {
    let (mut servers, addresses, earlier) = start(&[SHORT_WINDOW]);
    let lease = hold(&earlier, &servers);
    let stranger = RedisServer::start();
    servers[0].kill();
    addresses.lead(0, &stranger);
    servers[0] = RedisServer::start();
    until_marked_as(&stranger, "n1");
    // A call may have made the handshake. Only a probe keeps the connection for the retirement.
    let run_id = stranger.run_id();
    wait_until("a probe has reached the stranger", || {
        earlier.nodes()[0]["run_id"] == run_id.as_str()
    });

    addresses.lead(0, &servers[0]);
    until_votes_on(&earlier, 0, &servers[0]);
    until_marked_as(&stranger, "no longer n1");
    let later_addresses = Addresses::of(&servers);
    let later = later_addresses.configuration(&[SHORT_WINDOW]).start();
    later.until_nodes_are("up", 3);
    lease.assert_survived(&later);
    assert_n1_keeps_apart([(&earlier, &addresses), (&later, &later_addresses)]);
}

#[test]
fn two_nodes_that_restart_at_swapped_addresses_recover() {
    let (mut servers, addresses, mut gateway) = start(SHORT_QUARANTINE);
    servers[..2].iter_mut().for_each(RedisServer::kill);
    addresses.lead(0, &servers[1]);
    addresses.lead(1, &servers[0]);
    servers[..2].iter_mut().for_each(RedisServer::restart);
    until_marked_as(&servers[1], "n1");
    until_marked_as(&servers[0], "n2");

    addresses.lead(0, &servers[0]);
    addresses.lead(1, &servers[1]);
    until_votes_on(&gateway, 0, &servers[0]);
    until_votes_on(&gateway, 1, &servers[1]);
    // A new process has no old connections that could hide wrong markers.
    gateway.restart();
    gateway.until_nodes_are("up", 3);
    Lease::acquire(&gateway, "/locks/healed?");
}

#[test]
fn two_running_nodes_that_swap_their_addresses_recover() {
    let (servers, addresses, mut gateway) = start(SHORT_QUARANTINE);
    addresses.lead(0, &servers[1]);
    addresses.lead(1, &servers[0]);
    until_votes_on(&gateway, 0, &servers[1]);
    until_votes_on(&gateway, 1, &servers[0]);
    gateway.restart();
    gateway.until_nodes_are("up", 3);
    Lease::acquire(&gateway, "/locks/healed?");
}

/// The delay is needed because DNS may still have the old addresses. If they return, the nodes vote
/// again without a quarantine.
#[test]
fn nodes_that_restart_with_their_data_at_swapped_addresses_recover_after_30_seconds() {
    let (mut servers, addresses, gateway) = start(SHORT_QUARANTINE);
    for server in &mut servers[..2] {
        server.run::<()>(&["SAVE"]);
        server.kill();
    }
    addresses.lead(0, &servers[1]);
    addresses.lead(1, &servers[0]);
    servers[..2].iter_mut().for_each(RedisServer::restart);
    throughout(Duration::from_secs(28), || {
        assert!(marker_of(&servers[0]).unwrap().contains("|n1|"));
    });
    until_votes_on(&gateway, 0, &servers[1]);
    until_votes_on(&gateway, 1, &servers[0]);
    Lease::acquire(&gateway, "/locks/healed?");
}

#[test]
fn addresses_that_briefly_lead_to_empty_servers_change_nothing() {
    let (servers, addresses, gateway) = start(&[SHORT_WINDOW]);
    let others = RedisServer::start_all::<2>();
    let markers = || -> Vec<_> { servers.iter().chain(&others).map(marker_of).collect() };
    let before = markers();
    (0..2).for_each(|node| addresses.lead(node, &others[node]));
    wait_until("the gateway has seen it", || {
        gateway.log().contains("leads to another server")
    });
    (0..2).for_each(|node| addresses.lead(node, &servers[node]));
    assert_locks_work(&gateway, "afterwards", Duration::from_secs(4));
    assert_eq!(markers(), before);
}

#[test]
fn the_only_node_waits_for_its_leases_when_its_address_moves() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let address = Proxy::before(&old);
    let gateway = Configuration::new(&[address.url()], &["--max-ttl=6s"]).start_first();
    address.route_to(&new);
    let lease = Lease::acquire(&gateway, "/locks/held?ttl=6s");
    until_marked_as(&old, "no longer n1");
    lease.assert_next_grant_follows(&gateway);
    until_votes_on(&gateway, 0, &new);
}

/// Points two addresses for two seconds at servers of another cluster, and checks that neither
/// cluster is affected. The other cluster uses `settings`, and its node names start with `prefix`.
fn assert_another_cluster_does_no_harm(prefix: &str, settings: &[&str]) {
    let (servers, addresses, gateway) = start(&[SHORT_WINDOW]);
    let others = RedisServer::start_all::<3>();
    let other_gateway = Configuration::named(prefix, &urls(&others), settings).start_first();
    let lease = hold(&gateway, &servers);
    let markers = || -> Vec<_> { servers.iter().chain(&others).map(marker_of).collect() };
    let before = markers();

    (0..2).for_each(|node| addresses.lead(node, &others[node]));
    assert_locks_work(&gateway, "meanwhile", Duration::from_secs(2));
    (0..2).for_each(|node| addresses.lead(node, &servers[node]));
    // This is longer than a gateway takes to confirm that an address has moved.
    assert_locks_work(&gateway, "afterwards", Duration::from_secs(4));

    assert_eq!(markers(), before);
    for (node, server) in servers.iter().enumerate() {
        until_votes_on(&gateway, node, server);
    }
    lease.assert_survived(&gateway);
    other_gateway.until_nodes_are("up", 3);
    Lease::acquire(&other_gateway, "/locks/held?");
}

#[test]
fn addresses_that_briefly_lead_to_a_cluster_with_other_names_retire_nothing() {
    assert_another_cluster_does_no_harm("other", &[SHORT_WINDOW]);
}

#[test]
fn addresses_that_briefly_lead_to_a_cluster_with_other_settings_retire_nothing() {
    assert_another_cluster_does_no_harm("n", &[SHORT_WINDOW, "--max-ttl=1m"]);
}

#[test]
fn an_address_that_leads_to_two_servers_in_turn_does_not_stop_locks() {
    let (servers, addresses, gateway) = start(&[SHORT_WINDOW]);
    let lease = hold(&gateway, &servers);
    let second = RedisServer::start();
    addresses.0[0].lead_in_turn_to(&[&second, &servers[0]]);
    assert_locks_work(&gateway, "meanwhile", Duration::from_secs(6));
    lease.assert_survived(&gateway);

    addresses.lead(0, &servers[0]);
    until_votes_on(&gateway, 0, &servers[0]);
}

#[test]
fn a_retired_server_votes_again_when_its_address_moves_back() {
    let (servers, addresses, gateway) = start(&[SHORT_WINDOW]);
    let lease = hold(&gateway, &servers);
    let new = RedisServer::start();
    addresses.lead(0, &new);
    until_marked_as(&servers[0], "no longer n1");
    until_votes_on(&gateway, 0, &new);

    addresses.lead(0, &servers[0]);
    until_marked_as(&new, "no longer n1");
    until_votes_on(&gateway, 0, &servers[0]);
    lease.assert_survived(&gateway);
}

#[test]
fn a_retirement_that_the_old_server_refuses_is_logged() {
    let (servers, addresses, gateway) = start(&[SHORT_WINDOW]);
    servers[0].run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let new = RedisServer::start();
    addresses.lead(0, &new);
    wait_until("the log has a warning", || {
        gateway
            .log()
            .lines()
            .any(|line| line.contains("WARN") && line.contains("cannot retire"))
    });
    until_votes_on(&gateway, 0, &new);
}
