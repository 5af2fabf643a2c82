//! Isolation between callers. A misbehaving caller has an API token for locks under `noisy/`, or
//! none at all, and must not disrupt the others.

use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::{
    Authority, EventStream, Gateway, HttpClient, HttpResponse, LONG_TIMEOUTS, RedisServer,
    SetOnDrop, assert_contains, end_quarantine, eventually, machine_to_itself, new_token,
    number_from, rewrite, wait_until,
};

/// A gateway with API tokens for two callers.
struct Callers {
    gateway: Gateway,
    tokens_file: PathBuf,
    good: String,
    noisy: String,
    _directory: TempDir,
}

impl Callers {
    /// Starts a gateway on new servers, or on an embedded node if there are none.
    fn start(servers: &[RedisServer], arguments: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let tokens_file = directory.path().join("tokens.toml");
        let good = new_token(&tokens_file, "good", "*:good/");
        let noisy = new_token(&tokens_file, "noisy", "*:noisy/");
        let nodes = servers.iter().enumerate();
        let nodes = nodes.map(|(index, server)| format!("--node=n{index}={}", server.url()));
        let mut all: Vec<String> = nodes.collect();
        all.push(format!("--tokens-file={}", tokens_file.display()));
        all.push("--metrics-listen=127.0.0.1:0".to_owned());
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let callers = Self {
            gateway: Gateway::start(&[&all, arguments].concat()),
            tokens_file,
            good,
            noisy,
            _directory: directory,
        };
        let votes = "redlockd_nodes_voting";
        let expected = servers.len().max(1) as f64;
        wait_until("every node votes", || {
            let vote = callers.gateway.metric(votes) == expected;
            if !vote {
                servers
                    .iter()
                    .for_each(|server| drop(end_quarantine(server.url())));
            }
            vote
        });
        callers
    }

    /// Sends one request on a new connection.
    fn ask(&self, token: &str, method: &str, target: &str) -> HttpResponse {
        ask(&mut self.gateway.client(), token, method, target).unwrap()
    }
}

fn ask(
    client: &mut HttpClient,
    token: &str,
    method: &str,
    target: &str,
) -> std::io::Result<HttpResponse> {
    let authorization = format!("Bearer {token}");
    client.request(method, target, &[("Authorization", &authorization)])
}

#[test]
fn connections_without_a_known_caller_make_room_for_others() {
    let callers = Callers::start(&[], &[LONG_TIMEOUTS, &["--max-connections=16"]].concat());
    let mut known = callers.gateway.client();
    let held = "/locks/good/held?lease_id=chosen-by-the-client";
    ask(&mut known, &callers.good, "POST", held).unwrap().ok();
    // Unauthenticated clients: some never read a response, some request a path that needs no API
    // token, and some are refused for lack of one.
    let mut strangers = Vec::new();
    for n in 0..60 {
        let mut stranger = callers.gateway.client();
        let refused = match n % 3 {
            0 => stranger
                .send("GET", "/livez", &[("Expect", "nothing")], "")
                .is_err(),
            1 => stranger.request("GET", "/livez", &[]).is_err(),
            _ => {
                let refused = stranger.request("GET", "/locks/good/held", &[]).unwrap();
                refused.assert_problem(401, "unauthorized");
                refused.header("connection") != Some("close")
            }
        };
        assert!(!refused, "stranger {n}");
        // Another client requests a large file, reads nothing, and starts a second request.
        let mut greedy = TcpStream::connect(callers.gateway.address()).unwrap();
        let request = b"GET /docs/swagger-ui-bundle.js HTTP/1.1\r\nHost: localhost\r\n\r\nGET";
        greedy.write_all(request).unwrap();
        strangers.push((stranger, greedy));
        if n % 10 == 0 {
            callers
                .ask(&callers.good, "POST", &format!("/locks/good/{n}"))
                .ok();
        }
    }
    ask(&mut known, &callers.good, "PUT", held).unwrap().ok();
}

