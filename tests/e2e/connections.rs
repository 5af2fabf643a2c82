//! Servers that refuse new connections, have high latency, or refuse a command.

use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::support::{
    Distance, Gateway, RedisServer, assert_contains, machine_to_itself, redlockd, run, wait_until,
};

const USER: &str = "worker";

/// Resets [`USER`] on every server to this password and all permissions, then applies the ACL rules
/// in `rights`.
fn allow(servers: &[RedisServer], password: &str, rights: &[&str]) {
    let password = format!(">{password}");
    let all = ["on", &*password, "~*", "&*", "+@all"];
    for server in servers {
        server.run::<()>(&[&["ACL", "SETUSER", USER, "reset"], &all[..], rights].concat());
    }
}

/// Returns the URLs of the servers for [`USER`] with the password `first`.
fn urls(servers: &[RedisServer]) -> Vec<String> {
    let url = |server: &RedisServer| format!("redis://{USER}:first@127.0.0.1:{}", server.port());
    servers.iter().map(url).collect()
}

/// Returns the field `problem` of each finding with this code.
fn problems(document: &Value, code: &str) -> Vec<String> {
    let findings = document["findings"].as_array().unwrap().iter();
    let with_code = findings.filter(|finding| finding["code"] == code);
    with_code
        .map(|finding| finding["problem"].as_str().unwrap().to_owned())
        .collect()
}

/// Returns the value of `REDLOCKD_NODES` for these URLs. A flag with a password would be refused.
fn nodes(urls: &[String]) -> String {
    let nodes = urls.iter().enumerate();
    let nodes: Vec<_> = nodes
        .map(|(index, url)| format!("n{}={url}", index + 1))
        .collect();
    nodes.join(",")
}

/// Starts a gateway on new servers. Returns when every node votes.
fn gateway_on(urls: &[String]) -> Gateway {
    let nodes = nodes(urls);
    let gateway = Gateway::start_in(&[("REDLOCKD_NODES", &nodes)], &["--node-timeout=1s"]);
    gateway.until_nodes_vote(urls);
    gateway
}

fn doctor(urls: &[String]) -> Value {
    let mut command = redlockd(Path::new("/"));
    let ended = run(command
        .args(["doctor", "--json"])
        .env("REDLOCKD_NODES", nodes(urls)));
    serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"))
}

/// Blocks new connections with `stop_new`, then pauses and resumes all servers. Checks that the
/// gateway still grants locks, and that it reports `reason` to the operator.
fn present_connections_last(
    servers: &[RedisServer],
    urls: &[String],
    stop_new: impl Fn(),
    reason: &str,
) {
    let gateway = gateway_on(urls);
    gateway.post("/locks/before").ok();
    stop_new();
    wait_until("the gateway reports it", || {
        let nodes = gateway.get("/nodes").ok().json;
        let problems = problems(&nodes, "no_new_connection");
        problems.len() == 3 && problems.iter().all(|problem| problem.contains(reason))
    });
    assert_contains(&gateway.log(), reason);
    for pause in [0.3, 3.0] {
        servers.iter().for_each(RedisServer::pause);
        let _ = gateway.client().request("POST", "/locks/during", &[]);
        std::thread::sleep(Duration::from_secs_f64(pause));
        servers.iter().for_each(RedisServer::resume);
        wait_until("locks are granted again", || {
            gateway
                .post("/locks/after?lease_id=the-same-each-time")
                .status
                == 200
        });
        for number in 0..20 {
            gateway.post(&format!("/locks/{pause}/{number}")).ok();
        }
    }
    gateway.until_nodes_are("up", 3);
}

#[test]
fn locks_keep_working_when_the_password_has_changed() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    allow(&servers, "first", &[]);
    let change = || allow(&servers, "second", &[]);
    present_connections_last(
        &servers,
        &urls(&servers),
        change,
        "WRONGPASS invalid username-password pair",
    );
}

#[test]
fn locks_keep_working_when_the_servers_have_too_many_clients() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let urls: Vec<_> = servers.iter().map(RedisServer::url).collect();
    let refuse_more = || {
        for server in &servers {
            server.run::<()>(&["CONFIG", "SET", "maxclients", "1"]);
        }
    };
    present_connections_last(&servers, &urls, refuse_more, "max number of clients");
}

