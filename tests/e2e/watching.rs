//! Watching a lock: events and long polling.

use std::thread;
use std::time::Duration;

use crate::support::{
    EventStream, FORCE_ANY, Gateway, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer, granted,
    machine_to_itself, wait_until, watch_both,
};

const LOCK: &str = "/locks/a";

#[test]
fn a_watch_shows_events_of_every_gateway() {
    let servers = RedisServer::start_all::<3>();
    watch_both([(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS)));
}

#[test]
fn a_feed_shows_all_locks_with_a_prefix_and_events_of_every_gateway() {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    gateways[0].post("/locks/deploy/a?ttl=2s").ok();
    let watch = |target: &str| EventStream::connect(gateways[0].address(), "GET", target, "");
    let mut locks = watch("/locks?prefix=deploy/");
    let (name, page) = locks.next().unwrap();
    assert_eq!(
        (&*name, &page["locks"][0]["key"]),
        ("state", &"deploy/a".into())
    );
    let mut semaphores = watch("/semaphores");
    assert_eq!(
        semaphores.next().unwrap().1["semaphores"],
        serde_json::json!([])
    );
    wait_until("the other gateway knows of the feeds", || {
        gateways[1].metric("redlockd_peer_messages_received_total") >= 2.0
    });
    // The lease of `deploy/a` expires without any message between gateways.
    let (ended, _) = locks.until("expired");
    assert_eq!(
        (&ended["key"], &ended["state"]),
        (&"deploy/a".into(), &"free".into())
    );
    gateways[1].post("/locks/other").ok();
    let mut expect = |event: &str| {
        let (name, lock) = locks.next().unwrap();
        assert_eq!((&*name, &lock["key"]), (event, &"deploy/b".into()));
        lock
    };
    for gateway in &gateways {
        let granted = gateway.post("/locks/deploy/b?ttl=1m&owner=me").ok();
        assert_eq!(expect("acquired")["holder"]["owner"], "me");
        gateway
            .put("/locks/deploy/b?ttl=2m", granted.str("lease_id"))
            .ok();
        expect("extended");
        gateway
            .delete("/locks/deploy/b", granted.str("lease_id"))
            .ok();
        assert_eq!(expect("released")["state"], "free");
        gateway.post("/locks/deploy/b?ttl=1m").ok();
        expect("acquired");
        gateway
            .request(
                "DELETE",
                &format!("/locks/deploy/b?{FORCE_ANY}&reason=test"),
                &[],
            )
            .ok();
        expect("forced");
    }
    gateways[1].post("/semaphores/deploy/c?limit=2").ok();
    let (name, semaphore) = semaphores.next().unwrap();
    assert_eq!((&*name, &semaphore["held"]), ("acquired", &1.into()));
}

#[test]
fn a_feed_shows_who_waits_and_who_had_the_lock_before() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let first = gateway.post("/locks/a?ttl=1m&owner=first").ok();
    let mut feed = EventStream::connect(gateway.address(), "GET", "/locks", "");
    assert_eq!(feed.next().unwrap().0, "state");
    let mut client = gateway.client();
    let waiting =
        thread::spawn(move || client.request("POST", "/locks/a?wait=1m&owner=second", &[]));
    assert_eq!(feed.until("awaited").0["waiters"][0]["owner"], "second");
    thread::sleep(Duration::from_secs(1));
    gateway.delete(LOCK, first.str("lease_id")).ok();
    waiting.join().unwrap().unwrap().ok();
    let now = gateway.get(LOCK).ok();
    assert!(now["waiters"].is_null());
    let earlier = &now["earlier"][0];
    assert_eq!(
        (&earlier["owner"], &earlier["end"]),
        (&"first".into(), &"released".into())
    );
    assert!(earlier["held_for_ms"].as_u64().unwrap() >= 1000);
}

#[test]
fn a_feed_shows_holders_that_expire_and_waiters_that_disconnect() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for ttl in ["1m", "1s"] {
        gateway
            .post(&format!("/locks/a?mode=shared&ttl={ttl}"))
            .ok();
    }
    let mut feed = EventStream::connect(gateway.address(), "GET", "/locks", "");
    // One of two holders does not extend its lease.
    assert_eq!(
        feed.until("expired").0["holders"].as_array().unwrap().len(),
        1
    );
    let mut waiting = gateway.client();
    waiting.send("POST", "/locks/a?wait=1m", &[], "").unwrap();
    assert_eq!(
        feed.until("awaited").0["waiters"].as_array().unwrap().len(),
        1
    );
    drop(waiting);
    assert!(feed.until("awaited").0["waiters"].is_null());
}

#[test]
fn a_watch_reports_an_unknown_state_once() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, &[]);
    granted(&gateway, "/locks/a?ttl=1m");
    let mut watch = EventStream::connect(gateway.address(), "GET", LOCK, "");
    assert_eq!(watch.next().unwrap().0, "state");
    servers[..2].iter().for_each(|server| server.pause());
    watch.until("unknown");
    servers[..2].iter().for_each(|server| server.resume());
    let (now, others) = watch.until("state");
    assert_eq!((&now["state"], others.len()), (&"held".into(), 0));
}

#[test]
fn a_long_polling_get_returns_when_the_lock_is_free_or_its_wait_is_over() {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    assert_eq!(gateways[0].get("/locks/a?wait=1m").ok()["state"], "free");
    let held = gateways[1].post("/locks/a?ttl=5m").ok();
    assert_eq!(gateways[0].get("/locks/a?wait=50ms").ok()["state"], "held");
    let heard = gateways[1].metric("redlockd_peer_messages_received_total");
    let mut client = gateways[0].client();
    let waiting = thread::spawn(move || {
        client
            .request("GET", LOCK, &[("Prefer", "wait=60")])
            .unwrap()
    });
    wait_until("the other gateway knows of the waiting client", || {
        heard < gateways[1].metric("redlockd_peer_messages_received_total")
    });
    gateways[1].delete(LOCK, held.str("lease_id")).ok();
    let response = waiting.join().unwrap().ok();
    assert_eq!(response["state"], "free");
    assert_eq!(response.header("preference-applied"), Some("wait=60"));
    let both = gateways[0].request(
        "GET",
        "/locks/a?wait=1s",
        &[("Accept", "text/event-stream")],
    );
    both.assert_problem(400, "invalid_request");
}
