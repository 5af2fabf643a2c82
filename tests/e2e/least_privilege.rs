//! The Redis user in docs/how-to/nodes.md has all permissions that a gateway needs, and no others.

use std::collections::HashMap;

use redis::RedisResult;

use crate::support::cluster::decided;
use crate::support::{
    Gateway, RedisServer, assert_contains, end_quarantine, eventually, machine_to_itself, rules_in,
    wait_until,
};

const PAGE: &str = include_str!("../../docs/how-to/nodes.md");
const USER: &str = "redlockd";
const PASSWORD: &str = "a-long-password";

/// Returns the ACL rules of the documented user.
fn rules() -> Vec<&'static str> {
    rules_in(PAGE)
}

/// Starts a server with the documented user and these rules.
fn server_with(rules: &[&str]) -> RedisServer {
    let server = RedisServer::start();
    server.run::<()>(&[&["ACL", "SETUSER", USER], rules].concat());
    server
}

fn gateway_on(server: &RedisServer, more: &[&str]) -> Gateway {
    let node = format!("n1=redis://{USER}:{PASSWORD}@127.0.0.1:{}", server.port());
    Gateway::start_in(
        &[("REDLOCKD_NODES", &node)],
        &[&["--node-timeout=5s"], more].concat(),
    )
}

/// Returns whether the gateway can acquire, extend, inspect, list and release locks on its node.
fn does_everything(gateway: &Gateway, server: &RedisServer) -> bool {
    if gateway.nodes()[0]["state"] != "up" {
        end_quarantine(server.url()).unwrap();
        return false;
    }
    let grant = gateway.post("/locks/least?lease_id=chosen-by-the-client");
    let steps = [
        gateway.post("/locks/least?lease_id=chosen-by-the-client"),
        gateway.put("/locks/least?ttl=1m", "chosen-by-the-client"),
        gateway.get("/locks/least"),
        gateway.get("/locks?prefix=l"),
        gateway.delete("/locks/least", "chosen-by-the-client"),
        gateway.post("/locks/shared?mode=shared&lease_id=chosen-by-the-client"),
        gateway.post("/locks/shared?mode=shared&lease_id=chosen-by-another-one"),
        gateway.get("/locks/shared"),
        gateway.delete("/locks/shared", "chosen-by-the-client"),
        gateway.delete("/locks/shared", "chosen-by-another-one"),
    ];
    grant.status == 200 && steps.iter().all(|response| response.status == 200)
}

/// Returns whether the log says that the user may not send messages to other gateways.
fn messages_are_forbidden(gateway: &Gateway) -> bool {
    let log = gateway.log();
    log.contains("cannot exchange notifications with other gateways") && log.contains("may not run")
}

#[test]
fn the_documented_redis_user_is_sufficient() {
    let _machine = machine_to_itself();
    let server = server_with(&rules());
    let gateway = gateway_on(&server, &[]);
    assert!(
        eventually("all is well", || does_everything(&gateway, &server)
            .then_some(true)),
        "{:?}",
        gateway.nodes()
    );
    let refused = server.run::<Vec<redis::Value>>(&["ACL", "LOG"]);
    assert!(refused.is_empty(), "{refused:?}");
    // Messages need permission both to publish and to subscribe.
    let is_notified = release_wakes_another_gateway(&server, &gateway);
    assert!(
        is_notified && !messages_are_forbidden(&gateway),
        "{}",
        gateway.log()
    );
}

/// Returns whether a release through one gateway wakes a waiter in another.
fn release_wakes_another_gateway(server: &RedisServer, gateway: &Gateway) -> bool {
    let other = gateway_on(server, &[]);
    let held = gateway.post("/locks/held").ok();
    let mut client = other.client();
    let waiting =
        std::thread::spawn(move || client.request("POST", "/locks/held?wait=1m", &[]).unwrap());
    wait_until("the first gateway knows that a client waits", || {
        gateway.metric("redlockd_peer_messages_received_total") > 0.0
    });
    gateway.delete("/locks/held", held.str("lease_id")).ok();
    waiting.join().unwrap().ok();
    other.metric("redlockd_peer_messages_received_total") > 0.0
}

