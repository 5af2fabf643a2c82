//! What gives way when nodes are slow or a gateway is at its limits, and what does not.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread::scope;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{
    Distance, EventStream, Gateway, HttpClient, LONG_TIMEOUTS, Proxy, RedisServer, eventually,
    machine_to_itself, new_token, wait_until,
};

const METRICS: &str = "--metrics-listen=127.0.0.1:0";
const LEASE: &str = "lease_id=chosen-by-the-client";
const HELD: &str = "/locks/held?lease_id=chosen-by-the-client";
/// The number of operations on [sets](set) for which a caller has permits.
const PERMITS: usize = 16;

/// Returns the target of a request for 16 locks.
fn set(name: &str, number: usize) -> String {
    let keys = (0..16).map(|key| format!("key={name}/{number}/{key}&"));
    format!(
        "/locks?{}lease_id={name}-{number:016}",
        keys.collect::<String>()
    )
}

fn send(gateway: &Gateway, method: &str, target: &str) -> HttpClient {
    let mut client = gateway.client();
    client.send(method, target, &[], "").unwrap();
    client
}

fn until_in_flight(gateway: &Gateway, count: usize) {
    wait_until(&format!("{count} requests are in flight"), || {
        gateway.metric("redlockd_http_requests_in_flight") == count as f64
    });
}

fn hits(gateway: &Gateway, limit: &str) -> usize {
    gateway.metric(&format!("redlockd_limits_hit_total{{limit=\"{limit}\"}}")) as usize
}

/// Waits until the node seems less than 5 ms away. Until then it gets several batches at a time,
/// which would pass a stall.
fn until_near(gateway: &Gateway) {
    wait_until("the node counts as near", || {
        gateway.metric("redlockd_node_latency_seconds{node=\"n1\"}") < 0.004
    });
}

/// A gateway whose only node can be stalled, with a lease on [`HELD`].
struct Stallable {
    gateway: Gateway,
    proxy: Proxy,
    server: RedisServer,
}

impl Stallable {
    fn start(arguments: &[&str]) -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::before(&server);
        let flags = [
            METRICS,
            "--audit",
            "--node-timeout=10s",
            "--clock-window=2s",
            "--node-concurrency=1",
            "--default-ttl=1m",
        ];
        let gateway = Gateway::on_urls(&[], &[proxy.url()], &[&flags, arguments].concat());
        until_near(&gateway);
        gateway.post(HELD).ok();
        Self {
            gateway,
            proxy,
            server,
        }
    }

    /// Sends an acquire whose reply is held back, so that all later commands wait behind it.
    fn stall(&self) -> HttpClient {
        self.proxy.hold_reply_to("the-stalled-lock");
        let stalled = send(&self.gateway, "POST", "/locks/the-stalled-lock");
        wait_until("the node has got it", || {
            !self
                .server
                .run::<Vec<String>>(&["KEYS", "*the-stalled-lock"])
                .is_empty()
        });
        stalled
    }

    fn send_sets(&self, method: &str, name: &str, count: usize) -> Vec<HttpClient> {
        let send = |number| send(&self.gateway, method, &set(name, number));
        (0..count).map(send).collect()
    }

    /// Returns how many operations on sets of this name had ended before the `event` of a lock.
    fn sets_before(&self, name: &str, event: &str, key: &str) -> usize {
        eventually("the event is in the audit log", || {
            let log = self.gateway.log();
            let entries: Vec<Value> = log.lines().flat_map(serde_json::from_str).collect();
            let end = entries
                .iter()
                .position(|entry| entry["event"] == event && entry["key"] == key)?;
            let keys = entries[..end]
                .iter()
                .filter_map(|entry| entry["key"].as_str());
            Some(keys.filter(|key| key.starts_with(name)).count() / 16)
        })
    }
}

#[test]
fn holders_do_not_queue_behind_acquires() {
    let stallable = Stallable::start(&[]);
    let gateway = &stallable.gateway;
    gateway.post(&format!("/locks/done?{LEASE}")).ok();
    let _stalled = stallable.stall();
    let _acquires = stallable.send_sets("POST", "new", 5 * PERMITS);
    until_in_flight(gateway, 5 * PERMITS + 1);
    let _extend = send(gateway, "PUT", HELD);
    let _release = send(gateway, "DELETE", &format!("/locks/done?{LEASE}"));
    until_in_flight(gateway, 5 * PERMITS + 3);
    stallable.proxy.release_reply();
    assert!(stallable.sets_before("new", "extend", "held") < 4 * PERMITS);
    assert!(stallable.sets_before("new", "release", "done") < 4 * PERMITS);
}