#[test]
fn connections_without_a_certificate_make_room_for_others() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "authority");
    let server = authority.issue(&["localhost"]);
    let gateway = Gateway::start(&[
        "--max-connections=4",
        "--node-timeout=5s",
        "--metrics-listen=127.0.0.1:0",
        &format!("--tls-cert-file={}", server.certificate.display()),
        &format!("--tls-key-file={}", server.key.display()),
        &format!("--tls-client-ca-file={}", authority.file.display()),
    ]);
    let silent: Vec<_> = (0..12)
        .map(|_| TcpStream::connect(gateway.address()))
        .collect();
    // Wait for the evictions. Otherwise some silent connections could arrive after the known
    // caller, and evict it.
    wait_until("all but the last four are evicted", || {
        gateway.metric("redlockd_limits_hit_total{limit=\"connections\"}") == 8.0
    });
    let certificate = authority.issue(&["worker"]);
    let mut known = HttpClient::over_tls(gateway.address(), authority.client(Some(&certificate)));
    known.post("/locks/a").ok();
    drop(silent);
}

/// Returns the gateway's memory limit in the Helm chart, in bytes.
fn memory_limit_of_chart() -> f64 {
    let values = include_str!("../../helm/values.yaml");
    let pods = values.split("\nresources:").nth(1).unwrap();
    let limit = pods.split("limits:\n    memory: ").nth(1).unwrap();
    let mebibytes = limit.split("Mi").next().unwrap();
    mebibytes.parse::<f64>().unwrap() * 1024.0 * 1024.0
}

#[test]
fn all_connections_together_stay_below_the_memory_limit_of_the_chart() {
    const DEFAULT_MAX_CONNECTIONS: f64 = 4096.0;
    const OPEN: usize = 400;
    // All connections must be open before the body of the first one times out.
    let _machine = machine_to_itself();
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "authority");
    let server = authority.issue(&["localhost"]);
    let gateway = Gateway::start(&[
        "--metrics-listen=127.0.0.1:0",
        &format!("--tls-cert-file={}", server.certificate.display()),
        &format!("--tls-key-file={}", server.key.display()),
    ]);
    let memory = || gateway.metric("process_resident_memory_bytes");
    let before = memory();
    let long = "x".repeat(15 * 1024);
    let head = [("X-Long", &*long), ("Content-Length", "32000")];
    let tls = authority.client(None);
    let mut slow = Vec::new();
    for _ in 0..OPEN {
        let mut client = HttpClient::over_tls(gateway.address(), tls.clone());
        // The rest of the body never comes.
        client.send("POST", "/locks/a", &head, "").unwrap();
        client.send_more(&[b' '; 31_000]).unwrap();
        slow.push(client);
    }
    wait_until("all are waited for", || {
        gateway.metric("redlockd_http_requests_in_flight") == OPEN as f64
    });
    let each = (memory() - before) / OPEN as f64;
    let all = before + each * DEFAULT_MAX_CONNECTIONS;
    println!(
        "a connection takes {:.0} KiB, all of them {:.0} MiB",
        each / 1024.0,
        all / 1048576.0
    );
    assert!(all < memory_limit_of_chart());
}

#[test]
fn the_locks_and_the_waiting_requests_of_one_caller_are_bounded() {
    let limits = ["--max-locks-per-caller=2", "--max-waiters-per-caller=1"];
    let callers = Callers::start(&[], &[LONG_TIMEOUTS, &limits].concat());
    let noisy = |method, target: &str| callers.ask(&callers.noisy, method, target);
    let set = noisy("POST", "/locks?key=noisy/a&key=noisy/b&key=noisy/c");
    set.assert_problem(429, "too_many_locks");
    assert_contains(set.str("detail"), "max_locks_per_caller");
    let first = noisy("POST", "/locks/noisy/a").ok();
    noisy("POST", "/locks/noisy/b").ok();
    noisy("POST", "/locks/noisy/c").assert_problem(429, "too_many_locks");
    let mut waiting = callers.gateway.client();
    let authorization = format!("Bearer {}", callers.noisy);
    let headers = [("Authorization", &*authorization)];
    let release = format!("/locks/noisy/a?lease_id={}", first.str("lease_id"));
    noisy("DELETE", &release).ok();
    waiting
        .send("POST", "/locks/noisy/b?wait=1m", &headers, "")
        .unwrap();
    wait_until("it waits", || {
        callers.gateway.metric("redlockd_waiters") == 1.0
    });
    for method in ["POST", "GET"] {
        let refused = noisy(method, "/locks/noisy/b?wait=1m");
        refused.assert_problem(429, "too_many_waiters");
        assert_contains(refused.str("detail"), "max_waiters_per_caller");
    }
    callers
        .ask(&callers.good, "POST", "/locks/good/a?wait=1m")
        .ok();
}

