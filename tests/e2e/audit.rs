//! The audit log and the lease metrics.

use serde_json::{Value, json};

use crate::support::{
    FORCE_ANY, Gateway, LONG_TIMEOUTS, RedisServer, eventually, machine_to_itself,
};

/// A tokens file. The digests belong to the API tokens `abc` and `eve`.
const TOKENS_FILE: &str = r#"
[[token]]
name = "olga"
sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
allow = ["*:", "force:"]

[[token]]
name = "eve"
sha256 = "85262adf74518bbb70c7cb94cd6159d91669e5a81edf1efebd543eadbda9fa2b"
allow = ["*:b"]
"#;

/// Returns the entries of the audit log without time, address, request id and lease.
fn events(gateway: &Gateway) -> Vec<Value> {
    let log = gateway.log();
    let lines = log.lines().filter(|line| line.starts_with("{\"time\":"));
    lines
        .map(|line| {
            let mut event: Value = serde_json::from_str(line).unwrap();
            let fields = event.as_object_mut().unwrap();
            assert!(
                fields
                    .remove("time")
                    .unwrap()
                    .as_str()
                    .unwrap()
                    .ends_with('Z')
            );
            fields.remove("lease");
            assert_eq!(
                fields.remove("api_token"),
                fields.get("who").map(|_| json!(1))
            );
            assert_eq!(fields.remove("from").unwrap(), "127.0.0.1");
            assert!(
                !fields
                    .remove("request_id")
                    .unwrap()
                    .as_str()
                    .unwrap()
                    .is_empty()
            );
            event
        })
        .collect()
}

#[test]
fn every_request_about_a_lock_is_in_the_audit_log() {
    let mut gateway =
        Gateway::start(&[&["--audit", "--tokens", TOKENS_FILE], LONG_TIMEOUTS].concat());
    let ask = |method: &str, target: &str, lease: &str| {
        gateway.request(
            method,
            target,
            &[("Authorization", "Bearer abc"), ("Lease-Id", lease)],
        )
    };
    let (mine, others) = ("mine-0123456789abcdef", "others-0123456789abcd");
    let token = ask("POST", "/locks/a?owner=job", mine)
        .ok()
        .u64("fencing_token");
    ask("POST", "/locks/a", others);
    ask("PUT", "/locks/a", mine).ok();
    ask("DELETE", "/locks/a", others);
    ask("DELETE", "/locks/a", mine).ok();
    ask("DELETE", "/locks/a", mine).ok();
    let next = ask("POST", "/locks/a", mine).ok().u64("fencing_token");
    let by_force = |token: &str| {
        gateway.request(
            "DELETE",
            &format!("/locks/a?{FORCE_ANY}&reason=it+hangs"),
            &[("Authorization", &format!("Bearer {token}"))],
        )
    };
    assert_eq!(
        [by_force("eve").status, by_force("nobody").status],
        [403, 401]
    );
    assert_eq!(
        gateway
            .request("GET", "/locks/a", &[("Authorization", "Bearer eve")])
            .status,
        403
    );
    by_force("abc").ok();
    gateway
        .request("GET", "/locks/a", &[("Authorization", "Bearer abc")])
        .ok();
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    let entry = |event: &str, outcome: &str| json!({"event": event, "outcome": outcome, "key": "a", "who": "olga", "known_by": "tokens_file"});
    let with = |mut event: Value, more: Value| {
        event
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        event
    };
    let expected = [
        with(
            entry("acquire", "granted"),
            json!({"owner": "job", "fencing_token": token, "ttl_ms": 300_000}),
        ),
        with(
            entry("acquire", "locked"),
            json!({"owner": "olga", "busy_key": "a", "holder_fencing_token": token}),
        ),
        with(
            entry("extend", "extended"),
            json!({"fencing_token": token, "ttl_ms": 300_000}),
        ),
        entry("release", "not_holder"),
        with(
            entry("release", "released"),
            json!({"owner": "job", "fencing_token": token}),
        ),
        entry("release", "not_held"),
        with(
            entry("acquire", "granted"),
            json!({"owner": "olga", "fencing_token": next, "ttl_ms": 300_000}),
        ),
        json!({"event": "force", "outcome": "forbidden", "key": "a", "who": "eve", "known_by": "tokens_file"}),
        with(
            entry("force", "released"),
            json!({"owner": "olga", "fencing_token": next, "reason": "it hangs"}),
        ),
    ];
    assert_eq!(events(&gateway), expected);
    // Search for the API token in context: a request id may contain the hex digits `abc` by chance.
    assert!(
        [mine, "\"abc\"", "Bearer abc"]
            .iter()
            .all(|secret| !gateway.log().contains(secret))
    );
}