#[test]
fn acquires_do_not_queue_behind_releases_of_leases_that_were_never_granted() {
    let stallable = Stallable::start(&[]);
    let gateway = &stallable.gateway;
    let _stalled = stallable.stall();
    let _releases = stallable.send_sets("DELETE", "never", 5 * PERMITS);
    until_in_flight(gateway, 5 * PERMITS + 1);
    let _acquire = send(gateway, "POST", "/locks/free");
    until_in_flight(gateway, 5 * PERMITS + 2);
    stallable.proxy.release_reply();
    assert!(stallable.sets_before("never", "acquire", "free") < 4 * PERMITS);
}

#[test]
fn a_release_ends_the_queued_acquire_that_it_overtakes() {
    let stallable = Stallable::start(&[]);
    let gateway = &stallable.gateway;
    let _stalled = stallable.stall();
    let _acquires = stallable.send_sets("POST", "new", 2 * PERMITS);
    until_in_flight(gateway, 2 * PERMITS + 1);
    let target = format!("/locks/unwanted?{LEASE}");
    scope(|scope| {
        let acquire = scope.spawn(|| gateway.post(&target));
        until_in_flight(gateway, 2 * PERMITS + 2);
        wait_until("the acquires are queued", || {
            gateway.metric("redlockd_overloaded") == 1.0
        });
        send(gateway, "DELETE", &target);
        acquire.join().unwrap().assert_problem(410, "lease_expired");
    });
    stallable.proxy.release_reply();
    until_in_flight(gateway, 0);
    gateway.post("/locks/unwanted").ok();
}

#[test]
fn releases_queue_in_order_and_an_acquire_does_not_overtake_that_of_its_own_lease() {
    let stallable = Stallable::start(&[]);
    let gateway = &stallable.gateway;
    let old = gateway.post(HELD).ok().u64("fencing_token");
    let _stalled = stallable.stall();
    let release = |number| format!("{}&fencing_token={old}", set("ahead", number));
    let _ahead: Vec<_> = (0..5 * PERMITS)
        .map(|number| send(gateway, "DELETE", &release(number)))
        .collect();
    until_in_flight(gateway, 5 * PERMITS + 1);
    let _release = send(gateway, "DELETE", HELD);
    until_in_flight(gateway, 5 * PERMITS + 2);
    wait_until("the releases are queued", || {
        gateway.metric("redlockd_overloaded") == 1.0
    });
    scope(|scope| {
        let acquire = scope.spawn(|| gateway.post(HELD));
        until_in_flight(gateway, 5 * PERMITS + 3);
        stallable.proxy.release_reply();
        assert!(acquire.join().unwrap().ok().u64("fencing_token") > old);
    });
    assert!(stallable.sets_before("ahead", "release", "held") > 3 * PERMITS);
    gateway.post("/locks/held").assert_problem(423, "locked");
}

#[test]
fn only_queued_requests_whose_clients_have_left_are_dropped_and_the_overload_is_reported() {
    let stallable = Stallable::start(&[]);
    let gateway = &stallable.gateway;
    let _stalled = stallable.stall();
    drop(send(gateway, "DELETE", HELD));
    let _connected = stallable.send_sets("DELETE", "connected", 2 * PERMITS);
    until_in_flight(gateway, 2 * PERMITS + 2);
    drop(stallable.send_sets("DELETE", "left", 10));
    drop(stallable.send_sets("PUT", "left", PERMITS + 10));
    wait_until("they are dropped", || {
        hits(gateway, "operations_per_caller") == 20
    });
    assert_eq!(gateway.metric("redlockd_overloaded"), 1.0);

    stallable.proxy.release_reply();
    until_in_flight(gateway, 0);
    let releases = |outcome| {
        gateway.metric(&format!(
            "redlockd_operations_total{{operation=\"release\",outcome=\"{outcome}\"}}"
        )) as usize
    };
    assert_eq!(["released", "not_held"].map(releases), [1, 2 * PERMITS]);
    let lines = |text| gateway.log().matches(text).count();
    wait_until("the overload ends", || {
        lines("is no longer overloaded") == 1 && gateway.metric("redlockd_overloaded") == 0.0
    });
    assert_eq!(lines("the gateway is overloaded"), 1);
}

