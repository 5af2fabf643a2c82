//! Removing one holder, beside a gateway of version 0.3.0.

use std::process::Stdio;

use super::{gateway_on, restricted_servers};
use crate::support::holders::{Holders, READERS, SLOTS};
use crate::support::{Version, assert_contains, finish, run, wait_until};

#[test]
fn an_old_gateway_removes_nobody_and_its_other_holders_notice_nothing() {
    let servers = restricted_servers::<3>();
    let [old, new] =
        [Version::V0_3_0, Version::Current].map(|version| gateway_on(&servers, version));
    for kind in [SLOTS, READERS] {
        let holders = Holders::acquire(&old, kind);
        let removal = |gateway| holders.removal(gateway, holders.token(1));
        assert_contains(&run(removal(&old).arg("--now")).refused(), "before 0.4.0");

        let asking = removal(&new).stdout(Stdio::piped()).spawn().unwrap();
        wait_until("the holder is asked", || {
            !holders.extend(&new, 1)["release_requested"].is_null()
        });
        holders.assert_undisturbed(&old, &[0, 1, 2]);

        run(removal(&new).arg("--now")).ok();
        finish(asking).ok();
        holders.extend(&old, 1).assert_problem(410, "lease_expired");
        holders.assert_undisturbed(&old, &[0, 2]);
    }
}

#[test]
fn a_holder_learns_the_reason_for_a_forced_release_through_the_other_version() {
    let servers = restricted_servers::<3>();
    let [old, new] =
        [Version::V0_3_0, Version::Current].map(|version| gateway_on(&servers, version));
    for (kind, forcing, renewing) in [(SLOTS, &old, &new), (READERS, &new, &old)] {
        let holders = Holders::acquire(forcing, kind);
        forcing
            .request(
                "DELETE",
                &format!("{}?force=true&reason=why", holders.path),
                &[],
            )
            .ok();
        wait_until("it learns the reason", || {
            holders.extend(renewing, 1)["reason"] == "why"
        });
    }
}