#[test]
fn trusting_persistence_needs_permission_to_read_the_configuration() {
    let with_config = &[&rules()[..], &["+config|get"]].concat();
    for (rules, persistence) in [(&rules(), "unknown"), (with_config, "every_change")] {
        let server = server_with(rules);
        durable(&server);
        let gateway = gateway_on(&server, &["--trust-persistence"]);
        assert_eq!(gateway.nodes()[0]["persistence"], persistence, "{rules:?}");
    }
}

/// Acquires a lock on a durable server whose default user has these rules, restarts the server, and
/// returns the gateway once it has judged the restart.
fn restarted_under_a_lock(default_rules: &str) -> (RedisServer, Gateway) {
    let arguments = format!(
        "--appendonly yes --appendfsync always --user {USER} {} +config|get \
         --user default {default_rules} on nopass +info +bgrewriteaof",
        rules().join(" ")
    );
    let mut server = RedisServer::start_with(&arguments.split(' ').collect::<Vec<_>>());
    let gateway = gateway_on(&server, &["--trust-persistence"]);
    let url = format!("redis://{USER}:{PASSWORD}@127.0.0.1:{}", server.port());
    gateway.until_nodes_vote(&[url]);
    // The marker is then in the base file, which the server loads without checking permissions.
    server.run::<()>(&["BGREWRITEAOF"]);
    wait_until("the rewrite is over", || {
        gateway.nodes()[0]["persistence"] == "every_change"
    });
    decided(|| gateway.post("/locks/held?ttl=5m")).ok();
    server.restart();
    wait_until("the gateway has seen the restart", || {
        gateway.nodes()[0]["run_id"] == server.run_id()
    });
    (server, gateway)
}

#[test]
fn the_documented_default_user_lets_a_server_load_its_locks() {
    let mut lines = PAGE.lines();
    let rules = lines.find_map(|line| line.strip_prefix("user default "));
    let (_server, gateway) = restarted_under_a_lock(rules.unwrap());
    decided(|| gateway.post("/locks/held")).assert_problem(423, "locked");
}

#[test]
fn a_server_that_skips_writes_of_its_append_only_file_is_quarantined() {
    let (_server, gateway) = restarted_under_a_lock("off");
    if gateway.nodes()[0]["state"] == "up" {
        // Not every version checks permissions while it loads.
        decided(|| gateway.post("/locks/held")).assert_problem(423, "locked");
    } else {
        gateway.post("/locks/held").assert_problem(503, "no_quorum");
        assert_contains(&gateway.get("/nodes").text, "it skipped writes");
    }
}

/// Returns the commands that the server has refused.
fn refused_commands(server: &RedisServer) -> Vec<String> {
    let log: Vec<HashMap<String, String>> = server.run(&["ACL", "LOG"]);
    log.iter().map(|entry| entry["object"].clone()).collect()
}

#[test]
fn every_permission_of_the_documented_redis_user_is_needed() {
    let _machine = machine_to_itself();
    let rules = rules();
    let control = server_with(&rules);
    let gateway = gateway_on(&control, &[]);
    wait_until("the full list suffices", || {
        does_everything(&gateway, &control)
    });
    assert_eq!(refused_commands(&control), [""; 0]);

    for command in rules.iter().filter(|rule| rule.starts_with('+')) {
        let others: Vec<_> = rules
            .iter()
            .copied()
            .filter(|rule| rule != command)
            .collect();
        let server = server_with(&others);
        let gateway = gateway_on(&server, &[]);
        if ["+publish", "+subscribe"].contains(command) {
            // Locks work without these permissions.
            wait_until("all is well", || does_everything(&gateway, &server));
            gateway.post("/locks/held").ok();
            assert_eq!(gateway.post("/locks/held?wait=1ms").status, 423);
            wait_until(&format!("{command} is missed"), || {
                messages_are_forbidden(&gateway)
            });
        }
        wait_until(&format!("{command} is needed"), || {
            does_everything(&gateway, &server);
            // Redis 6.2 does not log the subcommand.
            let names = [&command[1..], command[1..].split('|').next().unwrap()];
            refused_commands(&server)
                .iter()
                .any(|refused| names.contains(&refused.as_str()))
        });
    }
}

