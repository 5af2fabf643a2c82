//! A lock and a semaphore of one name.

use std::thread;

use crate::support::{
    Gateway, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer, granted, wait_until,
};

const SLOT: &str = "/semaphores/gpu?limit=2";

/// Runs a check on an embedded node, and on Redis.
fn on_both_kinds_of_nodes(check: impl Fn(&Gateway)) {
    check(&Gateway::start(LONG_TIMEOUTS));
    let servers = RedisServer::start_all::<1>();
    check(&Gateway::on(&servers, LONG_TIMEOUTS));
}

#[test]
fn each_kind_is_refused_only_while_the_other_is_held() {
    on_both_kinds_of_nodes(|gateway| {
        for (held, words, rival) in [
            (SLOT, "the semaphore", "/locks/gpu"),
            (SLOT, "the semaphore", "/locks/gpu?wait=1m"),
            (SLOT, "the semaphore", "/locks?key=a&key=gpu"),
            (SLOT, "the semaphore", "/locks?key=a&key=gpu&wait=1m"),
            ("/locks/gpu?", "the lock", SLOT),
            ("/locks?key=a&key=gpu", "the lock", SLOT),
        ] {
            let lease = gateway.post(held).ok();
            let refusal = gateway.post(rival);
            refusal.assert_problem(409, "limit_differs");
            refusal.assert_detail(&format!("{words} \"gpu\" is held"), rival);
            let target = held.trim_suffix("?limit=2");
            gateway.delete(target, lease.str("lease_id")).ok();
        }
        gateway.post(SLOT).ok();
    });
}

#[test]
fn a_reader_is_granted_beside_a_slot_and_turns_no_check_off() {
    on_both_kinds_of_nodes(|gateway| {
        gateway.post(SLOT).ok();
        let reader = gateway.post("/locks/gpu?mode=shared").ok();
        gateway.post(SLOT).ok();
        gateway.delete("/locks/gpu", reader.str("lease_id")).ok();
        gateway
            .post("/locks/gpu")
            .assert_problem(409, "limit_differs");
        gateway.post("/locks/gpu/maintenance").ok();
    });
}

#[test]
fn a_new_gateway_refuses_at_once() {
    let servers = RedisServer::start_all::<3>();
    granted(&Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS), SLOT);
    let gateway = Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS);
    gateway
        .post("/locks/gpu")
        .assert_problem(409, "limit_differs");
}

#[test]
fn a_lease_that_has_ended_refuses_nothing() {
    on_both_kinds_of_nodes(|gateway| {
        let lock = gateway.post("/locks/gpu?min_hold=1m").ok();
        gateway.delete("/locks/gpu", lock.str("lease_id")).ok();
        gateway.post(SLOT).ok();
        for (delayed, other) in [
            ("/locks/a?", "/semaphores/a?limit=2"),
            ("/semaphores/b?limit=2", "/locks/b"),
        ] {
            granted(gateway, &format!("{delayed}&ttl=500ms&lock_delay=1m"));
            wait_until("the lease has expired", || {
                gateway.post(other).status == 200
            });
        }
    });
}

#[test]
fn of_a_lock_and_a_slot_that_race_one_wins() {
    let mut servers = RedisServer::start_all::<3>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let mut clients = [one.client(), other.client()];
    for name in 0..200 {
        // With two nodes, the votes can be split evenly.
        if name == 100 {
            servers[2].kill();
            one.until_nodes_are("up", 2);
            other.until_nodes_are("up", 2);
        }
        let [for_lock, for_slot] = &mut clients;
        let mut statuses = thread::scope(|scope| {
            let lock = scope.spawn(|| for_lock.post(&format!("/locks/{name}")).status);
            let slot = for_slot.post(&format!("/semaphores/{name}?limit=2")).status;
            [lock.join().unwrap(), slot]
        });
        statuses.sort_unstable();
        assert!(matches!(statuses, [200, 409 | 423]), "{name}: {statuses:?}");
    }
}