#[test]
fn a_second_caller_takes_no_permits_from_the_first() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("tokens.toml");
    let [first, second] =
        ["first", "second"].map(|name| format!("Bearer {}", new_token(&file, name, "*:")));
    let server = RedisServer::start();
    let proxy = Proxy::before(&server);
    let mut gateway = Gateway::on_urls(&[], &[proxy.url()], &["--clock-window=2s"]);
    let flags = [
        METRICS,
        "--node-timeout=10s",
        "--clock-window=2s",
        "--node-concurrency=1",
        "--default-ttl=1m",
    ];
    let more = [
        format!("--node=n1={}", proxy.url()),
        format!("--tokens-file={}", file.display()),
    ];
    gateway.restart_with(flags.map(String::from).into_iter().chain(more).collect());
    until_near(&gateway);
    let acquire = |token: &str, target: &str| {
        let mut client = gateway.client();
        client
            .send("POST", target, &[("Authorization", token)], "")
            .unwrap();
        client
    };
    proxy.hold_reply_to("the-stalled-lock");
    let _stalled = acquire(&second, "/locks/the-stalled-lock");
    wait_until("the node has got it", || {
        !server
            .run::<Vec<String>>(&["KEYS", "*the-stalled-lock"])
            .is_empty()
    });
    let acquires: Vec<_> = (0..60)
        .map(|number| acquire(&first, &format!("/locks/{number}")))
        .collect();
    until_in_flight(&gateway, acquires.len() + 1);
    proxy.release_reply();
    until_in_flight(&gateway, 0);
    // One scrape for both buckets, because a scrape can itself cause a batch.
    let metrics = gateway.metrics();
    let batches = |size| -> u64 {
        let series = format!("redlockd_node_batch_commands_bucket{{node=\"n1\",le=\"{size}\"}} ");
        let count = metrics.lines().find_map(|line| line.strip_prefix(&series));
        count.unwrap().parse().unwrap()
    };
    assert!(
        batches(64) > batches(32),
        "no batch had more than 32 commands"
    );
}

#[test]
fn only_extends_use_up_max_requests_for_extends() {
    let gateway = Gateway::start(&[LONG_TIMEOUTS, &[METRICS, "--max-requests=2"]].concat());
    gateway.post(HELD).ok();
    let unfinished = |method| {
        let mut client = gateway.client();
        let head = [
            ("Content-Type", "application/json"),
            ("Content-Length", "2"),
        ];
        client.send(method, HELD, &head, "").unwrap();
        client
    };
    let _acquires = ["POST"; 2].map(unfinished);
    until_in_flight(&gateway, 2);
    gateway.post("/locks/new").assert_problem(503, "overloaded");
    gateway.request("PUT", HELD, &[]).ok();
    gateway.post(&format!("{HELD}&action=extend")).ok();
    let _extends = ["PUT"; 2].map(unfinished);
    until_in_flight(&gateway, 4);
    gateway
        .request("PUT", HELD, &[])
        .assert_problem(503, "overloaded");
}

#[test]
fn only_extends_use_up_the_rate_limit_for_extends() {
    let gateway = Gateway::start(&[LONG_TIMEOUTS, &[METRICS, "--rate-limit=4"]].concat());
    let pair = format!("/locks?key=a&key=b&{LEASE}");
    gateway.post(&pair).ok();
    for (method, target) in [
        ("PUT", pair.clone()),
        ("POST", format!("{pair}&action=extend")),
    ] {
        wait_until("polls are refused", || {
            gateway.get("/locks/a").status == 429
        });
        gateway.request(method, &target, &[]).ok();
    }
    wait_until("extends are refused", || {
        gateway.request("PUT", &pair, &[]).status == 429
    });
}

#[test]
fn long_polls_leave_their_caller_the_right_to_wait() {
    let gateway =
        Gateway::start(&[LONG_TIMEOUTS, &[METRICS, "--max-waiters-per-caller=1"]].concat());
    gateway.post(HELD).ok();
    let _poll = send(&gateway, "PUT", &format!("{HELD}&ttl=5m&wait=1m"));
    wait_until("it has extended the lease", || {
        gateway.metric("redlockd_operations_total{operation=\"extend\",outcome=\"extended\"}")
            == 1.0
    });
    gateway.post("/locks/free?wait=5s").ok();
    until_in_flight(&gateway, 1);
}

#[test]
fn holders_are_served_beyond_max_connections() {
    let gateway = Gateway::start(&[LONG_TIMEOUTS, &[METRICS, "--max-connections=1"]].concat());
    let mut idle = gateway.client();
    idle.post(HELD).ok();
    gateway
        .post("/locks/new")
        .assert_problem(503, "too_many_connections");
    for (method, option) in [("PUT", ""), ("POST", "&action=extend"), ("DELETE", "")] {
        let response = gateway
            .request(method, &format!("{HELD}{option}"), &[])
            .ok();
        assert_eq!(response.header("connection"), Some("close"));
    }
    idle.post("/locks/held").ok();
}

