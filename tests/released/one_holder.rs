//! Removing one holder, beside a gateway of a release.

use std::process::Stdio;

use super::{both_ways, gateway_on, restricted_servers};
use crate::support::holders::{Holders, READERS, SLOTS};
use crate::support::{FORCE_ANY, Gateway, LONG_TIMEOUTS, Version, finish, run, wait_until};

for_each_release!(one_holder_is_asked_and_removed_through_the_other_version);
fn one_holder_is_asked_and_removed_through_the_other_version(release: Version) {
    let servers = restricted_servers::<3>();
    let [old, new] = [release, Version::Current].map(|version| gateway_on(&servers, version));
    for (kind, forcing, renewing) in [(SLOTS, &old, &new), (READERS, &new, &old)] {
        let holders = Holders::acquire(renewing, kind);
        let removal = || holders.removal(forcing, holders.token(1));
        let asking = removal().stdout(Stdio::piped()).spawn().unwrap();
        wait_until("the holder is asked", || {
            !holders.extend(renewing, 1)["release_requested"].is_null()
        });
        holders.assert_undisturbed(renewing, &[0, 2]);

        run(removal().arg("--now")).ok();
        finish(asking).ok();
        let response = holders.extend(renewing, 1);
        response.assert_problem(410, "lease_expired");
        holders.assert_undisturbed(renewing, &[0, 2]);
    }
}

for_each_release!(a_holder_learns_the_reason_for_a_forced_release_through_the_other_version);
fn a_holder_learns_the_reason_for_a_forced_release_through_the_other_version(release: Version) {
    let servers = restricted_servers::<3>();
    let [old, new] = [release, Version::Current].map(|version| gateway_on(&servers, version));
    for (kind, forcing, renewing) in [(SLOTS, &old, &new), (READERS, &new, &old)] {
        let holders = Holders::acquire(forcing, kind);
        forcing
            .request(
                "DELETE",
                &format!("{}?{FORCE_ANY}&reason=why", holders.path),
                &[],
            )
            .ok();
        wait_until("it learns the reason", || {
            holders.extend(renewing, 1)["reason"] == "why"
        });
    }
}

for_each_release!(a_forced_release_by_either_command_removes_all_holders);
fn a_forced_release_by_either_command_removes_all_holders(release: Version) {
    for [command, gateway] in both_ways(release) {
        let gateway = Gateway::start_version(gateway, &[], LONG_TIMEOUTS);
        for kind in [SLOTS, READERS] {
            let holders = Holders::acquire(&gateway, kind);
            let mut force = command.redlockd(gateway.directory());
            force.args([
                "release",
                "k",
                "--force",
                "--now",
                "--reason=dead",
                "--server",
                &gateway.url(),
            ]);
            run(force.args((kind == SLOTS).then_some("--semaphore"))).ok();
            for index in 0..3 {
                holders
                    .extend(&gateway, index)
                    .assert_problem(410, "lease_expired");
            }
        }
    }
}
