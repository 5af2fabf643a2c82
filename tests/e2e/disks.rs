//! With `trust_persistence`, a restarted server votes at once if its data is whole, and only then.
//!
//! `TEST_RESTARTS` sets how often all servers are killed under load.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use regex::Regex;

use crate::support::cluster::{
    Configuration, Lease, SHORT_WINDOW, advice_for, decided, urls, verdict,
};
use crate::support::{
    Gateway, Proxy, RedisServer, SetOnDrop, assert_contains, eventually, machine_to_itself,
    number_from, redlockd, run, wait_until,
};

const TRUST: &str = "--trust-persistence";
const HELD: &str = "/locks/held?ttl=5m";
const OLD_DISK: &str = "has started from an old disk";

fn durable_servers() -> [RedisServer; 3] {
    std::array::from_fn(|_| RedisServer::start_durable(&[]))
}

/// Waits until the gateway has recorded a probe of the node that began after this call.
fn until_probed(gateway: &Gateway, node: usize) {
    // Each recorded probe has its own latency. A periodic one and a sweep's may be in progress.
    let latency = || gateway.nodes()[node]["latency_us"].as_u64();
    for _ in 0..3 {
        let before = latency();
        wait_until("the gateway records a probe", || latency() != before);
    }
}

#[test]
fn a_server_that_finishes_loading_during_a_handshake_votes_at_once() {
    let slow = "--key-load-delay 5000 --loading-process-events-interval-bytes 1024";
    let mut server = RedisServer::start_durable(&slow.split(' ').collect::<Vec<_>>());
    let fill = "for n = 1, 3000 do redis.call('SET', n, redis.sha1hex(n) .. redis.sha1hex(-n)) end";
    server.run::<()>(&["EVAL", fill, "0"]);
    server.rewrite();
    let proxy = Proxy::before(&server);
    let patient = [TRUST, "--node-timeout=10s", "--clock-window=10s"];
    let gateway = Gateway::on_urls(&[], &[proxy.url()], &patient);
    let lease = Lease::acquire(&gateway, HELD);
    proxy.hold_replies_with("\nloading:1");
    let mut client = redis::Client::open(server.url()).unwrap();
    scope(|scope| {
        scope.spawn(|| server.restart());
        wait_until("the gateway asks a loading server", || proxy.held() > 0);
        redis::cmd("CONFIG")
            .arg(("SET", "key-load-delay", 0))
            .exec(&mut client)
            .unwrap();
    });
    proxy.release_reply();
    assert_eq!(verdict(&gateway, 0, &server), "up");
    lease.assert_survived(&gateway);
}

#[test]
fn a_server_that_starts_with_a_rewrite_votes_at_once() {
    let mut server = RedisServer::start_durable(&[]);
    let configuration = Configuration::new(&[server.url()], &[TRUST]);
    let gateway = configuration.start_first();
    let lease = Lease::acquire(&gateway, HELD);
    gateway.pause();
    server.restart();
    let _rewrite = server.start_slow_rewrite(&["BGREWRITEAOF"]);
    let predicted = configuration.doctor(&[]).stdout;
    gateway.resume();
    assert_eq!(verdict(&gateway, 0, &server), "up");
    assert!(!predicted.contains("quarantined"), "{predicted}");
    lease.assert_survived(&gateway);
}

/// Grants a lease while n3 is down. Then `damage` gets the file of the stopped n2, with its
/// contents from before the grant, and both servers return.
fn assert_old_disk_is_noticed(damage: impl FnOnce(&Path, &[u8])) {
    let mut servers = durable_servers();
    let configuration = Configuration::new(&urls(&servers), &[TRUST, SHORT_WINDOW]);
    let gateway = configuration.start_first();
    servers[2].kill();
    gateway.until_nodes_are("down", 1);
    let file = servers[1].append_only_file();
    let before = fs::read(&file).unwrap();
    Lease::acquire(&gateway, HELD);
    until_probed(&gateway, 1);
    servers[1].kill();
    damage(&file, &before);
    servers[1].restart();
    assert_eq!(verdict(&gateway, 1, &servers[1]), "quarantined");
    servers[2].restart();
    gateway.until_nodes_are("up", 3);
    decided(|| gateway.post(HELD)).assert_problem(423, "locked");
    assert_eq!(gateway.log().matches(OLD_DISK).count(), 1);
}

