//! Waiters with a command or a gateway of a release.

use super::{gateway_on, restricted_servers};
use crate::support::line::{Requests, assert_jobs_run_in_order, grants_to_workers};
use crate::support::{Version, machine_to_itself};

for_each_release!(jobs_of_the_old_command_run_in_order);
fn jobs_of_the_old_command_run_in_order(release: Version) {
    let _machine = machine_to_itself();
    let servers = restricted_servers::<3>();
    let gateways = [(); 3].map(|()| gateway_on(&servers, Version::Current));
    assert_jobs_run_in_order(&gateways, release, Requests::Long);
}

for_each_release!(waiters_are_served_at_old_and_new_gateways_during_an_upgrade);
fn waiters_are_served_at_old_and_new_gateways_during_an_upgrade(release: Version) {
    let _machine = machine_to_itself();
    let servers = restricted_servers::<3>();
    let [old, new, other] =
        [release, Version::Current, Version::Current].map(|version| gateway_on(&servers, version));
    let grants = grants_to_workers(&[&old, &new, &new, &other], 80);
    println!("{grants:?}");
    for worker in 0..4 {
        let share = grants.iter().filter(|granted| **granted == worker).count();
        assert!(share >= 5, "{grants:?}");
    }
}
