//! `redlockd reconfigure` moves embedded nodes that older versions wrote to Redis.

use super::leases::{acquire_all, use_leases};
use super::restricted_servers;
use crate::support::cluster::{SHORT_WINDOW, decided};
use crate::support::{
    Gateway, LONG_TIMEOUTS, RedisServer, Version, assert_contains, granted, program, run,
};

/// Starts a gateway on a new embedded node.
fn embedded(version: Version) -> Gateway {
    Gateway::start_version(version, &[], &[LONG_TIMEOUTS, &[SHORT_WINDOW]].concat())
}

/// Kills the `old` gateway, and lets the version `by` move its locks to the servers. Returns a
/// current gateway on those.
fn move_to(by: Version, servers: &[RedisServer], old: &mut Gateway) -> Gateway {
    old.kill();
    old.wait_exit();
    let flag = |(server, number): (&RedisServer, u8)| format!("--node=n{number}={}", server.url());
    let nodes: Vec<String> = servers.iter().zip(1..).map(flag).collect();
    let mut settings: Vec<&str> = nodes.iter().map(String::as_str).collect();
    settings.extend_from_slice(LONG_TIMEOUTS);
    settings.extend([SHORT_WINDOW, "--generation=2"]);
    let mut command = by.redlockd(old.directory());
    run(command.args(["reconfigure", "--yes"]).args(&settings)).ok();
    let new = Gateway::start(&settings);
    new.until_nodes_are("up", servers.len());
    new
}

for_each_release!(no_version_starts_in_the_directory_of_a_node_moved_by, since V0_2_0);
fn no_version_starts_in_the_directory_of_a_node_moved_by(by: Version) {
    let servers = restricted_servers::<3>();
    let mut old = embedded(Version::V0_1_0);
    let leases = acquire_all(&old);
    use_leases(&move_to(by, &servers, &mut old), &leases);

    let file = old.directory().join("redlockd-data/node.redb");
    let note = std::fs::read(&file).unwrap();
    for version in Version::released().chain([Version::Current]) {
        // `timeout` ends a gateway that does start, and then exits with 124.
        let mut start = program("timeout", old.directory());
        start.arg("20");
        start.arg(version.path());
        let ended = run(start.arg("--listen=127.0.0.1:0"));
        assert_eq!(ended.code, 1, "{version:?}: {ended:?}");
        assert_contains(&ended.stderr, "redlockd-data");
        assert_eq!(std::fs::read(&file).unwrap(), note);
    }
}

#[test]
fn no_version_starts_in_the_directory_of_a_node_moved_by_this_one() {
    no_version_starts_in_the_directory_of_a_node_moved_by(Version::Current);
}

#[test]
fn leases_of_the_preview_move_under_their_folded_keys() {
    let servers = restricted_servers::<3>();
    let mut old = embedded(Version::Preview);
    let leases = acquire_all(&old);
    let alone = granted(&old, "/locks/o%CC%88");
    let set = granted(&old, "/locks?key=z&key=u%CC%88");
    // To the preview these are two locks. Their leases conflict on Redis, so they only block it.
    granted(&old, "/locks/cafe%CC%81");
    granted(&old, "/locks/caf%C3%A9");
    let new = move_to(Version::Current, &servers, &mut old);

    use_leases(&new, &leases);
    for name in ["%C3%B6", "o%CC%88", "%C3%BC", "u%CC%88", "caf%C3%A9"] {
        decided(|| new.post(&format!("/locks/{name}"))).assert_problem(423, "locked");
    }
    for (lease, target, rival) in [
        (alone, "/locks/o%CC%88", "/locks/%C3%B6"),
        (set, "/locks?key=z&key=u%CC%88", "/locks/%C3%BC"),
    ] {
        let (id, token) = (lease.str("lease_id"), lease.u64("fencing_token"));
        let extended = decided(|| new.put(target, id)).ok();
        assert_eq!(extended.u64("fencing_token"), token);
        decided(|| new.delete(target, id)).ok();
        assert!(token < granted(&new, rival).u64("fencing_token"));
    }
}
