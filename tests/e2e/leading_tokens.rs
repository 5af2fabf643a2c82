//! Leases whose fencing token leads the clock, as after the repair of a busy lock.

use crate::support::holders::{READERS, SLOTS};
use crate::support::{
    FORCE_ANY, Gateway, HttpResponse, LONG_CLUSTER_TIMEOUTS, RedisServer, granted, now_us,
    wait_until,
};

/// Acquires `target` with a token that is a second ahead. A fence on any lock moves all later
/// ballots of the gateway that meets it.
fn granted_ahead(servers: &[RedisServer], gateway: &Gateway, target: &str) -> HttpResponse {
    let ahead_us = now_us() + 1_000_000;
    let fence = format!("redlockd:fence:{ahead_us}");
    for server in servers {
        server.run::<()>(&["SET", &fence, &ahead_us.to_string()]);
    }
    granted(gateway, &format!("/locks/{ahead_us}"));
    let lease = granted(gateway, target);
    assert!(lease.u64("fencing_token") > ahead_us);
    lease
}

#[test]
fn force_ends_such_a_lease_beside_an_older_one() {
    let servers = RedisServer::start_all::<3>();
    let [granting, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    for target in [READERS, SLOTS] {
        let (path, _) = target.split_once('?').unwrap();
        let older = granted(&granting, target);
        let leading = granted_ahead(&servers, &granting, target);
        let forced = other.request("DELETE", &format!("{path}?{FORCE_ANY}&reason=test"), &[]);
        assert_eq!(forced.ok()["released"], true);
        for lease in [older, leading] {
            let extended = granting.put(path, lease.str("lease_id"));
            extended.assert_problem(410, "lease_expired");
        }
    }
}

#[test]
fn a_gateway_learns_that_another_has_released_such_a_lease() {
    let servers = RedisServer::start_all::<3>();
    let [granting, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    for target in ["/locks/k", READERS, SLOTS] {
        let lease = granted_ahead(&servers, &granting, target);
        let held = granting.metric("redlockd_leases_held");
        let path = target.split('?').next().unwrap();
        other.delete(path, lease.str("lease_id")).ok();
        wait_until("the lease no longer counts", || {
            granting.metric("redlockd_leases_held") == held - 1.0
        });
    }
}
