//! Servers that the tests cannot install. A proxy imitates each: it replaces a command by one that
//! Redis refuses with the same error.

use crate::support::cluster::{Configuration, advice_for, decided, until_votes_on};
use crate::support::holders::{READERS, SLOTS};
use crate::support::{Proxy, RedisServer, assert_contains, granted};

/// Valkey does so from 9.2 on.
#[test]
fn holders_extend_and_release_on_a_full_server_that_refuses_to_load_scripts() {
    let mut server = RedisServer::start_durable(&[]);
    let proxy = Proxy::before(&server);
    let settings = ["--trust-persistence", "--default-ttl=5m"];
    let configuration = Configuration::new(&[proxy.url()], &settings);
    let running = configuration.start_first();
    let leases = ["/locks/one", READERS, SLOTS]
        .map(|target| (target.split('?').next().unwrap(), granted(&running, target)));

    running.pause_and_wait();
    server.restart_with(["--maxmemory".into(), "1".into()]);
    proxy.replace("SCRIPT\r\n$4\r\nLOAD", "APPEND\r\n$4\r\nLOAD");
    assert_eq!(advice_for(&configuration, "refused"), None);
    running.resume();

    for gateway in [&running, &configuration.start()] {
        until_votes_on(gateway, 0, &server);
        for (path, lease) in &leases {
            decided(|| gateway.put(path, lease.str("lease_id"))).ok();
        }
        assert_eq!(gateway.post("/locks/new")["code"], "nodes_full");
    }
    for (path, lease) in &leases {
        decided(|| running.delete(path, lease.str("lease_id"))).ok();
    }
    assert_eq!(
        server.run::<Vec<String>>(&["KEYS", "redlockd:lock:*"]),
        [""; 0]
    );
}

/// Redis Cloud and Azure Managed Redis do so.
#[test]
fn gateway_and_doctor_explain_a_service_that_forbids_info_in_scripts() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server);
    proxy.replace("call('INFO'", "call('AUTH'");
    let configuration = Configuration::new(&[proxy.url()], &[]);
    let gateway = configuration.start();
    gateway.until_nodes_are("refused", 1);
    for report in [gateway.get("/nodes").text, configuration.doctor(&[]).stdout] {
        assert_contains(&report, "use another service");
    }
}
