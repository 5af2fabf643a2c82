//! `redlockd init --give-up-leases` ends a quarantine of hours or days in seconds.

use std::path::Path;
use std::time::Duration;

use crate::support::cluster::{
    Configuration, Lease, SHORT_WINDOW, decided, marker_of, throughout, until_votes_on, urls,
};
use crate::support::{
    Finished, Gateway, HttpResponse, RedisServer, Terminal, assert_contains, data_directory,
    granted, records_on, redlockd, run, wait_until,
};

const ONE_DAY: &[&str] = &[SHORT_WINDOW, "--max-ttl=24h"];
const LOCK: &str = "/locks/held";

/// Returns the flags for these servers, with the names that [`Configuration::new`] gives them.
pub(super) fn node_flags(servers: &[RedisServer]) -> Vec<String> {
    let flag = |(url, number): (String, usize)| format!("--node=n{number}={url}");
    urls(servers).into_iter().zip(1..).map(flag).collect()
}

/// Runs the command without a terminal. Without servers, it uses the embedded node.
fn give_up(servers: &[RedisServer], settings: &[&str], more: &[&str]) -> Finished {
    let mut command = redlockd(Path::new("/"));
    command.args(["init", "--give-up-leases"]);
    run(command.args(node_flags(servers)).args(settings).args(more))
}

/// Restarts the servers all at once, so that none can rejoin with the help of another.
fn restart_into_quarantine(servers: &mut [RedisServer], gateway: &Gateway) {
    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::restart);
    gateway.until_nodes_are("quarantined", servers.len());
}

/// Checks that a lease of [`LOCK`] blocks rivals until it is released, and is never extended.
fn assert_only_blocks(gateway: &Gateway, lease: &HttpResponse) {
    let id = lease.str("lease_id");
    // A refused extension must not start a repair that revives the lease.
    throughout(Duration::from_millis(500), || {
        decided(|| gateway.put(LOCK, id)).assert_problem(410, "lease_expired");
        decided(|| gateway.post(LOCK)).assert_problem(423, "locked");
    });
    decided(|| gateway.delete(LOCK, id)).ok();
    assert!(lease.u64("fencing_token") < granted(gateway, LOCK).u64("fencing_token"));
}

#[test]
fn nodes_that_all_lost_their_data_vote_again_and_tokens_keep_their_order() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Configuration::new(&urls(&servers), ONE_DAY).start_first();
    let forgotten = granted(&gateway, "/locks/held?ttl=4h");
    restart_into_quarantine(&mut servers, &gateway);
    assert_eq!(gateway.post(LOCK).status, 503);

    let said = give_up(&servers, ONE_DAY, &["--yes"]).ok();
    assert_contains(&said, "Node n1 is in quarantine for");
    assert_contains(&said, "A lease that no node remembers is given up");
    gateway.until_nodes_are("up", 3);
    assert!(forgotten.u64("fencing_token") < granted(&gateway, LOCK).u64("fencing_token"));

    // Without a quarantine, the command leaves healthy leases alone.
    let lease = Lease::acquire(&gateway, "/locks/later?ttl=4h");
    let said = give_up(&servers, ONE_DAY, &["--yes"]).ok();
    assert_contains(&said, "Nothing to do");
    lease.assert_survived(&gateway);
}

#[test]
fn a_released_lease_that_returns_from_disk_blocks_rivals_and_is_never_extended() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Configuration::new(&urls(&servers), ONE_DAY).start_first();
    let lease = granted(&gateway, "/locks/held?ttl=4h");
    wait_until("every server has the lease", || {
        records_on(&servers, "held") == 3
    });
    // Each server reads its snapshot at its next start.
    for server in &servers {
        server.run::<()>(&["SAVE"]);
    }
    decided(|| gateway.delete(LOCK, lease.str("lease_id"))).ok();
    // A gateway that has not heard from a node would retry the release after the restart.
    drop(gateway);
    servers.iter_mut().for_each(RedisServer::restart);
    assert_eq!(records_on(&servers, "held"), 3);
    let gateway = Configuration::new(&urls(&servers), ONE_DAY).start();
    gateway.until_nodes_are("quarantined", 3);

    give_up(&servers, ONE_DAY, &["--yes"]).ok();
    gateway.until_nodes_are("up", 3);
    assert_only_blocks(&gateway, &lease);
}

#[test]
fn a_mistaken_max_ttl_of_a_week_does_not_delay_a_later_rejoin() {
    let mut servers = RedisServer::start_all::<3>();
    let urls = urls(&servers);
    drop(Configuration::new(&urls, &[SHORT_WINDOW]).start_first());
    let mistaken = [SHORT_WINDOW, "--generation=2", "--max-ttl=168h"];
    let gateway = Configuration::new(&urls, &mistaken).start();
    gateway.until_nodes_are("quarantined", 3);
    drop(gateway);
    let corrected = [SHORT_WINDOW, "--generation=3", "--max-ttl=5m"];
    let gateway = Configuration::new(&urls, &corrected).start();
    gateway.until_nodes_are("quarantined", 3);

    give_up(&servers, &corrected, &["--yes"]).ok();
    gateway.until_nodes_are("up", 3);
    let lease = Lease::acquire(&gateway, "/locks/held?ttl=5m");
    wait_until("every server has the lease", || {
        records_on(&servers, "held") == 3
    });
    servers[0].restart();
    until_votes_on(&gateway, 0, &servers[0]);
    lease.assert_survived(&gateway);
}

#[test]
fn a_wrong_generation_or_a_missing_confirmation_changes_nothing() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Configuration::new(&urls(&servers), ONE_DAY).start_first();
    restart_into_quarantine(&mut servers, &gateway);
    drop(gateway);
    let markers = || servers.each_ref().map(marker_of);
    let before = markers();

    let wrong = give_up(&servers, ONE_DAY, &["--generation=2", "--yes"]).refused();
    assert_contains(&wrong, "no node has these settings with generation 2");
    assert_eq!(markers(), before);

    assert_contains(&give_up(&servers, ONE_DAY, &[]).refused(), "pass --yes");
    assert_eq!(markers(), before);

    let directory = data_directory();
    let (nodes, settings) = (node_flags(&servers).join(" "), ONE_DAY.join(" "));
    let command = format!("redlockd init --give-up-leases {nodes} {settings}; echo exit code $?");
    let mut terminal = Terminal::start(directory.path(), "", &command);
    terminal.until("Continue? [y/N]");
    terminal.enter("no\n");
    terminal.until("nothing was changed");
    terminal.until("exit code 1");
    assert_eq!(markers(), before);
}

#[test]
fn the_quarantine_of_an_embedded_node_is_ended_while_its_gateway_is_stopped() {
    let directory = data_directory();
    let data = format!("--data-dir={}", directory.path().display());
    let first = [ONE_DAY, &[&*data, "--node-timeout=5s"]].concat();
    let lease = granted(&Gateway::start(&first), "/locks/held?ttl=4h");
    let second = [&first[..], &["--generation=2"]].concat();
    let mut gateway = Gateway::start(&second);
    gateway.until_nodes_are("quarantined", 1);
    let refusal = give_up(&[], &second, &["--yes"]).refused();
    assert_contains(&refusal, "stop it first");

    gateway.kill();
    gateway.wait_exit();
    let said = give_up(&[], &second, &["--yes"]).ok();
    assert_contains(&said, "The embedded node is in quarantine for");
    gateway.restart();
    gateway.until_nodes_are("up", 1);
    assert_only_blocks(&gateway, &lease);
}
