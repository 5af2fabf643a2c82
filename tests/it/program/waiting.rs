//! Clients that wait for a lock on real servers.

use std::assert_matches;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::support::{
    Chance, FORCE_ANY, Gateway, HttpClient, HttpResponse, LONGEST_TIMEOUTS, RedisServer,
    assert_contains, granted, number_from, wait_until,
};

const LOCK: &str = "/locks/turn";

/// Sends an acquire from another thread. Returns once it is queued behind `others` requests.
fn wait_behind(
    gateway: &Gateway,
    others: usize,
    target: &'static str,
    headers: &'static [(&'static str, &'static str)],
) -> JoinHandle<HttpResponse> {
    ask_behind(gateway, others, "POST", target, headers)
}

fn ask_behind(
    gateway: &Gateway,
    others: usize,
    method: &'static str,
    target: &'static str,
    headers: &'static [(&'static str, &'static str)],
) -> JoinHandle<HttpResponse> {
    let mut client = gateway.client();
    let waiting = thread::spawn(move || client.request(method, target, headers).unwrap());
    wait_until_waiting(gateway, others + 1);
    waiting
}

fn wait_until_waiting(gateway: &Gateway, count: usize) {
    wait_until(&format!("{count} wait"), || {
        gateway.metric("redlockd_waiters") == count as f64
    });
}

fn on_three() -> ([RedisServer; 3], Gateway) {
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONGEST_TIMEOUTS);
    (servers, gateway)
}

#[test]
fn waiting_requests_get_the_lock_in_order_of_arrival() {
    let (_servers, gateway) = on_three();
    let first = granted(&gateway, LOCK);
    let line = [
        wait_behind(&gateway, 0, "/locks/turn?wait=1h", &[]),
        wait_behind(&gateway, 1, LOCK, &[("Prefer", "respond-async, wait=3600")]),
        wait_behind(&gateway, 2, "/locks/turn?wait=3600s&owner=third", &[]),
    ];
    let (mut holder, mut responses) = (first.ok(), Vec::new());
    for waiting in line {
        let before = holder.u64("fencing_token");
        gateway.delete(LOCK, holder.str("lease_id")).ok();
        holder = waiting.join().unwrap().ok();
        assert!(before < holder.u64("fencing_token"));
        responses.push(holder.clone());
    }
    assert_eq!(
        responses
            .iter()
            .map(|response| response.header("preference-applied"))
            .collect::<Vec<_>>(),
        [None, Some("wait=3600"), None]
    );
    assert_eq!(responses[2].str("owner"), "third");
    assert_eq!(gateway.metric("redlockd_waiters"), 0.0);
    assert!(gateway.metric("redlockd_wait_duration_seconds_count{outcome=\"granted\"}") == 3.0);
}

#[test]
fn a_wait_is_capped_at_max_wait() {
    let mut flags = LONGEST_TIMEOUTS.to_vec();
    flags.retain(|flag| !flag.starts_with("--max-wait="));
    flags.push("--max-wait=1s");
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, &flags);
    granted(&gateway, LOCK);
    let refused = gateway.post("/locks/turn?wait=1h");
    refused.assert_problem(423, "locked");
    assert_eq!(refused.header("preference-applied"), Some("wait=1"));
    let inspected = gateway.get("/locks/turn?wait=1h").ok();
    assert_eq!(inspected.header("preference-applied"), Some("wait=1"));
}

#[test]
fn a_wait_ends_at_its_timeout_or_when_the_client_hangs_up() {
    let (_servers, gateway) = on_three();
    let held = granted(&gateway, "/locks/turn?owner=first");
    let refused = gateway.post("/locks/turn?wait=50ms");
    refused.assert_problem(423, "locked");
    assert_eq!(refused["holder"]["owner"], "first");
    assert_eq!(refused["holder"]["fencing_token"], held["fencing_token"]);
    let mut client = gateway.client();
    client.send("POST", "/locks/turn?wait=1h", &[], "").unwrap();
    wait_until_waiting(&gateway, 1);
    client.hang_up();
    wait_until_waiting(&gateway, 0);
    gateway.delete(LOCK, held.str("lease_id")).ok();
    granted(&gateway, LOCK);
}

