//! An extension without `ttl` uses the TTL of the acquire.

use serde_json::json;

use crate::support::cluster::decided;
use crate::support::{Gateway, HttpResponse, RedisServer, granted, wait_until};

const SETTINGS: &[&str] = &["--node-timeout=5s", "--clock-window=2500ms"];

/// Runs `check` with a gateway that grants and one that extends, on each kind of node.
fn through_any_gateway(check: impl Fn(&Gateway, &Gateway)) {
    let embedded = Gateway::start(SETTINGS);
    check(&embedded, &embedded);
    let servers = RedisServer::start_all::<3>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, SETTINGS));
    check(&one, &other);
}

/// Extends a lease without `ttl`, and returns the TTL by which it was extended, in seconds.
fn bare_extension(gateway: &Gateway, target: &str, lease: &HttpResponse) -> u64 {
    let extended = decided(|| gateway.put(target, lease.str("lease_id"))).ok();
    let ttl_ms = extended.u64("ttl_ms");
    assert!(extended.u64("stop_after_ms") >= ttl_ms - ttl_ms / 100 - 2);
    ttl_ms / 1000
}

#[test]
fn a_lease_is_extended_by_its_own_ttl_or_the_longer_default() {
    through_any_gateway(|granting, extending| {
        for (target, options, seconds) in [
            ("/locks/long?", "ttl=4m", 240),
            ("/locks/short?", "ttl=20s", 30),
            ("/locks/read?", "ttl=4m&mode=shared", 240),
            ("/semaphores/pool?", "ttl=4m&limit=2", 240),
            ("/locks?key=a&key=b&", "ttl=4m", 240),
        ] {
            let lease = granted(granting, &format!("{target}{options}"));
            assert_eq!(
                bare_extension(extending, target, &lease),
                seconds,
                "{target}"
            );
        }
    });
}

#[test]
fn a_gateway_with_a_shorter_default_keeps_the_ttl_of_one_with_a_longer_default() {
    let servers = RedisServer::start_all::<1>();
    let granting = Gateway::on(&servers, &[SETTINGS, &["--default-ttl=4m"]].concat());
    let lease = granted(&granting, "/locks/job");
    let extending = Gateway::on(&servers, SETTINGS);
    assert_eq!(bare_extension(&extending, "/locks/job", &lease), 240);
}

#[test]
fn each_of_many_slots_keeps_its_own_ttl() {
    through_any_gateway(|granting, extending| {
        // A read of so many holders leaves out their metadata.
        // An owner may look like the stored value.
        let pool = "/semaphores/pool?limit=40&owner=,%22redlockd:ttl_ms%22:%221%22";
        let acquire = |ttl| granted(granting, &format!("{pool}&ttl={ttl}s"));
        let leases: Vec<_> = (100..140).map(acquire).collect();
        for (ttl, lease) in (100..).zip(&leases) {
            assert_eq!(bare_extension(extending, "/semaphores/pool", lease), ttl);
        }
        assert!(
            !extending
                .get("/semaphores/pool")
                .ok()
                .text
                .contains("metadata")
        );
    });
}

#[test]
fn the_stored_ttl_is_no_metadata_and_survives_its_replacement() {
    through_any_gateway(|granting, extending| {
        let full = json!({ "a": "x".repeat(1024 - r#"{"a":""}"#.len()) });
        let send = |gateway: &Gateway, method, body: serde_json::Value| {
            let request = || {
                gateway
                    .client()
                    .request_with(method, "/locks/job", &[], &body.to_string())
            };
            decided(|| request().unwrap()).ok()
        };
        let lease = send(granting, "POST", json!({ "ttl": "4m", "metadata": full }));
        assert_eq!(extending.get("/locks/job").ok()["holder"]["metadata"], full);
        let id = lease.str("lease_id");
        let body = json!({ "lease_id": id, "ttl": "1s", "metadata": {} });
        send(extending, "PUT", body);
        assert_eq!(bare_extension(extending, "/locks/job", &lease), 240);
        // The granting gateway's copy, with the old metadata, can reach a node after the extension.
        wait_until("no response has metadata", || {
            let responses = [
                extending.get("/locks/job"),
                extending.get("/locks"),
                extending.post("/locks/job"),
            ];
            responses.iter().all(|it| !it.text.contains("metadata"))
        });
    });
}
