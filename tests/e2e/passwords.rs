//! Changes of the nodes' password, under a held lock.

use std::fs;

use redis::Connection;
use tempfile::NamedTempFile;

use crate::support::cluster::Lease;
use crate::support::{Gateway, LONG_TIMEOUTS, RedisServer, wait_until};

const PAGE: &str = include_str!("../../docs/how-to/nodes.md");

/// Servers with the password `OLD`, and two gateways.
struct Site {
    gateways: [Gateway; 2],
    servers: [RedisServer; 3],
    administrators: [Connection; 3],
    nodes_file: NamedTempFile,
    lease: Lease,
}

/// Writes the addresses with this password, and returns them.
fn write_addresses(file: &NamedTempFile, servers: &[RedisServer], password: &str) -> Vec<String> {
    let url = |server: &RedisServer| format!("redis://:{password}@127.0.0.1:{}", server.port());
    let urls = Vec::from_iter(servers.iter().map(url));
    fs::write(file, urls.join("\n")).unwrap();
    urls
}

fn run_on_all(connections: &mut [Connection], command: &str) {
    let words = Vec::from_iter(command.split(' ').map(|word| word.trim_matches('"')));
    for connection in connections {
        redis::cmd(words[0])
            .arg(&words[1..])
            .exec(connection)
            .unwrap();
    }
}

impl Site {
    fn start() -> Self {
        let (servers, nodes_file) = (RedisServer::start_all(), NamedTempFile::new().unwrap());
        let mut administrators = servers.each_ref().map(RedisServer::connect);
        run_on_all(&mut administrators, "CONFIG SET requirepass OLD");
        let urls = write_addresses(&nodes_file, &servers, "OLD");
        let flag = format!("--nodes-file={}", nodes_file.path().display());
        let gateways = [(); 2].map(|()| Gateway::start(&[LONG_TIMEOUTS, &[&flag]].concat()));
        for gateway in &gateways {
            gateway.until_nodes_vote(&urls);
        }
        Self {
            lease: Lease::acquire(&gateways[0], "/locks/held?ttl=5m"),
            gateways,
            servers,
            administrators,
            nodes_file,
        }
    }

    fn close_connections(&mut self) {
        run_on_all(&mut self.administrators, "CLIENT KILL TYPE normal");
    }

    /// Checks that each gateway can log in and extend the lease.
    fn assert_works(&mut self) {
        self.close_connections();
        for gateway in &self.gateways {
            self.lease.extend(gateway);
        }
    }

    fn until_restart_is_advised(&self, code: &str) {
        wait_until(code, || {
            let report = self.gateways[0].get("/nodes").ok();
            report["findings"]
                .as_array()
                .unwrap()
                .iter()
                .any(|finding| {
                    let advice = finding["advice"].as_str().unwrap();
                    finding["code"] == code
                        && advice.contains("its address, and restart the gateways")
                })
        });
    }
}

#[test]
fn the_steps_of_the_manual_cause_no_outage() {
    let (_, steps) = PAGE.split_once("### Change a password").unwrap();
    let mut commands = steps.split('`').filter(|text| text.starts_with("ACL "));
    let mut site = Site::start();
    run_on_all(&mut site.administrators, commands.next().unwrap());
    write_addresses(&site.nodes_file, &site.servers, "NEW");
    for index in 0..2 {
        site.assert_works();
        site.gateways[index].restart();
    }
    run_on_all(&mut site.administrators, commands.next().unwrap());
    site.assert_works();
    site.lease.assert_survived(&site.gateways[0]);
    let old_login = redis::cmd("AUTH")
        .arg("OLD")
        .exec(&mut site.administrators[0]);
    assert!(old_login.is_err());
}

#[test]
fn the_advice_ends_the_outage_after_an_abrupt_change() {
    let mut site = Site::start();
    run_on_all(&mut site.administrators, "CONFIG SET requirepass NEW");
    write_addresses(&site.nodes_file, &site.servers, "NEW");
    site.until_restart_is_advised("no_new_connection");
    site.close_connections();
    site.until_restart_is_advised("refused");
    site.gateways.iter_mut().for_each(Gateway::restart);
    site.lease.assert_survived(&site.gateways[0]);
}