/// A proxy may keep the connection open after its client has given up.
#[test]
fn a_release_ends_the_wait_of_its_lease_through_any_gateway() {
    const GIVEN_UP: &str = "given-up-while-it-waited";
    const REQUEST: &str = "/locks/turn?wait=1h&ttl=1h&lease_id=given-up-while-it-waited";
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONGEST_TIMEOUTS));
    let mut held = granted(&gateways[0], LOCK);
    for gateway in &gateways {
        let heard = gateways[1].metric("redlockd_peer_messages_received_total");
        let waiting = wait_behind(&gateways[0], 0, REQUEST, &[]);
        wait_until("the other gateway knows that a client waits", || {
            heard < gateways[1].metric("redlockd_peer_messages_received_total")
        });
        let released = gateway.delete(LOCK, GIVEN_UP);
        assert_matches!(released.status, 200 | 409, "{released:?}");
        // A peer spares a request that seems newer than the release, and on a busy machine the
        // gateways' estimates of the time can differ by that much.
        if gateway.address() != gateways[0].address() {
            wait_until("the wait ends", || {
                gateway.delete(LOCK, GIVEN_UP);
                waiting.is_finished()
            });
        }
        let ended = waiting.join().unwrap();
        ended.assert_problem(410, "lease_expired");
    }
    // Races the release that ends the wait against the release that frees the lock.
    let mut chance = Chance::new(number_from("TEST_SEED").unwrap_or(1));
    for round in 0..number_from("TEST_ROUNDS").unwrap_or(50) {
        let waiting = wait_behind(&gateways[0], 0, REQUEST, &[]);
        let pause = Duration::from_micros(chance.below(3000));
        let through = chance.below(2) as usize;
        let took = thread::scope(|scope| {
            let ended = scope.spawn(move || {
                waiting.join().unwrap();
                Instant::now()
            });
            scope.spawn(|| {
                gateways[0].delete(LOCK, held.str("lease_id")).ok();
            });
            thread::sleep(pause);
            let given_up = Instant::now();
            gateways[through].delete(LOCK, GIVEN_UP);
            ended.join().unwrap().saturating_duration_since(given_up)
        });
        // A gateway gives its peer 10 ms to end the wait. A stalled peer may grant the lock later.
        if through == 1 && took >= Duration::from_millis(10) {
            gateways[0].delete(LOCK, GIVEN_UP);
        }
        held = gateways[1].post("/locks/turn?wait=1m");
        assert_eq!(held.status, 200, "round {round}: {held:?}");
    }
}

/// Without a notification, a waiter retries after 500 ms at the earliest.
#[test]
fn a_release_through_one_gateway_wakes_waiters_in_another() {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONGEST_TIMEOUTS));
    let holder = granted(&gateways[0], LOCK);
    let waiting = wait_behind(&gateways[1], 0, "/locks/turn?wait=1h", &[]);
    wait_until("the first gateway knows that a client waits", || {
        gateways[0].get(LOCK)["waiters_elsewhere"] == 1
    });
    let sent = || gateways[0].metric("redlockd_peer_messages_sent_total");
    assert_eq!(sent(), 0.0);
    gateways[0].delete(LOCK, holder.str("lease_id")).ok();
    // A lease that has lasted a second also goes into the history of the peers.
    assert!((1.0..=2.0).contains(&sent()));
    waiting.join().unwrap().ok();
}

#[test]
fn gateways_wake_each_others_waiters_while_the_first_node_is_down() {
    let mut servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONGEST_TIMEOUTS));
    servers[0].kill();
    for gateway in &gateways {
        gateway.until_nodes_are("up", 2);
    }
    let holder = granted(&gateways[0], LOCK);
    let waiting = wait_behind(&gateways[1], 0, "/locks/turn?wait=1h", &[]);
    wait_until("the first gateway knows that a client waits", || {
        gateways[0].metric("redlockd_peer_messages_received_total") > 0.0
    });
    gateways[0].delete(LOCK, holder.str("lease_id")).ok();
    waiting.join().unwrap().ok();
    // The waiter may have got the lock by its own retry just before the notification arrives.
    wait_until("the second gateway hears of the release", || {
        gateways[1].metric("redlockd_peer_messages_received_total") > 0.0
    });
}

