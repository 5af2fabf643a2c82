//! Shortcuts for tests that take locks through a gateway process.

use std::assert_matches;

use serde_json::Value;

use super::{EventStream, Gateway, HttpResponse, RedisServer, eventually, wait_until};

/// The options that force the release of any holder, because no fencing token is greater.
pub const FORCE_ANY: &str = "force=true&fencing_token=9007199254740991&exact=false";

/// Flags that allow five seconds for a call to a node, so that a busy machine does not fail tests
/// that are not about timing. With several nodes, the clock window limits a call to one second.
pub const LONG_TIMEOUTS: &[&str] = &["--node-timeout=5s", "--default-ttl=5m"];

/// Like [`LONG_TIMEOUTS`], with a clock window that allows the five seconds on several nodes too.
/// Not for tests that wait for a repair, a rejoin or a sweep, which the window delays.
pub const LONG_CLUSTER_TIMEOUTS: &[&str] = &[
    "--node-timeout=5s",
    "--clock-window=2500ms",
    "--default-ttl=5m",
];

/// Flags for the quick tests, which must pass on an overloaded machine. No lease or wait runs out,
/// and a call to a node may take 10 seconds, the most that a gateway allows.
///
/// With several nodes, a call is also limited to two clock windows and to a quarter of the TTL.
/// The window delays repairs and the rejoining of a node by a minute.
pub const LONGEST_TIMEOUTS: &[&str] = &[
    "--node-timeout=10s",
    "--clock-window=10s",
    "--default-ttl=1h",
    "--max-ttl=2h",
    "--max-wait=1h",
];

/// Retries an acquire until it is granted, because attempts may time out on a busy machine.
pub fn granted(gateway: &Gateway, target: &str) -> HttpResponse {
    eventually("the lock is granted", || {
        let response = gateway.post(target);
        assert_matches!(response.status, 200 | 423 | 503, "{response:?}");
        (response.status == 200).then_some(response)
    })
}

/// Returns the record of a lock on one server.
pub fn record_on(server: &RedisServer, lock: &str) -> Option<String> {
    server.run(&["GET", &format!("redlockd:lock:{lock}")])
}

/// Returns the number of servers that have a record of the lock.
pub fn records_on(servers: &[RedisServer], lock: &str) -> usize {
    servers
        .iter()
        .filter(|server| record_on(server, lock).is_some())
        .count()
}

/// Returns the fencing token of the current holder.
pub fn token_of_holder(gateway: &Gateway, lock: &str) -> Option<u64> {
    gateway.get(&format!("/locks/{lock}")).ok()["holder"]["fencing_token"].as_u64()
}

/// Holds a lock through an event stream. The request waits, because the first attempt may time out
/// on a busy machine.
pub fn hold(gateway: &Gateway, target: &str) -> (EventStream, Value) {
    let mut holder =
        EventStream::connect(gateway.address(), "POST", &format!("{target}&wait=1m"), "");
    let (name, acquired) = holder.next().unwrap();
    assert_eq!(name, "acquired");
    (holder, acquired)
}

/// Watches a lock through the first gateway while it changes through both.
pub fn watch_both(gateways: [Gateway; 2]) {
    let mut watch = EventStream::connect(gateways[0].address(), "GET", "/locks/a", "");
    let (name, now) = watch.next().unwrap();
    assert_eq!(name.as_str(), "state");
    assert_eq!(now["state"], "free");
    assert_eq!(now["key"], "a");
    wait_until("the other gateway knows of the watch", || {
        gateways[1].metric("redlockd_peer_messages_received_total") > 0.0
    });
    for gateway in &gateways {
        let granted = gateway.post("/locks/a?ttl=1m&owner=me").ok();
        let (name, now) = watch.next().unwrap();
        assert_eq!(name.as_str(), "acquired");
        assert_eq!(now["holder"]["fencing_token"], granted["fencing_token"]);
        assert_eq!(now["holder"]["owner"], "me");
        gateway.put("/locks/a?ttl=2m", granted.str("lease_id")).ok();
        assert_eq!(watch.next().unwrap().0, "extended");
        gateway.delete("/locks/a", granted.str("lease_id")).ok();
        let (name, now) = watch.next().unwrap();
        assert_eq!((name.as_str(), &now["state"]), ("released", &"free".into()));
    }
    gateways[1].post("/locks/a?ttl=300ms").ok();
    assert_eq!(watch.next().unwrap().0, "acquired");
    assert_eq!(watch.next().unwrap().0, "expired");
    // A new connection gets the current state first.
    let held = gateways[1].post("/locks/a?ttl=1m").ok();
    assert_eq!(watch.next().unwrap().0, "acquired");
    let (name, now) = EventStream::connect(gateways[1].address(), "GET", "/locks/a", "")
        .next()
        .unwrap();
    assert_eq!(name.as_str(), "state");
    assert_eq!(now["holder"]["fencing_token"], held["fencing_token"]);
    gateways[0].terminate();
    assert_eq!(watch.until("draining").1, [""; 0]);
    assert!(watch.next().is_none());
}