#[test]
fn full_nodes_get_no_new_locks_but_existing_leases_keep_working() {
    let servers = [RedisServer::start()];
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    let lease = gateway.post("/locks/a?mode=shared").ok();
    let lease = lease.str("lease_id");
    // Store so much data that the memory used by connections is negligible.
    servers[0].run::<()>(&["SETRANGE", "other data", "50000000", "x"]);
    let memory: String = servers[0].run(&["INFO", "memory"]);
    let used = memory.split("used_memory:").nth(1).unwrap();
    let used: u64 = used.split('\r').next().unwrap().parse().unwrap();
    let set_limit = |bytes: u64| {
        servers[0].run::<()>(&["CONFIG", "SET", "maxmemory", &bytes.to_string()]);
    };
    set_limit(used * 100 / 93);
    let refused = eventually("the gateway notices", || {
        Some(gateway.post("/locks/b")).filter(|response| response.status == 503)
    });
    refused.assert_problem(503, "nodes_full");
    gateway.put("/locks/a?ttl=1m", lease).ok();
    gateway.delete("/locks/a", lease).ok();
    set_limit(0);
    wait_until("there is room again", || {
        gateway.post("/locks/c").status == 200
    });
}

#[test]
fn a_stream_ends_when_its_api_token_is_revoked_and_resumes_with_a_new_one() {
    let callers = Callers::start(&[], LONG_TIMEOUTS);
    let held = "/locks/good/a?ttl=3s&lease_id=chosen-by-the-client";
    let connect = |token: &str, method, target| {
        let authorization = format!("Bearer {token}");
        let headers = [("Authorization", &*authorization)];
        EventStream::connect_with(callers.gateway.address(), method, target, &headers)
    };
    let mut holder = connect(&callers.good, "POST", held);
    let token = holder.until("acquired").0["fencing_token"].clone();
    rewrite(&callers.tokens_file, |text| {
        text.replace("name = \"good\"", "name = \"gone\"")
            .replace("good/", "gone/")
    });
    let lost = holder.until("lost").0;
    assert_eq!(lost["reason"], "unauthorized");
    assert!(holder.next().is_none());
    let new = new_token(&callers.tokens_file, "good", "*:good/");
    let again = eventually("the new token is known", || {
        Some(callers.ask(&new, "POST", held)).filter(|response| response.status != 401)
    });
    assert_eq!(again.ok()["fencing_token"], token);
}

#[test]
fn a_request_whose_api_token_is_revoked_while_it_waits_gets_no_lock() {
    let callers = Callers::start(&[], LONG_TIMEOUTS);
    callers
        .ask(&callers.good, "POST", "/locks/good/a?ttl=4s")
        .ok();
    let mut waiting = callers.gateway.client();
    let answer = scope(|scope| {
        let wait = || ask(&mut waiting, &callers.good, "POST", "/locks/good/a?wait=1m");
        let answer = scope.spawn(wait);
        wait_until("it waits", || {
            callers.gateway.metric("redlockd_waiters") == 1.0
        });
        rewrite(&callers.tokens_file, |text| text.replace("good/", "gone/"));
        answer.join().unwrap().unwrap()
    });
    answer.assert_problem(401, "unauthorized");
    let new = new_token(&callers.tokens_file, "new", "*:good/");
    wait_until("the lock is free", || {
        callers.ask(&new, "POST", "/locks/good/a").status == 200
    });
}

