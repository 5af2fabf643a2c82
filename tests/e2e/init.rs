//! `redlockd init` on three nodes that it loses its connections to, or that only look new.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::cluster::{Configuration, Lease, SHORT_WINDOW, marker_of, urls};
use crate::support::{Proxy, RedisServer, assert_contains, finish, redlockd, run, wait_until};

/// The first script that `init` calls is the handshake.
const HANDSHAKE: &str = "EVAL";
const WAIT: &[&str] = &["--wait=1m"];

/// New servers. Only `init` reaches them through the proxies.
struct Site {
    servers: [RedisServer; 3],
    proxies: [Proxy; 3],
}

impl Site {
    /// Starts servers, and drops the handshakes of `init` with those in `cut`.
    fn without(cut: &[usize]) -> Self {
        let servers = RedisServer::start_all();
        let proxies = servers.each_ref().map(Proxy::before);
        for node in cut {
            proxies[*node].lose_requests_with(Some(HANDSHAKE));
        }
        Self { servers, proxies }
    }

    fn init(&self, arguments: &[&str]) -> Command {
        let nodes = Configuration::new(&self.proxies.each_ref().map(Proxy::url), &[]);
        let mut command = redlockd(Path::new("/"));
        command.arg("init").args(nodes.flags()).args(arguments);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts `init --wait`, and returns when it has begun to retry the last two nodes.
    fn start_init(&self) -> Child {
        let init = self.init(WAIT).spawn().unwrap();
        let is_retried = |proxy: &Proxy| proxy.lost() > 1;
        wait_until("init retries", || self.proxies[1..].iter().all(is_retried));
        init
    }

    fn heal(&self) {
        for proxy in &self.proxies {
            proxy.lose_requests_with(None);
        }
    }

    fn gateways(&self) -> Configuration {
        Configuration::new(&urls(&self.servers), &[])
    }

    fn complete(&self) -> usize {
        let is_complete = |server: &&RedisServer| server.run(&["EXISTS", "redlockd:complete"]);
        self.servers.iter().filter(is_complete).count()
    }
}

#[test]
fn an_undisturbed_run_marks_all_nodes_complete() {
    let site = Site::without(&[]);
    assert_eq!(run(&mut site.init(WAIT)).ok(), "The nodes can vote now.\n");
    assert_eq!(site.complete(), 3);
}

#[test]
fn an_interrupted_run_finishes_the_remaining_nodes_and_marks_none_complete() {
    let site = Site::without(&[1, 2]);
    let init = site.start_init();
    site.heal();
    assert_contains(&finish(init).ok(), "can vote now");
    assert_eq!(site.complete(), 0);
    let gateway = site.gateways().start();
    Lease::acquire(&gateway, "/locks/a");
    gateway.until_settled();
}

#[test]
fn a_node_whose_response_was_lost_counts_towards_the_majority_and_the_rest_rejoins() {
    let site = Site::without(&[2]);
    site.proxies[1].lose_reply_to(HANDSHAKE);
    let said = run(&mut site.init(WAIT)).ok();
    assert_contains(&said, "n2 was initialised, and votes.\nNode n3 was not");
    assert_eq!(site.proxies[2].lost(), 1, "n3 is not retried");
    assert_eq!(site.complete(), 0);
    let gateway = site.gateways().start();
    let lease = Lease::acquire(&gateway, "/locks/a?ttl=5m");
    gateway.until_settled();
    site.servers[0].pause();
    lease.assert_survived(&gateway);
}

#[test]
fn a_run_without_a_majority_says_what_it_has_changed_and_how_to_go_on() {
    let site = Site::without(&[1, 2]);
    let said = run(&mut site.init(&["--wait=3s"])).refused();
    assert_contains(&said, "n1 was initialised, and votes.\nNode n2 was not");
    assert_contains(&said, "redlockd init --give-up-leases");
    site.heal();

    let said = run(&mut site.init(WAIT)).ok();
    assert_contains(&said, "Nothing was changed, because node n1 may have voted");
    assert_contains(&said, "No majority votes with these settings (1 of 3");
    assert_eq!(marker_of(&site.servers[1]), None);

    run(&mut site.init(&["--give-up-leases", "--yes"])).ok();
    Lease::acquire(&site.gateways().start(), "/locks/a");
}

#[test]
fn nodes_that_restart_during_a_run_are_left_alone() {
    let mut site = Site::without(&[1, 2]);
    let init = site.start_init();
    site.servers[1..].iter_mut().for_each(RedisServer::restart);
    site.heal();
    assert_contains(&finish(init).refused(), "n2 has restarted");
    assert_eq!(site.servers[1..].iter().find_map(marker_of), None);
}

#[test]
fn nodes_that_lose_the_marker_of_a_gateway_during_a_run_are_left_alone() {
    let site = Site::without(&[1, 2]);
    site.gateways().start().until_nodes_are("quarantined", 3);
    let init = site.start_init();
    for server in &site.servers[1..] {
        server.run::<()>(&["FLUSHALL"]);
    }
    assert_contains(&finish(init).refused(), "n2 has restarted or lost data");
}

#[test]
fn a_server_that_takes_the_address_between_survey_and_handshake_is_left_alone() {
    let (site, other) = (Site::without(&[]), RedisServer::start());
    site.proxies[2].lead_in_turn_to(&[&site.servers[2], &other]);
    assert_contains(&run(&mut site.init(WAIT)).ok(), "A majority can vote now");
    assert_eq!(marker_of(&other), None);
}

#[test]
fn servers_that_all_refuse_the_handshake_may_be_restarted_to_fix_that() {
    let mut site = Site::without(&[]);
    for server in &site.servers {
        server.run::<()>(&["ACL", "SETUSER", "default", "-eval"]);
    }
    let init = site.init(WAIT).spawn().unwrap();
    let is_left = |server: &RedisServer| {
        let calls: String = server.run(&["INFO", "commandstats"]);
        // Each survey scans once, and the third one follows the refusal.
        let is_early = calls.contains("scan:calls=1,") || calls.contains("scan:calls=2,");
        let has_surveyed_again = calls.contains("scan:calls=") && !is_early;
        has_surveyed_again && server.info("connected_clients") == "1"
    };
    wait_until("init pauses", || site.servers.iter().all(is_left));
    site.servers.iter_mut().for_each(RedisServer::kill);
    site.servers.iter_mut().for_each(RedisServer::restart);
    finish(init).ok();
}

#[test]
fn servers_that_accept_the_handshake_but_could_not_vote_are_no_success() {
    let site = Site::without(&[]);
    for server in &site.servers {
        server.run::<()>(&["ACL", "SETUSER", "default", "-evalsha"]);
    }
    assert_contains(&run(&mut site.init(&[])).refused(), "NOPERM");
}

#[test]
fn one_misconfigured_node_is_named_and_fails_a_run_without_a_wait() {
    for (arguments, code) in [(&[][..], 1), (WAIT, 0)] {
        let site = Site::without(&[]);
        site.servers[2].run::<()>(&["ACL", "SETUSER", "default", "-eval"]);
        let ended = run(&mut site.init(arguments));
        assert_eq!(ended.code, code);
        let said = ended.stdout + &ended.stderr;
        assert_contains(&said, "n3 was not initialised: the node's user may not");
        assert_contains(&said, "until you fix the other nodes");
    }
}

#[test]
fn nodes_that_a_running_gateway_has_seen_vote_are_not_new_after_a_loss_of_data() {
    let mut servers = RedisServer::start_all::<3>();
    let configuration = Configuration::new(&urls(&servers), &[SHORT_WINDOW]);
    let init = |arguments: &[&str]| {
        let mut command = redlockd(Path::new("/"));
        run(command
            .arg("init")
            .args(configuration.flags())
            .args(arguments))
        .ok()
    };
    // As in the chart, the gateway starts first.
    let gateway = configuration.start();
    assert_contains(&init(&[]), "The nodes can vote now");
    gateway.until_nodes_are("up", 3);
    Lease::acquire(&gateway, "/locks/job?ttl=5m");

    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::restart);
    let refusal = init(&[]);
    assert_contains(&refusal, "Nothing was changed");
    assert_contains(&refusal, "redlockd init --give-up-leases");
    gateway.until_nodes_are("quarantined", 3);
    gateway.post("/locks/job").assert_problem(503, "no_quorum");

    init(&["--give-up-leases", "--yes"]);
    gateway.until_nodes_are("up", 3);
    Lease::acquire(&gateway, "/locks/job?ttl=5m");
}