#[test]
fn the_outcome_of_a_request_whose_client_disconnected_is_in_the_audit_log() {
    let _machine = machine_to_itself();
    let server = RedisServer::start();
    let mut gateway = Gateway::on(
        std::slice::from_ref(&server),
        &[&["--audit"], LONG_TIMEOUTS].concat(),
    );
    let lease = "mine-0123456789abcdef";
    gateway
        .request("POST", "/locks/a", &[("Lease-Id", lease)])
        .ok();
    for (method, target) in [
        ("POST", "/locks/b"),
        ("PUT", "/locks/a"),
        ("DELETE", "/locks/a"),
    ] {
        server.pause();
        let in_flight = |count: f64| {
            (gateway.metric("redlockd_http_requests_in_flight") == count).then_some(())
        };
        let mut client = gateway.client();
        client
            .send(method, target, &[("Lease-Id", lease)], "")
            .unwrap();
        eventually("it is worked on", || in_flight(1.0));
        drop(client);
        if method == "POST" {
            eventually("it is given up", || in_flight(0.0));
        }
        server.resume();
        eventually("it is done", || in_flight(0.0));
    }
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    let entries: Vec<_> = events(&gateway)
        .iter()
        .map(|event| format!("{} {} {}", event["event"], event["outcome"], event["key"]))
        .collect();
    let expected = [
        "acquire granted a",
        "acquire abandoned b",
        "extend extended a",
        "release released a",
    ];
    assert_eq!(
        entries
            .iter()
            .map(|line| line.replace('"', ""))
            .collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn an_audit_entry_has_the_request_id_of_the_client() {
    let mut gateway = Gateway::start(&[&["--audit"], LONG_TIMEOUTS].concat());
    gateway
        .request("POST", "/locks/a", &[("X-Request-Id", "ours-7")])
        .ok();
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    assert_eq!(
        gateway.log().matches("\"request_id\":\"ours-7\"").count(),
        1,
        "{}",
        gateway.log()
    );
}

#[test]
fn a_refusal_names_the_busy_lock_and_the_token_of_its_holder() {
    let mut gateway =
        Gateway::start(&[&["--audit", "--tokens", TOKENS_FILE], LONG_TIMEOUTS].concat());
    let post = |target: &str| gateway.request("POST", target, &[("Authorization", "Bearer abc")]);
    let mut expected = Vec::new();
    for (held, refused, keys, busy) in [
        (
            "/locks/b?ttl=1m",
            "/locks?key=a&key=b",
            &["a", "b"][..],
            "b",
        ),
        ("/locks/r?mode=shared", "/locks/r?ttl=1m", &["r"], "r"),
        (
            "/semaphores/s?limit=1",
            "/semaphores/s?limit=1",
            &["s"],
            "s",
        ),
    ] {
        let token = post(held).ok().u64("fencing_token");
        for wait in ["0s", "50ms"] {
            assert_eq!(post(&format!("{refused}&wait={wait}")).status, 423);
            expected.extend(keys.iter().map(|key| json!([key, busy, token])));
        }
    }
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    let refusals = events(&gateway)
        .into_iter()
        .filter(|event| event["outcome"] == "locked");
    let named = refusals.map(|event| {
        json!([
            event["key"],
            event["busy_key"],
            event["holder_fencing_token"]
        ])
    });
    assert_eq!(named.collect::<Vec<_>>(), expected);
}

#[test]
fn the_audit_log_is_off_by_default() {
    let mut gateway = Gateway::start(LONG_TIMEOUTS);
    gateway.post("/locks/a").ok();
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    assert_eq!(events(&gateway), [] as [Value; 0]);
}

#[test]
fn leases_are_counted_from_the_grant_to_the_release() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let granted = gateway.post("/locks/a").ok();
    gateway.post("/locks/b").ok();
    assert_eq!(gateway.metric("redlockd_leases_held"), 2.0);
    gateway.delete("/locks/a", granted.str("lease_id")).ok();
    assert_eq!(gateway.metric("redlockd_leases_held"), 1.0);
    assert_eq!(
        gateway.metric("redlockd_lease_hold_duration_seconds_count"),
        1.0
    );
    gateway
        .request(
            "DELETE",
            &format!("/locks/b?{FORCE_ANY}&reason=it+hangs"),
            &[],
        )
        .ok();
    assert_eq!(gateway.metric("redlockd_leases_held"), 0.0);
    assert_eq!(
        gateway.metric("redlockd_lease_hold_duration_seconds_count"),
        2.0
    );
    assert_eq!(gateway.metric("redlockd_leases_expired_total"), 0.0);
}

#[test]
fn forced_releases_of_slots_and_each_lock_of_a_set_are_in_the_audit_log() {
    let mut gateway =
        Gateway::start(&[&["--audit", "--tokens", TOKENS_FILE], LONG_TIMEOUTS].concat());
    let ask = |method: &str, target: &str, more: &[(&str, &str)]| {
        gateway.request(
            method,
            target,
            &[&[("Authorization", "Bearer abc")], more].concat(),
        )
    };
    let tokens = ["one", "two"].map(|owner| {
        ask("POST", &format!("/semaphores/s?limit=2&owner={owner}"), &[])
            .ok()
            .u64("fencing_token")
    });
    ask(
        "DELETE",
        &format!("/semaphores/s?{FORCE_ANY}&reason=it+hangs"),
        &[],
    )
    .ok();
    let lease = ("Lease-Id", "mine-0123456789abcdef");
    ask("DELETE", "/locks?key=a&key=b", &[lease]).ok();
    assert_eq!(ask("PUT", "/locks?key=a&key=b", &[lease]).status, 410);
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    let entries = events(&gateway).split_off(2);
    let mut forced: Vec<_> = entries[..2]
        .iter()
        .map(|event| {
            (
                event["owner"].clone(),
                event["fencing_token"].clone(),
                event["kind"].clone(),
            )
        })
        .collect();
    forced.sort_by_key(|(owner, ..)| owner.to_string());
    assert_eq!(
        forced,
        [("one", &tokens[0]), ("two", &tokens[1])].map(|(owner, token)| (
            json!(owner),
            json!(token),
            json!("semaphore")
        ))
    );
    let of_set: Vec<_> = entries[2..]
        .iter()
        .map(|event| {
            (
                event["event"].clone(),
                event["outcome"].clone(),
                event["key"].clone(),
            )
        })
        .collect();
    let entry = |event: &str, outcome: &str, key: &str| (json!(event), json!(outcome), json!(key));
    assert_eq!(
        of_set,
        [
            entry("release", "not_held", "a"),
            entry("release", "not_held", "b"),
            entry("extend", "lease_expired", "a"),
            entry("extend", "lease_expired", "b"),
        ]
    );
    assert_eq!(
        gateway
            .log()
            .matches("the semaphore was taken from its holder")
            .count(),
        2
    );
}

/// Stops the gateway, and returns the owner and the fencing token of each release in its audit log.
fn releases(mut gateway: Gateway) -> Vec<Value> {
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    events(&gateway)
        .iter()
        .filter(|event| event["event"] == "release" && event["outcome"] == "released")
        .map(|event| json!([event["owner"], event["fencing_token"]]))
        .collect()
}

#[test]
fn the_release_of_a_reused_lease_id_does_not_name_the_earlier_lease() {
    let servers = RedisServer::start_all::<1>();
    let flags = [&["--audit"], LONG_TIMEOUTS].concat();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, &flags));
    // The gateways exchange updates every 100 ms, which can save a single round.
    for round in 0..5 {
        for option in ["", "&lease_id=mine-0123456789abcdef"] {
            let path = format!("/locks/{round}/{}", option.len());
            let first = one.post(&format!("{path}?owner=first{option}")).ok();
            let id = first.str("lease_id");
            other.delete(&path, id).ok();
            other
                .post(&format!("{path}?owner=second&lease_id={id}"))
                .ok();
            one.delete(&path, id).ok();
        }
    }
    assert_eq!(releases(one), vec![json!([null, null]); 10]);
}

#[test]
fn a_release_names_a_lease_that_cannot_be_mistaken() {
    let servers = RedisServer::start_all::<1>();
    let gateway = Gateway::on(&servers, &[&["--audit"], LONG_TIMEOUTS].concat());
    let generated = gateway.post("/locks/a?owner=ada").ok();
    gateway.delete("/locks/a", generated.str("lease_id")).ok();
    let id = "mine-0123456789abcdef";
    let chosen = gateway.post(&format!("/locks/a?owner=bob&lease_id={id}"));
    let token = chosen.ok().u64("fencing_token");
    gateway
        .delete(&format!("/locks/a?fencing_token={token}"), id)
        .ok();
    let expected = [
        json!(["ada", generated.u64("fencing_token")]),
        json!(["bob", token]),
    ];
    assert_eq!(releases(gateway), expected);
}