/// Sends ten acquires concurrently, and returns their status codes.
fn burst(gateway: &Gateway, prefix: &str) -> Vec<u16> {
    thread::scope(|scope| {
        let ask = |number| scope.spawn(move || gateway.post(&format!("{prefix}/{number}")).status);
        let asked: Vec<_> = (0..10).map(ask).collect();
        asked.into_iter().map(|one| one.join().unwrap()).collect()
    })
}

#[test]
fn high_latency_servers_that_close_idle_connections_stay_up() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    for server in &servers {
        server.run::<()>(&["CONFIG", "SET", "timeout", "2"]);
    }
    let urls = servers.each_ref().map(RedisServer::url);
    drop(gateway_on(&urls));
    // A call may take three round trips: too few to reconnect, but with 200 ms to spare.
    let far = servers
        .each_ref()
        .map(|server| Distance::to(server, Duration::from_millis(100)).url());
    let nodes = nodes(&far);
    let gateway = Gateway::start_in(&[("REDLOCKD_NODES", &*nodes)], &[]);
    for _ in 0..40 {
        thread::sleep(Duration::from_millis(200));
        gateway.get("/readyz").ok();
    }
    let statuses = burst(&gateway, "/locks/after");
    assert_eq!(statuses, [200; 10], "{}", gateway.log());
    assert!(!gateway.log().contains("WARN"), "{}", gateway.log());
}

#[test]
fn the_first_request_to_high_latency_nodes_is_granted() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let near: Vec<_> = servers.iter().map(RedisServer::url).collect();
    drop(gateway_on(&near));
    for milliseconds in [5, 60, 120, 200] {
        let round_trip = Duration::from_millis(milliseconds);
        let nodes = servers.iter().enumerate().map(|(index, server)| {
            let url = Distance::to(server, round_trip).url();
            format!("--node=n{}={url}", index + 1)
        });
        let nodes: Vec<_> = nodes.collect();
        let nodes: Vec<_> = nodes.iter().map(String::as_str).collect();
        let gateway = Gateway::start(&nodes);
        let statuses = burst(&gateway, &format!("/locks/{milliseconds}/burst"));
        assert_eq!(statuses, [200; 10], "{milliseconds} ms, {}", gateway.log());
        for number in 0..10 {
            let lock = format!("/locks/{milliseconds}/{number}");
            let lease = gateway.post(&format!("{lock}?ttl=5s")).ok();
            let lease = lease.str("lease_id");
            gateway.put(&format!("{lock}?ttl=5s"), lease).ok();
            assert_eq!(gateway.delete(&lock, lease).ok()["released"], true);
        }
        let short = || gateway.post("/locks/short?ttl=100ms");
        if milliseconds >= 60 {
            let refused = short();
            assert_eq!(refused.status, 400, "{refused:?}");
            assert_contains(
                refused.str("detail"),
                "so high that the ttl must be at least",
            );
        }
        assert_eq!(gateway.get("/nodes").ok()["voting"], 3);
        assert!(!gateway.log().contains("WARN"), "{}", gateway.log());
        if milliseconds < 60 {
            // The nodes have only 20 ms to respond, so attempts may fail on a busy machine.
            wait_until("a short lease is granted", || short().status == 200);
        }
    }
}

#[test]
fn a_node_that_cannot_vote_is_reported_with_the_cause() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let urls = urls(&servers);
    allow(&servers, "first", &[]);
    drop(gateway_on(&urls));
    for (rights, cause) in [
        (&["-evalsha"][..], "'evalsha'"),
        (&["-script|load"], "'script|load'"),
        (&["-set"], "'set'"),
        (&["resetkeys", "~redlockd:node"], "redlockd"),
    ] {
        allow(&servers, "first", rights);
        let found = problems(&doctor(&urls), "refused");
        assert_eq!(found.len(), 3, "{rights:?}");
        assert!(found[0].contains("may not run"), "{rights:?}: {found:?}");
        assert!(found[0].contains(cause) || cause == "redlockd", "{found:?}");
    }
    allow(&servers, "first", &["-zadd"]);
    assert_contains(&problems(&doctor(&urls), "refused_command")[0], "'zadd'");
    allow(&servers, "first", &[]);
    for server in &servers {
        server.run::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    }
    let found = doctor(&urls);
    assert_contains(&problems(&found, "refused")[0], "min-replicas-to-write 0");
    assert_eq!(problems(&found, "down"), [""; 0]);
}