#[test]
fn a_restored_file_gives_no_second_holder() {
    assert_old_disk_is_noticed(|file, before| fs::write(file, before).unwrap());
}

#[test]
fn a_truncated_file_gives_no_second_holder() {
    assert_old_disk_is_noticed(|file, before| {
        let file = fs::OpenOptions::new().write(true).open(file).unwrap();
        file.set_len(before.len() as u64 + 10).unwrap();
    });
}

#[test]
fn a_repaired_file_gives_no_second_holder() {
    assert_old_disk_is_noticed(|file, before| {
        let mut bytes = fs::read(file).unwrap();
        bytes[before.len()..][..16].fill(0);
        fs::write(file, bytes).unwrap();
        let repair = r#"echo y | redis-check-aof --fix "$0""#;
        run(Command::new("sh").args(["-c", repair]).arg(file)).ok();
    });
}

#[test]
fn a_moved_address_is_trusted_with_the_latest_file_but_not_with_an_old_one_even_after_init() {
    let [mut first, second, third] = durable_servers();
    let address = Proxy::before(&first);
    let configuration = Configuration::new(&[address.url()], &[TRUST]);
    let gateway = configuration.start_first();
    first.kill();
    // The second server votes, so the file of the first is old by the time that the third gets it.
    for (mut server, expected) in [(second, "up"), (third, "quarantined")] {
        server.kill();
        fs::copy(first.append_only_file(), server.append_only_file()).unwrap();
        server.restart();
        address.route_to(&server);
        assert_eq!(verdict(&gateway, 0, &server), expected);
        run(redlockd(Path::new("/"))
            .arg("init")
            .args(configuration.flags()));
        until_probed(&gateway, 0);
        assert_eq!(verdict(&gateway, 0, &server), expected);
    }
}

#[test]
fn restarts_before_and_after_reconfigure_cause_no_quarantine() {
    let mut server = RedisServer::start_durable(&[]);
    let old = Configuration::new(&[server.url()], &[TRUST, SHORT_WINDOW]);
    let changed = [TRUST, SHORT_WINDOW, "--generation=2", "--max-ttl=10m"];
    let new = Configuration::new(&[server.url()], &changed);
    let old_gateway = old.start_first();
    let lease = Lease::acquire(&old_gateway, HELD);
    server.restart();
    assert_eq!(verdict(&old_gateway, 0, &server), "up");
    new.apply(None).ok();
    let gateway = new.start();
    assert_eq!(verdict(&gateway, 0, &server), "up");
    server.restart();
    assert_eq!(verdict(&gateway, 0, &server), "up");
    lease.assert_survived(&gateway);
}

#[test]
fn the_advice_after_a_failed_replay_avoids_another_quarantine() {
    let mut servers = durable_servers();
    let gateway = Configuration::new(&urls(&servers), &[TRUST, SHORT_WINDOW]).start_first();
    let server = &mut servers[0];
    server.restart_with_failed_replay();
    verdict(&gateway, 0, server);
    assert_contains(&gateway.get("/nodes").text, "CONFIG RESETSTAT");
    gateway.until_settled();
    server.rewrite();
    server.run::<()>(&["CONFIG", "RESETSTAT"]);
    wait_until("the node is durable", || {
        gateway.nodes()[0]["persistence"] == "every_change"
    });
    server.restart();
    assert_eq!(verdict(&gateway, 0, server), "up");
}

/// Acquires and releases locks until `is_over`. Returns the number of grants.
fn keep_busy(gateway: &Gateway, is_over: &AtomicBool) -> usize {
    let mut grants = 0;
    for number in (0..u64::MAX).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let target = format!("/locks/{}/{number}", gateway.address().port());
        let response = gateway.post(&target);
        if response.status == 200 {
            grants += 1;
            gateway.delete(&target, response.str("lease_id"));
        }
        sleep(Duration::from_millis(2));
    }
    grants
}

