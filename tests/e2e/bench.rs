//! `redlockd bench` on real gateways and nodes.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::{
    Gateway, LONG_TIMEOUTS, RedisServer, assert_contains, finish, machine_to_itself, redlockd, run,
    wait_until,
};

fn bench(arguments: &[&str]) -> Command {
    let mut command = redlockd(Path::new("/"));
    command.arg("bench").args(arguments);
    command
}

/// Runs a benchmark of a gateway. Returns its exit code and its report.
fn measure(gateway: &Gateway, arguments: &[&str]) -> (i32, Value) {
    let server = gateway.url();
    let mut command = bench(&["--json", "--duration=500ms", "--server", &server]);
    let ended = run(command.args(arguments));
    let report = serde_json::from_str(&ended.stdout);
    (ended.code, report.unwrap_or_else(|_| panic!("{ended:?}")))
}

#[test]
fn a_run_releases_every_lock() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let (code, report) = measure(&gateway, &["--connections=4"]);
    assert_eq!(code, 0);
    assert_eq!(report["errors"], serde_json::json!({}));
    assert!(report["cycles"].as_u64().unwrap() > 1, "{report}");
    assert!(report["acquire"]["p99_us"].as_u64() > Some(0), "{report}");
    assert_eq!(gateway.get("/locks").ok()["locks"], serde_json::json!([]));
}

#[test]
fn an_acquire_has_a_length_because_some_load_balancers_demand_one() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let first_post = std::thread::spawn(move || {
        let lines = BufReader::new(listener.accept().unwrap().0).lines();
        let head = lines.map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).collect::<Vec<_>>()
    });
    run(&mut bench(&[
        "--duration=500ms",
        "--connections=1",
        "--server",
        &server,
    ]));
    let head = first_post.join().unwrap();
    assert!(head[0].starts_with("POST "), "{head:?}");
    assert!(head.contains(&"content-length: 0".to_owned()), "{head:?}");
}

#[test]
fn a_lock_that_another_connection_holds_is_counted_but_does_not_fail_the_run() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let (code, report) = measure(&gateway, &["--connections=4", "--shared"]);
    assert_eq!(code, 0);
    assert!(report["errors"]["locked"].as_u64().unwrap() > 0, "{report}");
    let (_, report) = measure(&gateway, &["--connections=4", "--shared", "--wait=1m"]);
    assert_eq!(report["errors"], serde_json::json!({}));
}

#[test]
fn a_lost_connection_is_counted_and_reopened() {
    let mut gateway = Gateway::start(LONG_TIMEOUTS);
    let is_measured = |gateway: &Gateway| {
        let metrics = gateway.metrics();
        metrics
            .lines()
            .any(|line| line.starts_with("redlockd_operations_total{") && !line.ends_with(" 0"))
    };
    let server = gateway.url();
    let mut command = bench(&["--json", "--duration=4s", "--connections=1"]);
    command.args(["--server", &server]);
    let running = command.stdout(Stdio::piped()).spawn().unwrap();
    wait_until("the benchmark runs", || is_measured(&gateway));
    gateway.restart();
    wait_until("the benchmark goes on", || is_measured(&gateway));
    let ended = finish(running);
    let report: Value = serde_json::from_str(&ended.stdout).unwrap();
    assert_eq!(ended.code, 1, "{report}");
    assert!(
        report["errors"]["connection"].as_u64() > Some(0),
        "{report}"
    );
}

#[test]
fn a_run_needs_a_gateway() {
    let refused = run(&mut bench(&["--server=http://127.0.0.1:1"])).refused();
    assert_contains(&refused, "cannot connect to 127.0.0.1:1: ");
}

#[test]
fn new_nodes_are_measured_without_a_gateway() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let nodes: Vec<String> = servers.iter().map(RedisServer::url).collect();
    let mut command = bench(&["--duration=500ms", "--connections=4", "--raw"]);
    command
        .arg(nodes.join(","))
        .env("REDLOCKD_NODE_TIMEOUT", "5s");
    let report = run(&mut command).ok();
    assert!(report.starts_with("connections   4\n"), "{report}");
    assert!(report.ends_with("errors        none\n"), "{report}");
}

#[test]
fn a_benchmark_refuses_nodes_with_other_settings() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<1>();
    let gateway = Gateway::on(&servers, &["--max-ttl=10m", "--node-timeout=5s"]);
    let refused = run(&mut bench(&["--duration=1s", "--raw", &servers[0].url()])).refused();
    assert_contains(&refused, "too few nodes can vote");
    gateway.post("/locks/still-served").ok();
}

#[test]
fn a_benchmark_does_not_end_the_quarantine_of_nodes_that_lost_their_leases() {
    let mut servers = RedisServer::start_all::<1>();
    let gateway = Gateway::on(&servers, &["--node-timeout=5s"]);
    gateway.post("/locks/held?ttl=5m").ok();
    servers[0].restart();
    wait_until("the gateway has quarantined the node", || {
        gateway.get("/nodes").ok()["nodes"][0]["state"] == "quarantined"
    });
    let mut command = bench(&["--duration=500ms", "--raw", &servers[0].url()]);
    let refused = run(command.env("REDLOCKD_NODE_TIMEOUT", "5s")).refused();
    assert_contains(&refused, "too few nodes can vote");
    assert_eq!(gateway.post("/locks/held").status, 503);
}

#[test]
fn a_benchmark_of_nodes_takes_passwords_from_the_environment_only() {
    let secret = "redis://:secret@127.0.0.1:1";
    let refused = run(&mut bench(&["--raw", secret])).refused();
    assert_contains(&refused, "REDLOCKD_NODES");
    assert!(!refused.contains("secret"), "{refused}");
    let refused = run(bench(&["--raw"]).env("REDLOCKD_NODES", secret)).refused();
    assert_contains(&refused, "node 127.0.0.1:1/0 is not ready");
}
