//! Locks that are held by a connection.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::support::{
    EventStream, FORCE_ANY, Gateway, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer, granted,
    hold, machine_to_itself, records_on, wait_until,
};

#[test]
fn a_lock_that_a_connection_holds_is_renewed_and_released_when_it_closes() {
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS);
    let (mut holder, acquired) = hold(&gateway, "/locks/a?ttl=2s&owner=me");
    assert_eq!(acquired["key"], "a");
    assert_eq!(acquired["owner"], "me");
    // The lease is renewed four times per TTL, so this takes longer than the TTL.
    for _ in 0..5 {
        let (extended, others) = holder.until("extended");
        assert_eq!(extended["fencing_token"], acquired["fencing_token"]);
        assert_eq!(others.len(), 0);
    }
    assert_eq!(
        gateway.get("/locks/a").ok()["holder"]["fencing_token"],
        acquired["fencing_token"]
    );
    assert_eq!(gateway.metric("redlockd_holding_connections"), 1.0);
    drop(holder);
    wait_until("it is free", || {
        gateway.get("/locks/a").ok()["state"] == "free"
    });
    // The TTL is longer than the test, so only a release can free the locks.
    let (holder, _) = hold(&gateway, "/locks/b?ttl=5m");
    let mut waiting =
        EventStream::connect(gateway.address(), "POST", "/locks/b?ttl=5m&wait=1m", "");
    wait_until("the next one waits", || {
        gateway.metric("redlockd_waiters") == 1.0
    });
    drop(holder);
    assert_eq!(waiting.next().unwrap().0, "acquired");
    assert_eq!(gateway.metric("redlockd_holding_connections"), 1.0);
}

#[test]
fn a_connection_learns_that_its_lock_is_lost_before_the_next_grant() {
    let _machine = machine_to_itself();
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, &["--default-ttl=5m"]);
    let (mut forced, _) = hold(&gateway, "/locks/a?ttl=2s");
    gateway
        .request(
            "DELETE",
            &format!("/locks/a?{FORCE_ANY}&reason=a+test"),
            &[],
        )
        .ok();
    assert_eq!(forced.until("lost").0["reason"], "not_holder");
    assert!(forced.next().is_none());
    let (mut short, _) = hold(&gateway, "/locks/b?ttl=1s&max_lifetime=300ms");
    assert_eq!(short.until("lost").0["reason"], "max_lifetime");
    granted(&gateway, "/locks/b");
    let (mut cut_off, _) = hold(&gateway, "/locks/c?ttl=2s");
    servers[..2].iter_mut().for_each(|server| server.kill());
    assert_eq!(cut_off.until("lost").0["reason"], "not_renewed");
    assert!(cut_off.next().is_none());
}

/// The client may still be working when the gateway learns that its lease is lost.
#[test]
fn the_remaining_records_of_a_lost_lease_are_not_released() {
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS);
    let (mut holder, _) = hold(&gateway, "/locks/a?ttl=10s");
    wait_until("all nodes have it", || records_on(&servers, "a") == 3);
    for server in &servers[..2] {
        server.run::<()>(&["DEL", "redlockd:lock:a"]);
    }
    assert_eq!(holder.until("lost").0["reason"], "not_holder");
    assert!(holder.next().is_none());
    // If the gateway had sent a release, it would have reached the node before this read.
    gateway.get("/locks/a").ok();
    assert_eq!(records_on(&servers, "a"), 1);
}