/// A gateway hands a released lock to its own waiters. Without claims, waiters in other gateways
/// would never find it free.
#[test]
fn gateways_share_a_hot_lock() {
    const GRANTS: usize = 2000;
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONGEST_TIMEOUTS));
    let granted = [const { AtomicUsize::new(0) }; 2];
    let all = || {
        granted
            .iter()
            .map(|granted| granted.load(Ordering::Relaxed))
            .sum::<usize>()
    };
    thread::scope(|scope| {
        for (gateway, granted) in gateways.iter().zip(&granted).flat_map(|both| [both; 4]) {
            let mut client = gateway.client();
            scope.spawn(move || {
                while all() < GRANTS {
                    let grant = client
                        .request("POST", "/locks/turn?wait=1h", &[])
                        .unwrap()
                        .ok();
                    granted.fetch_add(1, Ordering::Relaxed);
                    let token = grant.u64("fencing_token").to_string();
                    let headers = [
                        ("Lease-Id", grant.str("lease_id")),
                        ("Fencing-Token", &*token),
                    ];
                    client.request("DELETE", LOCK, &headers).unwrap().ok();
                }
            });
        }
    });
    let shares = granted.map(AtomicUsize::into_inner);
    println!("grants of each gateway: {shares:?}");
    assert!(
        shares.iter().all(|share| *share >= GRANTS / 3),
        "{shares:?}"
    );
}

/// The clients wait for all kinds of locks, and disconnect at any queue position.
#[test]
fn waiters_that_hang_up_leave_no_lock_and_no_queue_entry() {
    const REQUESTS: [&str; 4] = [
        "/locks/turn?wait=1h&ttl=1h",
        "/locks/turn?mode=shared&wait=1h&ttl=1h",
        "/semaphores/slots?limit=2&wait=1h&ttl=1h",
        "/locks",
    ];
    let (_servers, gateway) = on_three();
    let mut chance = Chance::new(number_from("TEST_SEED").unwrap_or(1));
    let mut waiting: Vec<HttpClient> = Vec::new();
    for _ in 0..1500 {
        if waiting.len() > 12 || chance.one_in(3) && !waiting.is_empty() {
            // This client is still waiting, or has a response that it did not read.
            waiting
                .swap_remove(chance.below(waiting.len() as u64) as usize)
                .hang_up();
            continue;
        }
        let (mut client, wish) = (gateway.client(), chance.pick(&REQUESTS));
        let body = if wish == "/locks" {
            r#"{"keys":["turn","other"],"wait":"1h","ttl":"1h"}"#
        } else {
            ""
        };
        client.send("POST", wish, &[], body).unwrap();
        waiting.push(client);
    }
    waiting.iter_mut().for_each(HttpClient::hang_up);
    wait_until_waiting(&gateway, 0);
    // A response that was sent before its client hung up counts as a grant. No other lock may be
    // held.
    let paths = ["/locks/turn", "/locks/other", "/semaphores/slots"];
    let is_held = |path: &&str| {
        let shown = gateway.get(path).ok().json;
        shown["state"] == "held" || shown["held"].as_u64().is_some_and(|held| held > 0)
    };
    wait_until("nothing is held that was not handed out", || {
        gateway.metric("redlockd_leases_held") > 0.0 || !paths.iter().any(is_held)
    });
    for path in paths {
        gateway
            .request("DELETE", &format!("{path}?{FORCE_ANY}&reason=a+test"), &[])
            .ok();
    }
    // The last attempts may not be undone yet.
    granted(&gateway, "/locks/turn");
    granted(&gateway, "/locks/other");
    (0..2).for_each(|_| drop(granted(&gateway, "/semaphores/slots?limit=2")));
    assert_eq!(gateway.metric("redlockd_waiters"), 0.0);
}

