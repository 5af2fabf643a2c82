//! A lock and a semaphore of one name.

use crate::support::{
    Gateway, LONG_TIMEOUTS, RedisServer, assert_contains, eventually, granted, wait_until,
};

const SLOT: &str = "/semaphores/gpu?limit=2";

#[test]
fn each_kind_is_refused_only_while_the_other_is_held() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (held, path, words, rival) in [
        (SLOT, "/semaphores/gpu", "the semaphore", "/locks/gpu"),
        (
            SLOT,
            "/semaphores/gpu",
            "the semaphore",
            "/locks/gpu?wait=1m",
        ),
        (
            SLOT,
            "/semaphores/gpu",
            "the semaphore",
            "/locks?key=a&key=gpu",
        ),
        ("/locks/gpu", "/locks/gpu", "the lock", SLOT),
    ] {
        // The refused grant of the round before is undone in the background.
        let lease = eventually("the first kind is granted", || {
            Some(gateway.post(held)).filter(|response| response.status == 200)
        });
        let refusal = eventually("the second kind is decided", || {
            Some(gateway.post(rival)).filter(|response| response.status != 423)
        });
        refusal.assert_problem(409, "limit_differs");
        assert_contains(refusal.str("detail"), &format!("{words} \"gpu\" is held"));
        gateway.delete(path, lease.str("lease_id")).ok();
    }
    gateway.post(SLOT).ok();
}

#[test]
fn each_kind_is_refused_through_another_gateway() {
    let servers = RedisServer::start_all::<1>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_TIMEOUTS));
    granted(&one, "/locks/disk");
    let slot = other.post("/semaphores/disk?limit=1");
    slot.assert_problem(409, "limit_differs");
    wait_until("the other gateway has heard of the semaphore", || {
        // A retry repeats the message, which the other gateway may have missed at its start.
        granted(&one, &format!("{SLOT}&lease_id=mine-0123456789abcdef"));
        let lock = other.post("/locks/gpu");
        if lock.status == 200 {
            other.delete("/locks/gpu", lock.str("lease_id")).ok();
        }
        lock.status == 409
    });
}

#[test]
fn a_new_gateway_learns_of_a_semaphore_from_a_renewal() {
    let servers = RedisServer::start_all::<1>();
    let slot = granted(&Gateway::on(&servers, LONG_TIMEOUTS), SLOT);
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    gateway.put("/semaphores/gpu", slot.str("lease_id")).ok();
    let lock = gateway.post("/locks/gpu");
    lock.assert_problem(409, "limit_differs");
}

#[test]
fn a_new_gateway_learns_of_a_semaphore_from_a_renewal_through_another() {
    let servers = RedisServer::start_all::<1>();
    let first = Gateway::on(&servers, LONG_TIMEOUTS);
    let slot = granted(&first, SLOT);
    let new = Gateway::on(&servers, LONG_TIMEOUTS);
    wait_until("the new gateway refuses the lock", || {
        first.put("/semaphores/gpu", slot.str("lease_id")).ok();
        let lock = new.post("/locks/gpu");
        if lock.status == 200 {
            new.delete("/locks/gpu", lock.str("lease_id")).ok();
        }
        lock.status == 409
    });
}

#[test]
fn maintenance_under_one_name_works_after_a_restart() {
    let servers = RedisServer::start_all::<1>();
    let first = Gateway::on(&servers, LONG_TIMEOUTS);
    let slot = granted(&first, SLOT);
    let reader = granted(&first, "/locks/gpu?mode=shared");
    drop(first);
    let gateway = Gateway::on(&servers, LONG_TIMEOUTS);
    gateway.put("/semaphores/gpu", slot.str("lease_id")).ok();
    gateway.delete("/locks/gpu", reader.str("lease_id")).ok();
    gateway.post("/locks/gpu?wait=10s").ok();
}

#[test]
fn a_lock_that_is_only_reserved_refuses_no_slot() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let lock = granted(&gateway, "/locks/gpu?min_hold=1m");
    gateway.delete("/locks/gpu", lock.str("lease_id")).ok();
    gateway.post(SLOT).ok();
}

#[test]
fn maintenance_works_under_the_name_of_the_semaphore_and_under_its_own() {
    for lock in ["/locks/gpu", "/locks/gpu/maintenance"] {
        let gateway = Gateway::start(LONG_TIMEOUTS);
        let shared = format!("{lock}?mode=shared");
        gateway.post(SLOT).ok();
        let reader = gateway.post(&shared).ok();
        gateway.post(lock).assert_problem(423, "locked");
        gateway.delete(lock, reader.str("lease_id")).ok();
        let maintenance = granted(&gateway, lock);
        gateway.post(SLOT).ok();
        gateway.post(&shared).assert_problem(423, "locked");
        gateway.delete(lock, maintenance.str("lease_id")).ok();
        granted(&gateway, &shared);
    }
}