#[test]
fn killing_all_servers_under_load_causes_no_quarantine_and_loses_no_lease() {
    let _machine = machine_to_itself();
    let restarts = number_from("TEST_RESTARTS").unwrap_or(3);
    let mut servers = durable_servers();
    let configuration = Configuration::new(&urls(&servers), &[TRUST, "--max-ttl=1h"]);
    let gateways = [(); 3].map(|()| configuration.start_first());
    let (is_over, mut leases) = (&AtomicBool::new(false), Vec::new());
    let grants: usize = scope(|scope| {
        let stop = SetOnDrop(is_over);
        let callers = gateways
            .each_ref()
            .map(|gateway| scope.spawn(move || keep_busy(gateway, is_over)));
        for (round, granting) in (0..restarts).zip(gateways.iter().cycle()) {
            leases.push(Lease::acquire(
                granting,
                &format!("/locks/held/{round}?ttl=1h"),
            ));
            servers.iter_mut().for_each(RedisServer::kill);
            servers.iter_mut().for_each(RedisServer::restart);
            for gateway in &gateways {
                for (node, server) in servers.iter().enumerate() {
                    assert_eq!(verdict(gateway, node, server), "up", "round {round}");
                }
            }
        }
        drop(stop);
        callers
            .into_iter()
            .map(|caller| caller.join().unwrap())
            .sum()
    });
    for lease in &leases {
        lease.assert_survived(&gateways[0]);
    }
    println!(
        "{restarts} restarts, {} leases kept, {grants} other grants",
        leases.len()
    );
}

#[test]
fn a_lease_survives_a_power_cut_after_the_advice_on_syncing_is_followed() {
    let mut servers = [(); 3].map(|()| RedisServer::start_with(&["--appendonly", "yes"]));
    let configuration = Configuration::new(&urls(&servers), &[TRUST, SHORT_WINDOW]);
    let mut gateways = [configuration.start_first(), configuration.start()];
    let lease = Lease::acquire(&gateways[0], HELD);
    let advice = advice_for(&configuration, "not_durable").unwrap();
    let setting = Regex::new(r"([a-z-]+) (yes|always|no)[ ,.]").unwrap();
    assert_contains(&advice, "Restart the server with them. Once GET /nodes");
    assert_contains(&advice, r#"says "settled": true, restart all gateways"#);
    gateways.iter().for_each(Gateway::until_settled);
    for (node, server) in servers.iter_mut().enumerate() {
        let settings = setting.captures_iter(&advice);
        server
            .restart_with(settings.flat_map(|found| [format!("--{}", &found[1]), found[2].into()]));
        for gateway in &gateways {
            verdict(gateway, node, server);
            gateway.until_settled();
        }
        let warning = eventually("doctor warns", || {
            advice_for(&configuration, "distrusted_disk")
        });
        assert_contains(&warning, "Restart all gateways");
        wait_until("doctor --wait gives the reason", || {
            let waited = configuration.doctor(&["--wait=1s"]);
            assert_eq!(waited.code, 1);
            waited.stdout.contains("restart all gateways")
        });
        gateways.iter_mut().for_each(Gateway::restart);
        configuration.doctor(&["--wait=30s"]).ok();
    }
    assert_eq!(advice_for(&configuration, "not_durable"), None);
    assert_eq!(advice_for(&configuration, "distrusted_disk"), None);

    gateways.iter().for_each(Gateway::kill);
    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::restart);
    gateways[0].restart();
    lease.assert_survived(&gateways[0]);
}

#[test]
fn doctor_advises_no_restart_if_the_next_probe_will_trust_the_disk() {
    for has_gateway in [true, false] {
        let server = RedisServer::start_with(&["--appendonly", "yes"]);
        let configuration = Configuration::new(&[server.url()], &[TRUST]);
        run(redlockd(Path::new("/"))
            .arg("init")
            .args(configuration.flags()))
        .ok();
        let _gateway = has_gateway.then(|| configuration.start());
        server.run::<()>(&["CONFIG", "SET", "appendfsync", "always"]);
        assert_eq!(advice_for(&configuration, "distrusted_disk"), None);
    }
}
