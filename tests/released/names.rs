//! Keys that look the same, on nodes and in data files of the preview, which treats them as
//! different locks.

use super::{VERSIONS, gateway_on, servers};
use crate::support::{FORCE_ANY, Gateway, LONG_TIMEOUTS, Version, machine_to_itself};

/// Two spellings of one key: decomposed, which the preview stores unchanged, and composed, to which
/// later versions fold it.
const SPELLINGS: [&str; 2] = ["cafe%CC%81", "caf%C3%A9"];

#[test]
fn a_gateway_does_not_fold_keys_on_nodes_that_the_preview_initialized() {
    let _machine = machine_to_itself();
    let servers = servers();
    let gateways = VERSIONS.map(|version| gateway_on(&servers, version));
    for (one, other) in [(0, 1), (1, 0)] {
        for name in SPELLINGS {
            let path = format!("/locks/{name}");
            let lease = gateways[one].post(&path).ok();
            gateways[other].post(&path).assert_problem(423, "locked");
            gateways[other].put(&path, lease.str("lease_id")).ok();
        }
        for name in SPELLINGS {
            let forced = format!("/locks/{name}?{FORCE_ANY}&reason=a+test");
            gateways[one].request("DELETE", &forced, &[]).ok();
        }
    }
    let nodes = gateways[1].get("/nodes").ok();
    assert!(nodes["findings"].to_string().contains("names_not_folded"));
}

#[test]
fn locks_in_the_data_file_keep_their_holders_under_every_spelling() {
    let mut gateway = Gateway::start_version(Version::Preview, &[], LONG_TIMEOUTS);
    let hold = |gateway: &Gateway, name: &str| gateway.post(&format!("/locks/{name}?ttl=1m")).ok();
    let alone = hold(&gateway, "o%CC%88");
    let both = SPELLINGS.map(|name| hold(&gateway, name));
    let set = gateway.post("/locks?key=z&key=u%CC%88&ttl=1m").ok();
    gateway.restart_as(Version::Current);
    gateway.until_nodes_are("up", 1);
    for name in ["%C3%B6", "o%CC%88", "%C3%BC", SPELLINGS[0], SPELLINGS[1]] {
        gateway
            .post(&format!("/locks/{name}"))
            .assert_problem(423, "locked");
    }
    let path = "/locks/%C3%B6";
    for name in ["%C3%B6", "o%CC%88"] {
        gateway
            .put(&format!("/locks/{name}"), alone.str("lease_id"))
            .ok();
    }
    assert_eq!(
        gateway.delete(path, alone.str("lease_id")).ok()["released"],
        true
    );
    assert!(alone.u64("fencing_token") < gateway.post(path).ok().u64("fencing_token"));

    for lease in &both {
        gateway
            .post(&format!("/locks/{}", SPELLINGS[1]))
            .assert_problem(423, "locked");
        let path = format!("/locks/{}", SPELLINGS[0]);
        gateway.put(&path, lease.str("lease_id")).ok();
        assert_eq!(
            gateway.delete(&path, lease.str("lease_id")).ok()["released"],
            true
        );
    }
    gateway.post(&format!("/locks/{}", SPELLINGS[1])).ok();

    gateway
        .put("/locks?key=z&key=%C3%BC", set.str("lease_id"))
        .ok();
    gateway
        .delete("/locks?key=z&key=%C3%BC", set.str("lease_id"))
        .ok();
    gateway.post("/locks/%C3%BC").ok();
}