#[test]
fn the_documented_redis_user_can_do_nothing_else() {
    let server = server_with(&rules());
    server.run::<()>(&["SET", "another:key", "of another program"]);
    let client = redis::Client::open(format!(
        "redis://{USER}:{PASSWORD}@127.0.0.1:{}",
        server.port()
    ))
    .unwrap();
    let mut connection = client.get_connection().unwrap();
    let mut run = |command: &[&str]| -> RedisResult<redis::Value> {
        redis::cmd(command[0])
            .arg(&command[1..])
            .query(&mut connection)
    };
    for command in [
        &["GET", "another:key"][..],
        &["SET", "another:key", "x"],
        &["DEL", "another:key"],
        &[
            "EVAL",
            "return redis.call('GET', KEYS[1])",
            "1",
            "another:key",
        ],
        &["EVAL", "return redis.call('FLUSHALL')", "0"],
        &["KEYS", "*"],
        &["FLUSHALL"],
        &["FLUSHDB"],
        &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"],
        &["CONFIG", "GET", "requirepass"],
        &["SHUTDOWN", "NOSAVE"],
        &["REPLICAOF", "127.0.0.1", "1"],
        &["ACL", "LIST"],
        &["SCRIPT", "FLUSH"],
        &["SUBSCRIBE", "another"],
        &["MONITOR"],
    ] {
        let refused = run(command).unwrap_err().to_string();
        // The error message differs between Redis versions, commands and keys.
        let forbidden = [
            "NOPERM",
            "no permissions",
            "No permissions",
            "can't run this command",
            "can't access at least one",
        ];
        assert!(
            forbidden.iter().any(|words| refused.contains(words)),
            "{command:?}: {refused}"
        );
    }
    assert_eq!(
        server.run::<String>(&["GET", "another:key"]),
        "of another program"
    );
}

fn durable(server: &RedisServer) {
    for (name, value) in [
        ("appendonly", "yes"),
        ("appendfsync", "always"),
        ("no-appendfsync-on-rewrite", "no"),
    ] {
        server.run::<()>(&["CONFIG", "SET", name, value]);
    }
    // While Redis creates its append-only file, it cannot tell whether it persists every change.
    wait_until("its log is begun", || {
        let info: String = server.run(&["INFO", "persistence"]);
        info.contains("aof_rewrite_in_progress:0") && info.contains("aof_rewrite_scheduled:0")
    });
}

#[test]
fn a_command_that_a_node_refuses_fails_alone_and_says_why() {
    let server = server_with(&[&rules()[..], &["-zadd"]].concat());
    let gateway = gateway_on(&server, &[]);
    wait_until("the node votes", || {
        end_quarantine(server.url()).unwrap();
        gateway.post("/locks/first").status == 200
    });
    let callers = std::thread::scope(|scope| {
        let shared = scope.spawn(|| {
            let mut refused = None;
            for _ in 0..50 {
                refused = Some(gateway.post("/locks/shared?mode=shared"));
            }
            refused.unwrap()
        });
        for number in 0..50 {
            gateway.post(&format!("/locks/alone/{number}")).ok();
        }
        shared.join().unwrap()
    });
    assert_eq!(callers.status, 503, "{callers:?}");
    assert_eq!(callers["votes"][0]["vote"], "failed");
    wait_until("the reason names the command", || {
        let refused = gateway.post("/locks/shared?mode=shared");
        let reason = refused["votes"][0]["reason"].as_str().unwrap_or_default();
        reason.contains("'zadd'")
    });
    assert!(gateway.log().contains("could not execute a command"));
}