#[test]
fn a_connection_can_hold_a_shared_lock_a_slot_or_a_set() {
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS);
    let mut set = EventStream::connect(
        gateway.address(),
        "POST",
        "/locks?ttl=2s&wait=1m",
        r#"{"keys":["a","b"]}"#,
    );
    let (name, acquired) = set.next().unwrap();
    assert_eq!(name.as_str(), "acquired");
    assert_eq!(acquired["keys"], serde_json::json!(["a", "b"]));
    let (mut reader, _) = hold(&gateway, "/locks/c?mode=shared&ttl=2s");
    let (mut slot, acquired) = hold(&gateway, "/semaphores/s?limit=1&ttl=2s");
    assert_eq!(acquired["slot"], 1);
    // This takes longer than the TTL.
    for holder in [&mut set, &mut reader, &mut slot] {
        (0..5).for_each(|_| drop(holder.until("extended")));
    }
    gateway.post("/locks/c?mode=shared").ok();
    assert_eq!(
        [
            gateway.post("/locks/b").status,
            gateway.post("/locks/c").status,
            gateway.post("/semaphores/s?limit=1").status
        ],
        [423; 3]
    );
    drop(set);
    // The TTL is longer than the test, so only a release can free the locks.
    let mut long = EventStream::connect(
        gateway.address(),
        "POST",
        "/locks?ttl=5m&wait=1m",
        r#"{"keys":["a","b"]}"#,
    );
    assert_eq!(long.next().unwrap().0, "acquired");
    let mut next = EventStream::connect(gateway.address(), "POST", "/locks/b?ttl=5m&wait=1m", "");
    wait_until("the next one waits", || {
        gateway.metric("redlockd_waiters") == 1.0
    });
    drop(long);
    assert_eq!(next.next().unwrap().0, "acquired");
    drop(slot);
    wait_until("the slot is free", || {
        gateway.get("/semaphores/s").ok()["held"] == 0
    });
}

#[test]
fn a_connection_can_move_its_lock_to_another_gateway() {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let (mut holder, acquired) = hold(&gateways[0], "/locks/a?ttl=1m");
    gateways[0].terminate();
    holder.until("draining");
    assert!(holder.next().is_none());
    let target = format!(
        "/locks/a?ttl=1m&lease_id={}",
        acquired["lease_id"].as_str().unwrap()
    );
    let (_holder, again) = hold(&gateways[1], &target);
    assert_eq!(again["fencing_token"], acquired["fencing_token"]);
}

#[test]
fn a_connection_that_cannot_hold_a_lock_gets_an_error_response() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let events = [("Accept", "text/event-stream")];
    gateway.post("/locks/a").ok();
    gateway
        .request("POST", "/locks/a", &events)
        .assert_problem(423, "locked");
    for (target, headers, named) in [
        ("/locks/b?ttl=500ms", &events[..], "ttl"),
        ("/locks/b?max_lifetime=0s", &events, "max_lifetime"),
        ("/locks/b?max_lifetime=1", &events, "max_lifetime"),
    ] {
        let refused = gateway.request("POST", target, headers);
        assert!(
            refused.status == 400 && refused.str("detail").starts_with(&format!("{named}:")),
            "{target}: {refused:?}"
        );
    }
    assert_eq!(gateway.get("/locks/b").ok()["state"], "free");
    let digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"; // of abc
    let roster = format!(
        "[[token]]\nname = \"olga\"\nsha256 = \"{digest}\"\nallow = [\"acquire,release:\"]\n"
    );
    let gateway = Gateway::start(&[&["--tokens", &roster], LONG_TIMEOUTS].concat());
    let token = ("Authorization", "Bearer abc");
    gateway
        .request("POST", "/locks/a", &[token, events[0]])
        .assert_problem(403, "forbidden");
    gateway.request("POST", "/locks/a", &[token]).ok();
}

#[test]
fn a_stream_that_a_proxy_has_cut_leaves_its_lease_to_expire() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let signs = [
        "Forwarded",
        "Via",
        "X-Forwarded-For",
        "X-Forwarded-Proto",
        "X-Real-IP",
    ];
    for sign in signs {
        let target = format!("/locks/{sign}");
        let mut stream =
            EventStream::connect_with(gateway.address(), "POST", &target, &[(sign, "a")]);
        assert_eq!(stream.next().unwrap().0, "acquired");
    }
    let mut like_nginx = TcpStream::connect(gateway.address()).unwrap();
    let request = "POST /locks/old HTTP/1.0\r\nHost: localhost\r\nAccept: text/event-stream\r\nContent-Length: 0\r\n\r\n";
    like_nginx.write_all(request.as_bytes()).unwrap();
    let mut lines = BufReader::new(like_nginx).lines();
    assert!(lines.any(|line| line.unwrap() == "event: acquired"));
    drop(lines);
    wait_until("all streams have ended", || {
        gateway.metric("redlockd_holding_connections") == 0.0
    });
    // This release follows any that those streams have caused.
    drop(hold(&gateway, "/locks/direct"));
    gateway.post("/locks/direct?wait=1m").ok();
    for key in signs.into_iter().chain(["old"]) {
        gateway
            .post(&format!("/locks/{key}"))
            .assert_problem(423, "locked");
    }
}