#[test]
fn the_servers_store_no_lease_id() {
    const SECRET: &str = "a-secret-of-the-holder";
    let servers = [RedisServer::start()];
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    for target in [
        "/locks/a?",
        "/locks/b?mode=shared&",
        "/locks?key=c&key=d&",
        "/semaphores/e?limit=2&",
    ] {
        gateway.post(&format!("{target}lease_id={SECRET}")).ok();
    }
    let keys: Vec<String> = servers[0].run(&["KEYS", "*"]);
    let read = |key: &String| match &*servers[0].run::<String>(&["TYPE", key]) {
        "hash" => servers[0].run::<Vec<String>>(&["HGETALL", key]).concat(),
        "zset" => servers[0]
            .run::<Vec<String>>(&["ZRANGE", key, "0", "-1"])
            .concat(),
        _ => servers[0].run::<String>(&["GET", key]),
    };
    assert!(keys.len() > 8);
    for key in &keys {
        assert!(
            !key.contains(SECRET) && !read(key).contains(SECRET),
            "{key}"
        );
    }
}

/// Default duration of the noisy load. `TEST_NOISE_SECONDS` overrides it.
const SECONDS: u64 = 5;
/// The number of connections on which the noisy caller extends leases of one shared lock with many
/// holders.
const EXTENDING: usize = 24;
const LISTING: usize = 8;
/// The number of connections on which the noisy caller releases sets of locks that are not held.
const RELEASING: usize = 20;

/// The latencies and failures that a well-behaved caller observes.
#[derive(Default)]
struct Observed {
    times: Vec<Duration>,
    failures: Vec<String>,
}

impl Observed {
    fn percentile_99(&mut self) -> Duration {
        self.times.sort_unstable();
        self.times[self.times.len() * 99 / 100]
    }

    /// Holds one lock, and acquires and releases others, until `is_over`.
    fn work(&mut self, callers: &Callers, number: usize, is_over: &AtomicBool) {
        let mut client = callers.gateway.client();
        let held = format!("/locks/good/{number}/held?lease_id=lease-of-{number:016}");
        let extended = format!("{held}&ttl=5m");
        let mut request = |method: &str, target: &str| {
            let started = Instant::now();
            let response = ask(&mut client, &callers.good, method, target);
            self.times.push(started.elapsed());
            match response {
                Ok(response) if response.status == 200 => {}
                other => self.failures.push(format!("{method} {target}: {other:?}")),
            }
        };
        request("POST", &extended);
        while !is_over.load(Ordering::Relaxed) {
            let brief = format!("/locks/good/{number}/brief?lease_id=brief-lease-{number:016}");
            request("POST", &brief);
            request("DELETE", &brief);
            request("PUT", &extended);
            sleep(Duration::from_millis(5));
        }
        request("DELETE", &held);
    }
}

/// Runs three well-behaved clients for `duration`. Returns their combined observations.
fn observe(callers: &Callers, duration: Duration) -> Observed {
    let is_over = AtomicBool::new(false);
    let mut all = Observed::default();
    scope(|scope| {
        let work = |number| {
            let is_over = &is_over;
            scope.spawn(move || {
                let mut observed = Observed::default();
                observed.work(callers, number, is_over);
                observed
            })
        };
        let workers = [0, 1, 2].map(work);
        sleep(duration);
        is_over.store(true, Ordering::Relaxed);
        for worker in workers {
            let observed = worker.join().unwrap();
            all.times.extend(observed.times);
            all.failures.extend(observed.failures);
        }
    });
    all
}

/// Sends requests in a loop on one connection until `is_over`. Ignores the responses.
fn repeat(callers: &Callers, method: &str, target: impl Fn(usize) -> String, is_over: &AtomicBool) {
    let mut client = callers.gateway.client();
    for n in 0.. {
        if is_over.load(Ordering::Relaxed) {
            return;
        }
        let _ = ask(&mut client, &callers.noisy, method, &target(n));
    }
}