#[test]
fn waiters_above_the_limit_are_refused() {
    let gateway = Gateway::start(
        &[
            LONGEST_TIMEOUTS,
            &[
                "--max-waiters-per-lock=1",
                "--max-waiters=3",
                "--max-waiters-per-caller=9",
            ],
        ]
        .concat(),
    );
    for lock in ["/locks/a", "/locks/b", "/locks/c"] {
        gateway.post(lock).ok();
    }
    let first = wait_behind(&gateway, 0, "/locks/a?wait=1h", &[]);
    let refused = gateway.post("/locks/a?wait=1h");
    refused.assert_problem(429, "too_many_waiters");
    assert_eq!(refused.header("retry-after"), Some("1"));
    assert_contains(refused.str("detail"), "max_waiters_per_lock");
    let second = wait_behind(&gateway, 1, "/locks/b?wait=1h", &[]);
    let third = ask_behind(&gateway, 2, "GET", "/locks/c?wait=1h", &[]);
    for method in ["POST", "GET"] {
        let refused = gateway.request(method, "/locks/c?wait=1h", &[]);
        assert!(refused.status == 429, "{refused:?}");
        assert_contains(refused.str("detail"), "max_waiters sets");
    }
    assert_eq!(
        gateway.metric("redlockd_limits_hit_total{limit=\"waiters\"}"),
        3.0
    );
    assert_eq!(
        gateway
            .request("GET", "/locks/free?wait=1h", &[])
            .ok()
            .str("state"),
        "free"
    );
    // An acquire without a wait does not count as a waiter.
    assert_eq!(gateway.post("/locks/c").status, 423);
    gateway.terminate();
    for waiting in [first, second, third] {
        let response = waiting.join().unwrap();
        response.assert_problem(503, "draining");
        assert_eq!(response.header("retry-after"), Some("1"));
    }
}

#[test]
fn a_retry_gets_its_position_back_in_a_queue_that_has_filled_up() {
    let gateway = Gateway::start(&[LONGEST_TIMEOUTS, &["--max-waiters-per-lock=1"]].concat());
    let holder = granted(&gateway, LOCK);
    let short = gateway.post("/locks/turn?wait=50ms&lease_id=the-lease-of-the-oldest");
    short.assert_problem(423, "locked");
    let younger = wait_behind(&gateway, 0, "/locks/turn?wait=1h", &[]);
    let new = gateway.post("/locks/turn?wait=1h&lease_id=the-lease-of-a-new-caller");
    new.assert_problem(429, "too_many_waiters");
    let target = "/locks/turn?wait=1h&lease_id=the-lease-of-the-oldest";
    let retry = wait_behind(&gateway, 1, target, &[]);
    gateway.delete(LOCK, holder.str("lease_id")).ok();
    let oldest = retry.join().unwrap().ok();
    gateway.delete(LOCK, oldest.str("lease_id")).ok();
    younger.join().unwrap().ok();
}

#[test]
fn a_reported_wait_gives_a_position_and_a_malformed_one_is_ignored() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    granted(&gateway, LOCK);
    // Each header, and the seconds that the gateway should show for it.
    let cases: [(&'static [(&'static str, &'static str)], u64); 9] = [
        (&[("Prefer", "waited=7200.25")], 7200),
        (&[("Prefer", "keep-alive, Waited = \"10800\"; x=y")], 10_800),
        (&[("Prefer", "waited=1e300")], 365 * 86_400),
        (&[("Prefer", "waited=-7200")], 0),
        (&[("Prefer", "waited=inf")], 0),
        (&[("Prefer", "waited=NaN")], 0),
        (&[("Prefer", "waited=2h")], 0),
        (&[("Prefer", "waited=")], 0),
        (&[("Prefer", "waited")], 0),
    ];
    let cases = cases.into_iter().enumerate();
    let waiters = cases.map(|(others, (headers, seconds))| {
        (
            wait_behind(&gateway, others, "/locks/turn?wait=1h", headers),
            seconds / 3600,
        )
    });
    let (waiting, mut hours): (Vec<_>, Vec<_>) = waiters.unzip();
    hours.sort_unstable_by(|a, b| b.cmp(a));
    let lock = gateway.request("GET", LOCK, &[]).ok();
    let shown = lock["waiters"].as_array().unwrap().iter();
    let shown = shown.map(|waiter| waiter["waits_for_ms"].as_u64().unwrap() / 3_600_000);
    assert_eq!(shown.collect::<Vec<_>>(), hours);
    gateway.terminate();
    for waiting in waiting {
        waiting.join().unwrap().assert_problem(503, "draining");
    }
}

