//! Servers with I/O threads work, and the advice makes them durable without a restart of a gateway.

use std::path::Path;

use super::{Build, SETTINGS, hold_each_kind, restart_with_one_thread, states_after_crash};
use crate::support::cluster::{Configuration, advice_for, urls, verdict};
use crate::support::{RedisServer, assert_contains, redlockd, run, wait_until};

/// Calls `follow` with the advice for each server, and checks that leases then survive a crash.
fn assert_advice_works(build: Build, follow: impl Fn(&str, &mut RedisServer)) {
    let mut servers = build.three_with_threads();
    let configuration = Configuration::new(&urls(&servers), SETTINGS);
    let gateway = configuration.start_first();
    let leases = hold_each_kind(&gateway);
    let advice = advice_for(&configuration, "not_durable").unwrap();
    assert_contains(&gateway.get("/nodes").text, &advice);
    for (node, server) in servers.iter_mut().enumerate() {
        configuration.doctor(&["--wait=5m"]).ok();
        follow(&advice, server);
        verdict(&gateway, node, server);
    }
    configuration.doctor(&["--wait=5m"]).ok();
    wait_until("the warning ends", || {
        !gateway.get("/nodes").text.contains("not_durable")
    });
    assert_eq!(states_after_crash(&mut servers, &gateway), ["up"; 3]);
    leases.iter().for_each(|lease| lease.extend(&gateway));
}

#[test]
fn redis_is_durable_after_a_restart_with_one_thread() {
    assert_advice_works(Build::NewestRedis, |advice, server| {
        assert_contains(advice, "Set io-threads 1 in its configuration.");
        restart_with_one_thread(server);
    });
}

#[test]
fn valkey_is_durable_without_a_restart() {
    assert_advice_works(Build::NewestValkey, |advice, server| {
        let command = advice
            .split_once("run ")
            .unwrap()
            .1
            .split_once(',')
            .unwrap()
            .0;
        server.run::<()>(&Vec::from_iter(command.split(' ')));
        server.add_arguments(["--io-threads".into(), "1".into()]);
    });
}

#[test]
fn only_plain_doctor_fails_and_only_with_trust_persistence() {
    let servers = Build::NewestRedis.three_with_threads();
    let untrusting = Configuration::new(&urls(&servers), &[]);
    assert_eq!(advice_for(&untrusting, "not_durable"), None);

    let old = Configuration::new(&urls(&servers), SETTINGS);
    let mut init = redlockd(Path::new("/"));
    run(init.args(["init", "--wait=30s"]).args(old.flags())).ok();
    let gateway = old.start();
    let leases = hold_each_kind(&gateway);
    old.doctor(&["--wait=30s"]).ok();
    assert_eq!(old.doctor(&[]).code, 1);

    let changed = [SETTINGS, &["--generation=2", "--max-ttl=10m"]].concat();
    let new = Configuration::new(&urls(&servers), &changed);
    new.apply(None).ok();
    let gateway = new.start();
    leases.iter().for_each(|lease| lease.extend(&gateway));
}