/// `TEST_NOISE_SECONDS` sets the duration of the noisy load.
#[test]
fn three_callers_keep_working_beside_a_noisy_one_while_a_server_restarts() {
    let _machine = machine_to_itself();
    let seconds = number_from("TEST_NOISE_SECONDS").unwrap_or(SECONDS);
    let mut servers = RedisServer::start_all::<5>();
    let callers = Callers::start(&servers, LONG_TIMEOUTS);
    let mut quiet = observe(&callers, Duration::from_secs(2));
    let crowd = |n: usize| format!("crowd-lease-{:06}", n % 256);
    let [owner, text] = ["o".repeat(128), "m".repeat(1000)];
    for n in 0..256 {
        let target = format!(
            "/locks/noisy/x?mode=shared&ttl=5m&owner={owner}&metadata%5Btext%5D={text}&lease_id={}",
            crowd(n)
        );
        callers.ask(&callers.noisy, "POST", &target).ok();
    }
    let is_over = AtomicBool::new(false);
    let mut noisy = Observed::default();
    scope(|scope| {
        let _end = SetOnDrop(&is_over);
        let (callers, is_over) = (&callers, &is_over);
        for client in 0..EXTENDING {
            let extend = move |n| {
                format!(
                    "/locks/noisy/x?ttl=5m&lease_id={}",
                    crowd(n * EXTENDING + client)
                )
            };
            scope.spawn(move || repeat(callers, "PUT", extend, is_over));
        }
        for _ in 0..LISTING {
            let list = |_| "/locks?prefix=noisy/&limit=1000".to_owned();
            scope.spawn(move || repeat(callers, "GET", list, is_over));
        }
        let set = |n| {
            let keys: String = (0..16).map(|key| format!("key=noisy/{n}/{key}&")).collect();
            format!("/locks?{keys}")
        };
        let acquire = move |n| set(n) + "ttl=5m";
        scope.spawn(move || repeat(callers, "POST", acquire, is_over));
        for _ in 0..RELEASING {
            let release = move |n| set(n) + "lease_id=holds-nothing-at-all";
            scope.spawn(move || repeat(callers, "DELETE", release, is_over));
        }
        for _ in 0..LISTING {
            let look = |_| "/locks/noisy/x".to_owned();
            scope.spawn(move || repeat(callers, "GET", look, is_over));
        }
        scope.spawn(move || {
            let mut strangers = Vec::new();
            while !is_over.load(Ordering::Relaxed) && strangers.len() < 500 {
                let mut stranger = TcpStream::connect(callers.gateway.address()).unwrap();
                let _ = stranger.write_all(b"GET /locks HTTP/1.1\r\nHost: a\r\n\r\nGET");
                strangers.push(stranger);
                sleep(Duration::from_millis(10));
            }
        });
        let server = &mut servers[0];
        scope.spawn(move || {
            sleep(Duration::from_secs(seconds / 2));
            server.restart();
        });
        noisy = observe(callers, Duration::from_secs(seconds));
    });
    let [before, beside] = [&mut quiet, &mut noisy].map(Observed::percentile_99);
    println!(
        "noisy neighbour: {seconds} s, {} requests of others, {} failed, p99 {before:?} alone and {beside:?} beside it, ratio {:.1}",
        noisy.times.len(),
        noisy.failures.len(),
        beside.as_secs_f64() / before.as_secs_f64()
    );
    assert!(noisy.failures.is_empty(), "{:#?}", noisy.failures);
}

#[test]
fn the_log_names_a_caller_with_too_many_locks_at_most_once_a_second() {
    let callers = Callers::start(
        &[],
        &[LONG_TIMEOUTS, &["--max-locks-per-caller=1"]].concat(),
    );
    callers.ask(&callers.good, "POST", "/locks/good/a").ok();
    callers.ask(&callers.noisy, "POST", "/locks/noisy/a").ok();
    let began = Instant::now();
    for _ in 0..20 {
        let refused = callers.ask(&callers.noisy, "POST", "/locks/noisy/b");
        refused.assert_problem(429, "too_many_locks");
    }
    let lines = |text| callers.gateway.log().matches(text).count() as u64;
    wait_until("the caller is named", || lines("caller=noisy") > 0);
    assert!(lines("caller=noisy") <= 1 + began.elapsed().as_secs());
    assert_eq!(lines("caller=good"), 0);
}
