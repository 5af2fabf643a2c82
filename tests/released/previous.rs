//! The released versions, on the same nodes and with the same data as the current version.

use super::leases::{acquire_all, use_leases};
use super::{both_ways, gateway_on, restricted_servers};
use crate::support::cluster::{
    Addresses, Lease, assert_n1_keeps_apart, until_marked_as, until_votes_on,
};
use crate::support::{Gateway, LONG_TIMEOUTS, Version, machine_to_itself};

/// A single lock and a set, each in two spellings that are folded to the same keys.
const SPELLINGS: [[&str; 2]; 2] = [
    ["/locks/cafe%CC%81?", "/locks/caf%C3%A9?"],
    ["/locks?key=z&key=u%CC%88&", "/locks?key=z&key=%C3%BC&"],
];

fn folds_names(release: Version) -> bool {
    release > Version::Preview
}

/// Acquires locks in their first spelling. Returns the ids of the leases.
fn acquire_folded(gateway: &Gateway) -> [String; 2] {
    SPELLINGS.map(|[target, _]| {
        let lease = gateway.post(&format!("{target}ttl=1m")).ok();
        lease.str("lease_id").to_owned()
    })
}

/// Extends and releases these leases in the other spelling.
fn go_on_with_folded(gateway: &Gateway, leases: &[String; 2]) {
    for lock in ["/locks/caf%C3%A9", "/locks/%C3%BC"] {
        gateway.post(lock).assert_problem(423, "locked");
    }
    for ([_, target], lease) in SPELLINGS.into_iter().zip(leases) {
        gateway.put(target, lease).ok();
        assert_eq!(gateway.delete(target, lease).ok()["released"], true);
    }
}

for_each_release!(leases_work_through_a_gateway_of_the_other_version_whichever_started_first);
fn leases_work_through_a_gateway_of_the_other_version_whichever_started_first(release: Version) {
    let _machine = machine_to_itself();
    for versions in both_ways(release) {
        // The preview refuses nodes that a later version has initialized.
        if versions == [Version::Current, Version::Preview] {
            continue;
        }
        let servers = restricted_servers::<3>();
        let [first, second] = versions.map(|version| gateway_on(&servers, version));
        for (one, other) in [(&first, &second), (&second, &first)] {
            use_leases(other, &acquire_all(one));
            if folds_names(release) {
                go_on_with_folded(other, &acquire_folded(one));
            }
        }
    }
}

for_each_release!(leases_in_the_data_file_survive_an_upgrade_and_a_rollback);
fn leases_in_the_data_file_survive_an_upgrade_and_a_rollback(release: Version) {
    let mut gateway = Gateway::start_version(release, &[], LONG_TIMEOUTS);
    for next in [Version::Current, release] {
        let leases = acquire_all(&gateway);
        let folded = folds_names(release).then(|| acquire_folded(&gateway));
        gateway.restart_as(next);
        use_leases(&gateway, &leases);
        if let Some(folded) = folded {
            go_on_with_folded(&gateway, &folded);
        }
    }
}

/// Version 0.1.0 keeps its connections, so the current version has to retire the old server.
#[test]
fn a_gateway_that_does_not_follow_a_moved_address_grants_nothing_twice() {
    let servers = restricted_servers();
    let [new] = restricted_servers::<1>();
    let [present_addresses, previous_addresses] = [(); 2].map(|()| Addresses::of(&servers));
    let present = present_addresses.configuration(&[]).start_first();
    let previous = previous_addresses.configuration(&[]);
    let previous = previous.start_version(Version::V0_1_0);
    previous.until_nodes_are("up", 3);
    let lease = Lease::acquire(&previous, "/locks/held?ttl=5m");

    present_addresses.lead(0, &new);
    previous_addresses.lead(0, &new);
    until_votes_on(&present, 0, &new);
    assert_n1_keeps_apart([
        (&previous, &previous_addresses),
        (&present, &present_addresses),
    ]);
    until_marked_as(&servers[0], "no longer n1");
    present.until_nodes_are("up", 3);
    lease.assert_survived(&present);
}
