//! Upgrades from 0.7.0, which marks a Redis with I/O threads as durable.
//!
//! `TEST_MIXED_SECONDS` sets how long both versions run together.

use std::path::Path;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use redlockd::protocol::node::Marker;

use super::{Build, SETTINGS, hold_each_kind, restart_with_one_thread, states_after_crash};
use crate::support::cluster::{Configuration, Lease, marker_of, throughout, urls, verdict};
use crate::support::{
    Gateway, HttpResponse, RedisServer, Version, machine_to_itself, number_from, run,
};

fn old_installation() -> ([RedisServer; 3], Configuration, Gateway) {
    let servers = Build::NewestRedis.three_with_threads();
    let configuration = Configuration::new(&urls(&servers), SETTINGS);
    let gateway = configuration.start_version(Version::V0_7_0);
    gateway.until_nodes_vote(&urls(&servers));
    assert!(servers.iter().all(is_marked_durable));
    (servers, configuration, gateway)
}

fn is_marked_durable(server: &RedisServer) -> bool {
    let marker: Marker = marker_of(server).unwrap().parse().unwrap();
    marker.durable
}

#[test]
fn leases_survive_the_step_before_the_upgrade_and_a_crash_after_it() {
    let (mut servers, configuration, mut gateway) = old_installation();
    let leases = hold_each_kind(&gateway);
    for (node, server) in servers.iter_mut().enumerate() {
        restart_with_one_thread(server);
        assert_eq!(verdict(&gateway, node, server), "up");
        let mut doctor = Version::V0_7_0.redlockd(Path::new("/"));
        run(doctor
            .args(["doctor", "--wait=5m"])
            .args(configuration.flags()))
        .ok();
    }
    gateway.restart_as(Version::Current);
    assert_eq!(states_after_crash(&mut servers, &gateway), ["up"; 3]);
    leases.iter().for_each(|lease| lease.extend(&gateway));
}

#[test]
fn servers_that_restart_with_threads_are_quarantined_despite_their_markers() {
    let (mut servers, configuration, old) = old_installation();
    drop(old);
    servers.iter_mut().for_each(RedisServer::restart);
    assert!(servers.iter().all(is_marked_durable));
    configuration.start().until_nodes_are("quarantined", 3);
}

/// Acquires free locks and extends a lease. Returns the response to each acquire.
fn keep_calling(gateway: &Gateway, caller: usize, lease: &Lease) -> Vec<HttpResponse> {
    let seconds = number_from("TEST_MIXED_SECONDS").unwrap_or(15);
    let mut responses = Vec::new();
    throughout(Duration::from_secs(seconds), || {
        let target = format!("/locks/{caller}/{}?ttl=10s", responses.len());
        responses.push(gateway.post(&target));
        lease.extend(gateway);
    });
    responses
}

#[test]
fn two_new_gateways_work_beside_an_old_one_and_clear_its_flags_once_it_stops() {
    let machine = machine_to_itself();
    let (mut servers, configuration, old) = old_installation();
    let leases = hold_each_kind(&old);
    let gateways = [old, configuration.start(), configuration.start()];
    let responses: Vec<_> = scope(|scope| {
        let callers: [_; 12] = std::array::from_fn(|caller| {
            let (gateway, lease) = (&gateways[caller % 3], &leases[caller % 4]);
            scope.spawn(move || keep_calling(gateway, caller, lease))
        });
        let joined = callers.into_iter().map(|caller| caller.join().unwrap());
        joined.flatten().collect()
    });
    drop(machine);
    let failed = Vec::from_iter(responses.iter().filter(|response| response.status != 200));
    println!(
        "mixed: {} of {} acquires failed: {failed:?}",
        failed.len(),
        responses.len()
    );
    assert!(100 * failed.len() <= responses.len());

    gateways[0].kill();
    let deadline = Instant::now() + Duration::from_secs(90);
    while servers.iter().any(is_marked_durable) {
        assert!(Instant::now() < deadline, "a node is still marked");
        sleep(Duration::from_millis(100));
    }
    leases.iter().for_each(|lease| lease.extend(&gateways[1]));
    for server in &mut servers {
        server.add_arguments(["--io-threads".into(), "1".into()]);
    }
    let states = states_after_crash(&mut servers, &gateways[1]);
    assert_eq!(states, ["quarantined"; 3]);
}
