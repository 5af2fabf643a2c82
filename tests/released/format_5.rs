//! The TTL in the record of a lease means the same to every version from 0.11.0 on.

use super::{across_versions, restricted_servers};
use crate::support::{Gateway, Version};

/// Keeps `default_ttl` below the TTL of the leases, because an extension takes the longer one.
const ARGUMENTS: &[&str] = &["--node-timeout=5s", "--default-ttl=30s"];

/// Acquires leases, restarts the gateway as `next`, and extends them without a TTL.
fn assert_ttl_survives(mut gateway: Gateway, next: Version) {
    let leases = [
        ("/locks/exclusive?", ""),
        ("/locks/labels?", "&metadata[job]=42"),
        ("/locks/shared?", "&mode=shared"),
        ("/semaphores/slot?", "&limit=2"),
        ("/locks?key=one&key=another&", ""),
    ]
    .map(|(target, options)| {
        let lease = gateway.post(&format!("{target}ttl=4m{options}")).ok();
        (target, lease.str("lease_id").to_owned())
    });
    gateway.restart_as(next);
    gateway.until_nodes_are("up", 1);
    for (target, id) in leases {
        assert_eq!(gateway.put(target, &id).ok()["ttl_ms"], 240_000, "{target}");
    }
    let shown = gateway.get("/locks/labels").ok();
    assert_eq!(
        shown["holder"]["metadata"],
        serde_json::json!({ "job": "42" })
    );
}

#[test]
fn the_other_version_extends_a_lease_in_the_data_file_by_its_stored_ttl() {
    for [first, second] in across_versions(Version::V0_11_0) {
        assert_ttl_survives(Gateway::start_version(first, &[], ARGUMENTS), second);
    }
}

#[test]
fn the_other_version_extends_a_lease_on_redis_by_its_stored_ttl() {
    for [first, second] in across_versions(Version::V0_11_0) {
        let [server] = restricted_servers();
        let gateway = Gateway::version_on_urls(first, &[], &[server.url()], ARGUMENTS);
        assert_ttl_survives(gateway, second);
    }
}
