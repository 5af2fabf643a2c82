//! Waiters with a command or a gateway of a release.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::{gateway_on, restricted_servers};
use crate::support::line::{Requests, assert_jobs_run_in_order, grants_to_workers};
use crate::support::{Gateway, SetOnDrop, Version, granted, machine_to_itself, wait_until};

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

for_each_release!(a_set_is_served_beside_waiters_at_old_and_new_gateways);
fn a_set_is_served_beside_waiters_at_old_and_new_gateways(release: Version) {
    let _machine = machine_to_itself();
    let servers = restricted_servers::<3>();
    let [old, new, other] =
        [release, Version::Current, Version::Current].map(|version| gateway_on(&servers, version));
    let is_served = AtomicBool::new(false);
    let work = |gateway: &Gateway, lock: &str, job_ms| {
        while !is_served.load(Ordering::Relaxed) {
            let lease = granted(gateway, &format!("{lock}?wait=40s"));
            thread::sleep(Duration::from_millis(job_ms));
            gateway.delete(lock, lease.str("lease_id")).ok();
        }
    };
    thread::scope(|scope| {
        let _stop = SetOnDrop(&is_served);
        for gateway in [&old, &other] {
            scope.spawn(|| work(gateway, "/locks/a", 310));
            scope.spawn(|| work(gateway, "/locks/b", 470));
        }
        // These waits are too short for `waiters_elsewhere`.
        for (gateway, lock) in [&old, &other].into_iter().zip(["/locks/a", "/locks/b"]) {
            wait_until("the lock is awaited", || {
                gateway.get(lock)["waiters"].is_array()
            });
        }
        new.post("/locks?key=a&key=b&wait=20s&ttl=1s").ok();
    });
}
