//! Each kind of change keeps all leases, and locks the old gateways out.

use super::harness::{Held, assert_unsealed, first_generation, generation};
use crate::support::cluster::{Configuration, SHORT_WINDOW, decided, marker_of, urls};
use crate::support::{
    Gateway, RedisServer, assert_contains, granted, record_on, records_on, redlockd, rules_in, run,
    wait_until,
};

/// A cluster that goes through one change after another.
struct Chain {
    number: u64,
    configuration: Configuration,
    gateway: Gateway,
    held: Held,
}

/// Whether a change names the old settings in `--from`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Old {
    Named,
    Inferred,
}

impl Chain {
    fn start(servers: &[RedisServer]) -> Self {
        let (configuration, gateway, held) = first_generation(servers);
        Self {
            number: 1,
            configuration,
            gateway,
            held,
        }
    }

    /// Changes to the next generation while the old gateway runs, and then replaces that gateway.
    fn change(&mut self, servers: &[RedisServer], settings: &[&str], old: Old) {
        self.number += 1;
        println!("generation {}: {settings:?}", self.number);
        let new = generation(self.number, &urls(servers), settings);
        let from = (old == Old::Named).then_some(&self.configuration);
        assert_contains(&new.apply(from).ok(), "Done after");
        assert_unsealed(servers);
        self.held.assert_refused_by(&self.gateway);

        (self.gateway, self.configuration) = (new.start(), new);
        self.gateway.until_nodes_are("up", servers.len());
        self.held.assert_kept(&self.gateway);
    }
}

/// Checks that the servers are retired. The first one was the node with the number `first`.
fn assert_retired(servers: &[RedisServer], first: usize) {
    for (index, server) in servers.iter().enumerate() {
        let name = format!("|no longer n{}|", first + index);
        assert_contains(&marker_of(server).unwrap(), &name);
    }
}

#[test]
fn leases_survive_more_fewer_and_other_nodes() {
    let servers = RedisServer::start_all::<8>();
    let (three, five) = (&servers[..3], &servers[..5]);
    let mut chain = Chain::start(&servers[..1]);
    chain.change(three, &[], Old::Inferred);
    chain.change(five, &[], Old::Inferred);

    // This copy is on a minority of the five nodes, but on a majority of the three that stay.
    let record = record_on(&servers[0], "exclusive").unwrap();
    for server in &servers[..2] {
        server.run::<()>(&["SET", "redlockd:lock:minority", &record, "EX", "180"]);
    }
    let brief = granted(&chain.gateway, "/locks/brief?ttl=3m");
    chain.change(three, &[], Old::Named);
    assert_eq!(records_on(three, "minority"), 0);
    assert_retired(&five[3..], 4);

    // The retired servers miss this release, and must not bring the lease back.
    decided(|| chain.gateway.delete("/locks/brief", brief.str("lease_id"))).ok();
    chain.change(five, &[], Old::Inferred);
    assert_eq!(records_on(five, "brief"), 0);

    chain.change(&servers[5..], &[], Old::Named);
    assert_retired(five, 1);
    chain.held.release(&chain.gateway);
}

#[test]
fn leases_survive_a_change_of_each_shared_setting() {
    let servers = RedisServer::start_all::<3>();
    let mut chain = Chain::start(&servers);
    let long = "/locks/long?ttl=4h";
    assert_eq!(chain.gateway.post(long).status, 400);
    chain.change(&servers, &["--max-ttl=5h"], Old::Inferred);
    let lease = granted(&chain.gateway, long);
    decided(|| chain.gateway.delete("/locks/long", lease.str("lease_id"))).ok();
    wait_until("every server has the release", || {
        records_on(&servers, "long") == 0
    });

    let mut settings = vec!["--max-ttl=4m"];
    chain.change(&servers, &settings, Old::Inferred);
    assert_eq!(chain.gateway.post(long).status, 400);
    for (setting, old) in [
        ("--trust-persistence", Old::Inferred),
        ("--lock-prefix=jobs:", Old::Named),
    ] {
        settings.push(setting);
        chain.change(&servers, &settings, old);
    }
    settings.extend(["--clock-window=350ms", "--clock-jump-margin=100ms"]);
    chain.change(&servers, &settings, Old::Named);
    for server in &servers {
        assert!(server.run::<bool>(&["EXISTS", "jobs:exclusive"]));
    }
    chain.held.release(&chain.gateway);
}

#[test]
fn the_documented_redis_user_can_make_a_change() {
    let rules = rules_in(include_str!("../../../../docs/how-to/nodes.md"));
    let servers = RedisServer::start_all::<3>();
    let mut nodes = Vec::new();
    for (index, server) in servers.iter().enumerate() {
        let mut create = vec!["ACL", "SETUSER", "redlockd"];
        create.extend_from_slice(&rules);
        server.run::<()>(&create);
        let url = server.url().replace("//", "//redlockd:a-long-password@");
        nodes.push(format!("n{}={url}", index + 1));
    }
    let old = Gateway::start_in(&[("REDLOCKD_NODES", &nodes[0])], &[SHORT_WINDOW]);
    old.until_nodes_vote(&urls(&servers[..1]));
    let held = Held::acquire(&old, &servers[..1]);

    let (nodes, settings) = (nodes.join(","), [SHORT_WINDOW, "--generation=2"]);
    let mut command = redlockd(old.directory());
    command.args(["reconfigure", "--yes"]).args(settings);
    let changed = run(command.env("REDLOCKD_NODES", &nodes));
    assert_contains(&changed.ok(), "Done after");
    held.assert_kept(&Gateway::start_in(&[("REDLOCKD_NODES", &nodes)], &settings));
    for server in &servers {
        let refused = server.run::<Vec<redis::Value>>(&["ACL", "LOG"]);
        assert!(refused.is_empty(), "{refused:?}");
    }
}