#[test]
fn new_connections_do_not_evict_an_extend() {
    let stallable = Stallable::start(&["--max-connections=8"]);
    let gateway = &stallable.gateway;
    let _stalled = stallable.stall();
    let _share = stallable.send_sets("POST", "new", 3);
    until_in_flight(gateway, 4);
    scope(|scope| {
        // As a long poll, it would outlast the test's timeout.
        let extend = scope.spawn(|| gateway.request("PUT", &format!("{HELD}&ttl=5m&wait=1m"), &[]));
        until_in_flight(gateway, 5);
        let mut flood = Vec::new();
        wait_until("connections are evicted", || {
            flood.push(TcpStream::connect(gateway.address()).unwrap());
            hits(gateway, "connections") >= 8
        });
        stallable.proxy.release_reply();
        extend.join().unwrap().ok();
    });
}

#[test]
fn slow_nodes_fail_only_requests_with_a_short_ttl() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let links = servers
        .each_ref()
        .map(|server| Distance::to(server, Duration::ZERO));
    let flags = [METRICS, "--clock-window=2s", "--node-timeout=4s"];
    let gateway = Gateway::on_urls(&[], &links.each_ref().map(Distance::url), &flags);
    gateway.post(&format!("{HELD}&ttl=1m")).ok();
    links
        .iter()
        .for_each(|link| link.set(Duration::from_millis(400)));
    for _ in 0..8 {
        assert_eq!(
            gateway
                .request("PUT", &format!("{HELD}&ttl=1s"), &[])
                .status,
            503
        );
    }
    gateway.request("PUT", &format!("{HELD}&ttl=15s"), &[]).ok();
    gateway.post("/locks/new?ttl=15s").ok();
    for node in ["n1", "n2", "n3"] {
        assert_eq!(
            gateway.metric(&format!("redlockd_node_faults_total{{node=\"{node}\"}}")),
            0.0
        );
    }
}

#[test]
fn the_slow_nodes_of_an_idle_gateway_stay_up() {
    let _machine = machine_to_itself();
    let server = RedisServer::start();
    let link = Distance::to(&server, Duration::ZERO);
    let gateway = Gateway::on_urls(
        &[],
        &[link.url()],
        &[METRICS, "--clock-window=2s", "--node-timeout=4s"],
    );
    link.set(Duration::from_millis(800));
    wait_until("a probe has outlasted the delay", || {
        gateway.metric("redlockd_node_latency_seconds{node=\"n1\"}") >= 0.8
    });
    assert!(!gateway.log().contains("is not used"), "{}", gateway.log());
}

/// Opens a connection, and leaves it idle after one request.
fn idle_connection(gateway: &Gateway) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(gateway.address()).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    stream
        .write_all(b"GET /locks/a HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .unwrap();
    let (mut stream, mut status) = (BufReader::new(stream), String::new());
    stream.read_line(&mut status).unwrap();
    assert_eq!(status, "HTTP/1.1 200 OK\r\n");
    stream
}

#[test]
fn a_gateway_without_a_quorum_closes_the_idle_connections_of_a_client_that_it_refuses() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, &[LONG_TIMEOUTS, &[METRICS]].concat());
    gateway.post(HELD).ok();
    let pool: Vec<_> = (0..50).map(|_| idle_connection(&gateway)).collect();
    let mut watch = EventStream::connect_with(gateway.address(), "GET", "/locks/held", &[]);
    watch.until("state");
    let mut probe = gateway.client();
    probe.get("/livez").ok();
    servers[1..].iter_mut().for_each(RedisServer::kill);
    wait_until("it is not ready", || gateway.get("/readyz").status == 503);

    let refused = gateway.request("PUT", HELD, &[]);
    assert_eq!(
        (refused.status, refused.header("connection")),
        (503, Some("close"))
    );
    for mut connection in pool {
        connection.read_to_end(&mut Vec::new()).unwrap();
    }
    probe.get("/livez").ok();
    gateway.interrupt();
    watch.until("draining");
}

#[test]
fn a_gateway_that_is_only_busy_keeps_its_connections() {
    let gateway = Gateway::start(&[LONG_TIMEOUTS, &[METRICS, "--max-requests=1"]].concat());
    let [mut idle, mut refused, mut slow] = [(); 3].map(|()| gateway.client());
    idle.get("/locks/a").ok();
    slow.send("POST", HELD, &[("Content-Length", "2")], "")
        .unwrap();
    until_in_flight(&gateway, 1);
    let response = refused.get("/locks/a");
    response.assert_problem(503, "overloaded");
    assert_eq!(response.header("connection"), None);
    slow.hang_up();
    wait_until("the overload ends", || {
        gateway.log().contains("is no longer overloaded")
    });
    idle.get("/locks/a").ok();
    refused.get("/locks/a").ok();
}
