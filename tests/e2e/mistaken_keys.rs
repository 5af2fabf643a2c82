//! Keys that are valid, but show that the caller meant another lock.

use std::thread::scope;

use redlockd::auth::{TokenDigest, token_entry};
use redlockd::protocol::OwnerLabel;

use crate::support::{
    Gateway, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer, assert_contains, granted,
    wait_until,
};

#[test]
fn a_guessed_action_is_refused_with_the_right_request_if_the_lease_holds_the_lock() {
    let servers = RedisServer::start_all::<3>();
    let [granting, gateway] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    for (acquire, path, options) in [
        ("/locks/job", "/locks/job", "wait=1m"),
        ("/locks/a%20b?mode=shared", "/locks/a%20b", ""),
        ("/semaphores/pool?limit=2", "/semaphores/pool", "limit=2"),
        ("/locks?key=one&key=two", "/locks/two", ""),
    ] {
        let lease = granted(&granting, acquire);
        let id = lease.str("lease_id");
        for guess in [
            format!("{path}/renew?lease_id={id}&{options}"),
            format!("{path}/Heartbeat?lease_id={id}&{options}"),
            format!("{path}/{id}/release?{options}"),
            format!("{path}/unlock/{id}?{options}"),
        ] {
            let refusal = gateway.post(&guess);
            refusal.assert_problem(400, "invalid_request");
            assert_contains(refusal.str("detail"), &format!("send PUT {path}, and"));
            assert!(!refusal.text.contains(id));
        }
    }
    assert!(!gateway.get("/locks").ok().text.contains("renew"));
}

#[test]
fn a_key_may_end_in_an_action_inside_its_parent() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    granted(&gateway, "/locks/deploy");
    let inner = "/locks/deploy/release?lease_id=another-lease-id-0123456789";
    let [first, retry] = [(); 2].map(|()| gateway.post(inner).ok());
    assert_eq!(first["fencing_token"], retry["fencing_token"]);
}

#[test]
fn a_key_is_refused_only_while_another_lease_holds_its_twin() {
    let servers = RedisServer::start_all::<3>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    for (held, twin) in [
        ("/locks/Acme%20Ltd?", "/locks/Acme+Ltd?"),
        ("/locks/a+b?", "/locks/a%20b?wait=1m"),
        ("/semaphores/s%20t?limit=2", "/semaphores/s+t?limit=2"),
        ("/locks/c%20d?mode=shared", "/locks?key=z&key=c%2Bd"),
    ] {
        let lease = granted(&one, held);
        let refusal = other.post(twin);
        refusal.assert_problem(400, "invalid_request");
        assert_contains(refusal.str("detail"), "Write %20 for a space");
        let (path, _) = held.split_once('?').unwrap();
        one.delete(path, lease.str("lease_id")).ok();
        // The refused grant is undone in the background.
        wait_until("the twin is granted", || other.post(twin).status == 200);
    }
    for harmless in ["/c", "/c++", "/ada+tag@example.org", "?key=x%2By&key=x%20y"] {
        granted(&one, &format!("/locks{harmless}"));
    }
}

#[test]
fn of_two_callers_that_race_for_twins_at_most_one_wins() {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    for round in 0..50 {
        let statuses = scope(|scope| {
            let racers = [(&gateways[0], "+"), (&gateways[1], "%20")].map(|(gateway, space)| {
                scope.spawn(move || gateway.post(&format!("/locks/race{space}{round}")).status)
            });
            racers.map(|racer| racer.join().unwrap())
        });
        assert_ne!(statuses, [200, 200]);
    }
}

#[test]
fn a_refusal_tells_nothing_about_a_key_without_permission() {
    let entry = |name: &str, allow: &[&str]| {
        let allow: Vec<_> = allow.iter().map(ToString::to_string).collect();
        token_entry(
            &OwnerLabel::new(name).unwrap(),
            &TokenDigest::of(name),
            &allow,
        )
    };
    let tokens =
        entry("all", &["*:"]) + &entry("few", &["*:job/", "*:a+"]) + &entry("none", &["*:x"]);
    let gateway = Gateway::start_in(&[("REDLOCKD_TOKENS", &tokens)], LONG_TIMEOUTS);
    let post = |name: &str, target: &str| {
        gateway.request(
            "POST",
            target,
            &[("Authorization", &format!("Bearer {name}"))],
        )
    };
    let job = post("all", "/locks/job").ok();
    post("all", "/locks/a%20b").ok();
    for target in [
        &format!("/locks/job/renew?lease_id={}", job.str("lease_id")),
        "/locks/a+b",
    ] {
        post("none", target).assert_problem(403, "forbidden");
        post("few", target).ok();
    }
}