#[test]
fn a_reader_among_too_many_is_told_to_retry_in_a_second() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    let target = "/locks/turn?mode=shared&ttl=1m";
    for _ in 0..256 {
        gateway.post(target).ok();
    }
    let refused = gateway.post(target);
    refused.assert_problem(429, "too_many_holders");
    assert_eq!(refused.header("retry-after"), Some("1"));
}

#[test]
fn a_refusal_allows_short_waits_where_they_do_no_harm() {
    let start = |options: &[&str]| {
        let gateway = Gateway::start(&[LONGEST_TIMEOUTS, options].concat());
        for target in ["/locks/a", "/locks/r?mode=shared", "/semaphores/s?limit=1"] {
            gateway.post(target).ok();
        }
        gateway
    };
    let (unlimited, limited) = (start(&[]), start(&["--rate-limit=1000"]));
    let allows = |gateway: &Gateway, target: &str| {
        let refusal = gateway.post(target);
        refusal.assert_problem(423, "locked");
        refusal["allows_short_waits"] == true
    };
    for (target, is_allowed) in [
        ("/locks/a?", true),
        ("/locks/a?mode=shared&", true),
        ("/semaphores/s?limit=1&", true),
        ("/locks?key=a&key=free&", true),
        ("/locks/r?", false),
        ("/locks?key=r&key=free&", false),
    ] {
        for wait in ["0s", "50ms"] {
            let anonymous = format!("{target}wait={wait}");
            let target = format!("{anonymous}&lease_id=the-lease-of-a-standby");
            assert_eq!(allows(&unlimited, &target), is_allowed, "{target}");
            assert!(!allows(&limited, &target), "{target}");
            assert!(!allows(&unlimited, &anonymous), "{anonymous}");
        }
    }
}

#[test]
fn a_backlog_gets_no_short_waits() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    granted(&gateway, LOCK);
    let mut waiters = Vec::new();
    for (count, is_allowed) in [(256, true), (257, false)] {
        waiters.resize_with(count, || {
            let mut client = gateway.client();
            client.send("POST", "/locks/turn?wait=1h", &[], "").unwrap();
            client
        });
        wait_until_waiting(&gateway, count);
        let refusal = gateway.post("/locks/turn?lease_id=the-lease-of-a-standby");
        refusal.assert_problem(423, "locked");
        assert_eq!(refusal["allows_short_waits"] == true, is_allowed);
    }
}

#[test]
fn a_reader_is_told_of_a_waiting_writer_and_only_of_that() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    gateway.post("/locks/a?owner=ada").ok();
    gateway.post("/locks/r?mode=shared&owner=report").ok();
    let writer = wait_behind(&gateway, 0, "/locks/r?wait=1h", &[]);
    let mut refusal = gateway.post("/locks/r?mode=shared&wait=1s");
    refusal.assert_problem(423, "locked");
    assert_eq!(refusal["writer_waits"], true);
    assert_eq!(refusal["holder"]["owner"], "report");
    assert_contains(refusal.str("detail"), "waits for the exclusive lock");
    assert_eq!(gateway.post("/locks/r?mode=shared")["writer_waits"], true);
    for target in ["/locks/r?wait=50ms", "/locks/a?mode=shared&wait=50ms"] {
        refusal = gateway.post(target);
        refusal.assert_problem(423, "locked");
        assert!(refusal["writer_waits"].is_null(), "{target}");
    }
    let lock = gateway.get("/locks/r").ok();
    assert_eq!(lock["waiters"][0]["mode"], "exclusive");
    assert_eq!(lock["waiting"], 1);
    gateway.terminate();
    writer.join().unwrap().assert_problem(503, "draining");
}

