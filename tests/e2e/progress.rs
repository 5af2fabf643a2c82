//! Every waiter is served, in order of arrival, through any gateway.
//!
//! With `TEST_SILENT_NODE=1`, the server that is down is frozen instead of killed.

use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use crate::support::line::{Requests, assert_jobs_run_in_order, grants_to_workers, until_queued};
use crate::support::{
    Distance, Gateway, LONG_TIMEOUTS, RedisServer, Version, granted, machine_to_itself,
    number_from, wait_until,
};

/// Starts three gateways on three servers, one of which is down. Each gateway is beside one server,
/// and 3 ms from the others.
fn zones(flags: &[&str]) -> ([RedisServer; 3], [Gateway; 3]) {
    let mut servers = RedisServer::start_all::<3>();
    let gateways = [0, 1, 2].map(|zone| {
        let mut urls = servers
            .each_ref()
            .map(|server| Distance::to(server, Duration::from_millis(3)).url());
        urls[zone] = servers[zone].url();
        Gateway::on_urls(&[], &urls, &[LONG_TIMEOUTS, flags].concat())
    });
    match number_from("TEST_SILENT_NODE") {
        Some(1) => servers[2].pause(),
        _ => servers[2].kill(),
    }
    gateways
        .iter()
        .for_each(|gateway| gateway.until_nodes_are("up", 2));
    (servers, gateways)
}

#[test]
fn one_of_two_simultaneous_tries_wins() {
    let _machine = machine_to_itself();
    let (_servers, gateways) = zones(&[]);
    for round in 0..30 {
        for target in [
            format!("/locks/{round}"),
            format!("/locks?key=a{round}&key=b{round}"),
            format!("/semaphores/s{round}?limit=1"),
        ] {
            let barrier = Barrier::new(2);
            let try_at = |zone: usize| {
                barrier.wait();
                gateways[zone].post(&target).status
            };
            let mut statuses = thread::scope(|scope| {
                let other = scope.spawn(|| try_at(0));
                [try_at(1), other.join().unwrap()]
            });
            statuses.sort_unstable();
            assert_eq!(statuses, [200, 423], "{target}");
        }
    }
}

#[test]
fn twelve_jobs_run_in_order() {
    let _machine = machine_to_itself();
    let (_servers, gateways) = zones(&[]);
    assert_jobs_run_in_order(&gateways, Version::Current, Requests::Long);
}

#[test]
fn twelve_jobs_run_in_order_over_short_requests() {
    let _machine = machine_to_itself();
    let (_servers, gateways) = zones(&["--max-wait=2s"]);
    assert_jobs_run_in_order(&gateways, Version::Current, Requests::Repeated);
}

#[test]
fn the_farthest_gateway_gets_its_share() {
    let _machine = machine_to_itself();
    let (_servers, gateways) = zones(&[]);
    let grants = grants_to_workers(&gateways.each_ref(), 45);
    for worker in 0..3 {
        let share = grants.iter().filter(|granted| **granted == worker).count();
        assert!(share >= 11, "{grants:?}");
    }
}

#[test]
fn no_reader_passes_a_writer_between_its_requests() {
    let _machine = machine_to_itself();
    let (_servers, [gateway, other, _]) = zones(&["--max-wait=1s"]);
    let first = granted(&other, "/locks/k?mode=shared");
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            granted(
                &gateway,
                "/locks/k?wait=1m&owner=writer&lease_id=lease-of-the-writer",
            )
        });
        until_queued(&gateway, "/locks/k", "writer");
        for gateway in [&gateway, &other, &gateway, &other] {
            gateway
                .post("/locks/k?mode=shared&wait=1m")
                .assert_problem(423, "locked");
        }
        other.delete("/locks/k", first.str("lease_id")).ok();
        writer.join().unwrap();
    });
}

#[test]
fn a_set_keeps_its_position_through_another_gateway() {
    let (_servers, [gateway, other, _]) = zones(&[]);
    granted(&gateway, "/locks/d");
    let set = "/locks?key=c&key=d&owner=set&lease_id=the-lease-of-the-set";
    gateway
        .post(&format!("{set}&wait=1s"))
        .assert_problem(423, "locked");
    let (mut later, mut retry) = (other.client(), other.client());
    later
        .send("POST", "/locks/d?wait=1m&owner=later", &[], "")
        .unwrap();
    until_queued(&other, "/locks/d", "later");
    retry
        .send("POST", &format!("{set}&wait=1m"), &[], "")
        .unwrap();
    until_queued(&other, "/locks/d", "set");
    assert_eq!(other.get("/locks/d").ok()["waiters"][0]["owner"], "set");
}

#[test]
fn a_gateway_that_is_killed_or_frozen_loses_its_claim() {
    let _machine = machine_to_itself();
    for fail in [Gateway::kill, Gateway::pause] {
        let (_servers, [failing, gateway, _]) = zones(&[]);
        let holder = granted(&gateway, "/locks/k");
        let mut oldest = failing.client();
        oldest
            .send("POST", "/locks/k?wait=1m&owner=oldest", &[], "")
            .unwrap();
        until_queued(&failing, "/locks/k", "oldest");
        fail(&failing);
        gateway.delete("/locks/k", holder.str("lease_id")).ok();
        gateway.post("/locks/k?wait=2s").ok();
    }
}

#[test]
fn a_waiter_behind_others_learns_the_holder_or_that_there_is_no_quorum() {
    let (mut servers, [gateway, other, _]) = zones(&[]);
    granted(&gateway, "/locks/k?owner=holder");
    let mut first = gateway.client();
    first
        .send("POST", "/locks/k?wait=1m&owner=first", &[], "")
        .unwrap();
    until_queued(&gateway, "/locks/k", "first");
    let refusal = other.post("/locks/k?wait=100ms");
    assert_eq!(
        (refusal.status, &refusal["holder"]["owner"]),
        (423, &"holder".into())
    );

    servers[1].kill();
    for gateway in [&gateway, &other] {
        wait_until("it has no quorum", || gateway.get("/readyz").status == 503);
        gateway
            .post("/locks/k?wait=300ms")
            .assert_problem(503, "no_quorum");
    }
}