#[test]
fn a_lock_that_a_set_has_reserved_is_free_and_says_so_through_every_gateway() {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONGEST_TIMEOUTS));
    granted(&gateways[0], "/locks/secret");
    let mut set = gateways[0].client();
    let target = "/locks?key=a&key=secret&wait=1h&owner=transfer";
    set.send("POST", target, &[("Prefer", "waited=600")], "")
        .unwrap();
    for gateway in &gateways {
        wait_until("the set reserves", || {
            gateway.get("/locks/a")["waiting_set"]["owner"] == "transfer"
        });
        let lock = gateway.get("/locks/a").ok();
        assert_eq!(lock["state"], "free");
        assert!(lock["waiting_set"]["waits_for_ms"].as_u64().unwrap() >= 600_000);
        wait_until("the reservation counts as no waiter", || {
            let lock = gateway.get("/locks/a");
            lock["waiters"].is_null() && lock["waiters_elsewhere"].is_null()
        });
        for target in [
            "/locks/a?",
            "/locks/a?mode=shared",
            "/locks/a?wait=50ms",
            "/locks?key=a&key=b",
        ] {
            let refusal = gateway.post(target);
            refusal.assert_problem(423, "locked");
            assert_eq!(refusal["set_waits"], true, "{target}");
            assert_contains(refusal.str("detail"), "A set of locks waits for \"a\"");
            assert!(!refusal.str("detail").contains("secret"));
        }
    }
    drop(set);
    granted(&gateways[1], "/locks/a?wait=10s");
    assert!(gateways[1].get("/locks/a")["waiting_set"].is_null());
}

#[test]
fn a_set_beyond_the_reservations_of_its_caller_waits_without_reserving() {
    let flags = [LONGEST_TIMEOUTS, &["--max-waiters-per-caller=3"]].concat();
    let gateway = Gateway::start(&flags);
    let is_reserved = |lock| !gateway.get(lock)["waiting_set"].is_null();
    let [first, _second] = ["a", "b"].map(|name| {
        granted(&gateway, &format!("/locks/{name}2"));
        let mut set = gateway.client();
        let target = format!("/locks?key={name}1&key={name}2&wait=1h");
        set.send("POST", &target, &[("Prefer", "waited=600")], "")
            .unwrap();
        wait_until("the set waits", || {
            gateway.get(&format!("/locks/{name}2"))["waiting"] == 1
        });
        wait_until("the first set reserves", || is_reserved("/locks/a1"));
        set
    });
    // Reservations take no room from waiters.
    let third = gateway.post("/locks/a1?wait=200ms");
    third.assert_problem(423, "locked");
    assert!(!is_reserved("/locks/b1"));
    drop(first);
    wait_until("the second set reserves", || is_reserved("/locks/b1"));
}

#[test]
fn a_try_that_will_wait_gets_a_free_slot_at_each_limit_of_waiters() {
    for limit in ["--max-waiters-per-caller=1", "--max-waiters=1"] {
        let gateway = Gateway::start(&[LONGEST_TIMEOUTS, &[limit]].concat());
        granted(&gateway, LOCK);
        let mut waiter = gateway.client();
        waiter.send("POST", "/locks/turn?wait=1h", &[], "").unwrap();
        wait_until("it waits", || gateway.get(LOCK)["waiting"] == 1);
        let target = "/semaphores/pool?limit=2&lease_id=as-our-clients-choose-one-0123";
        let headers = [("Prefer", "will-wait")];
        gateway
            .client()
            .request("POST", target, &headers)
            .unwrap()
            .ok();
    }
}

#[test]
fn a_try_that_will_wait_learns_of_another_limit_behind_a_waiter() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    granted(&gateway, "/semaphores/pool?limit=1");
    let mut waiter = gateway.client();
    let target = "/semaphores/pool?limit=1&wait=1h";
    waiter.send("POST", target, &[], "").unwrap();
    wait_until("it waits", || {
        gateway.get("/semaphores/pool")["waiting"] == 1
    });
    let target = "/semaphores/pool?limit=3&lease_id=as-our-clients-choose-one-0123";
    let refusal = gateway
        .client()
        .request("POST", target, &[("Prefer", "will-wait")]);
    refusal.unwrap().assert_problem(409, "limit_differs");
}
