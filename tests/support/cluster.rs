//! Gateways, addresses and leases for tests that change a cluster.
//!
//! Requests are retried after a 503, so these tests can share the machine with others.

use std::assert_matches;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{
    Finished, Gateway, HttpResponse, Proxy, RedisServer, Version, eventually, redlockd, run,
    wait_until,
};

/// With this window a node can rejoin after two seconds, and a call may take 600 ms.
pub const SHORT_WINDOW: &str = "--clock-window=300ms";
/// The pause between requests that are sent for several seconds.
const PAUSE: Duration = Duration::from_millis(50);

/// The nodes and settings of a gateway.
pub struct Configuration {
    urls: Vec<String>,
    flags: Vec<String>,
}

impl Configuration {
    /// Names the nodes n1, n2 and so on.
    pub fn new(urls: &[String], settings: &[&str]) -> Self {
        Self::named("n", urls, settings)
    }

    /// Names the nodes with `prefix` and a number from 1.
    pub fn named(prefix: &str, urls: &[String], settings: &[&str]) -> Self {
        let mut flags = vec!["--node-timeout=1s".to_owned()];
        flags.extend(settings.iter().map(|setting| setting.to_string()));
        for (index, url) in urls.iter().enumerate() {
            flags.push(format!("--node={prefix}{}={url}", index + 1));
        }
        let urls = urls.to_vec();
        Self { urls, flags }
    }

    /// Starts a gateway without ending the quarantine of its nodes.
    pub fn start(&self) -> Gateway {
        self.start_version(Version::Current)
    }

    pub fn start_version(&self, version: Version) -> Gateway {
        let flags: Vec<&str> = self.flags.iter().map(String::as_str).collect();
        Gateway::start_version(version, &[], &flags)
    }

    /// Starts a gateway on servers that have never granted a lock. Returns when every node votes.
    pub fn start_first(&self) -> Gateway {
        let gateway = self.start();
        gateway.until_nodes_vote(&self.urls);
        gateway
    }

    pub fn doctor(&self, arguments: &[&str]) -> Finished {
        let mut command = redlockd(Path::new("/"));
        run(command.arg("doctor").args(&self.flags).args(arguments))
    }

    pub fn flags(&self) -> &[String] {
        &self.flags
    }

    /// Returns `redlockd reconfigure` with these as the new settings.
    pub fn reconfigure(&self, arguments: &[&str]) -> Command {
        let mut command = redlockd(Path::new("/"));
        command.arg("reconfigure").args(&self.flags).args(arguments);
        command
    }

    /// Runs `redlockd reconfigure --yes` with these as the new settings, and with `from` in a file.
    pub fn apply(&self, from: Option<&Self>) -> Finished {
        let mut command = self.reconfigure(&["--yes"]);
        let file = tempfile::NamedTempFile::new().unwrap();
        if let Some(from) = from {
            std::fs::write(&file, from.layout_as_toml()).unwrap();
            command.arg("--from").arg(file.path());
        }
        run(&mut command)
    }

    /// Returns the settings that `--from` reads.
    fn layout_as_toml(&self) -> String {
        let values = |flag: &str| -> Vec<String> {
            let values = self.flags.iter().filter_map(|text| text.strip_prefix(flag));
            values.map(str::to_owned).collect()
        };
        let mut toml = format!("nodes = {:?}\n", values("--node="));
        for name in ["lock_prefix", "clock_jump_margin"] {
            for value in values(&format!("--{}=", name.replace('_', "-"))) {
                toml += &format!("{name} = {value:?}\n");
            }
        }
        toml
    }
}

pub fn urls(servers: &[RedisServer]) -> Vec<String> {
    servers.iter().map(RedisServer::url).collect()
}

/// The addresses by which one gateway reaches three servers.
pub struct Addresses(pub [Proxy; 3]);

impl Addresses {
    pub fn of(servers: &[RedisServer; 3]) -> Self {
        Self(servers.each_ref().map(Proxy::before))
    }

    pub fn configuration(&self, settings: &[&str]) -> Configuration {
        Configuration::new(&self.0.each_ref().map(Proxy::url), settings)
    }

    /// Routes new connections for the node with this index to `server`. Open connections are
    /// unaffected.
    pub fn lead(&self, node: usize, server: &RedisServer) {
        self.0[node].route_to(server);
    }
}

/// A lease that the test holds.
pub struct Lease {
    /// The request target of the lock or set. It ends with a query to which options can be
    /// appended.
    target: String,
    id: String,
    token: u64,
    valid_until: Instant,
}

impl Lease {
    /// Acquires `target`, which ends with a query, for the default TTL or the one in that query.
    pub fn acquire(gateway: &Gateway, target: &str) -> Self {
        eventually("the lock is granted", || {
            let asked = Instant::now();
            let response = gateway.post(target);
            if response.status != 200 {
                assert_matches!(response.status, 423 | 503, "{response:?}");
                sleep(PAUSE);
                return None;
            }
            Some(Self {
                target: target.split("ttl=").next().unwrap().to_owned(),
                id: response.str("lease_id").to_owned(),
                token: response.u64("fencing_token"),
                valid_until: asked + Duration::from_millis(response.u64("stop_after_ms")),
            })
        })
    }

    /// Acquires the lock as a rival. Fails the test if it is granted while this lease is valid.
    pub fn assert_next_grant_follows(&self, gateway: &Gateway) {
        let next = Self::acquire(gateway, &self.target);
        let left = self.valid_until.saturating_duration_since(Instant::now());
        assert!(left.is_zero(), "granted again, {left:?} too early");
        assert!(self.token < next.token);
    }

    /// Extends the lease for the default TTL. Fails the test if it is lost.
    pub fn extend(&self, gateway: &Gateway) {
        let extended = decided(|| gateway.put(&self.target, &self.id)).ok();
        assert_eq!(extended.u64("fencing_token"), self.token);
    }

    /// Checks that the lease still blocks rivals, and can be extended and released.
    pub fn assert_survived(&self, gateway: &Gateway) {
        decided(|| gateway.post(&self.target)).assert_problem(423, "locked");
        self.extend(gateway);
        decided(|| gateway.delete(&self.target, &self.id)).ok();
        assert!(self.token < Self::acquire(gateway, &self.target).token);
    }
}

/// Retries a request until the status is not 503.
pub fn decided(request: impl Fn() -> HttpResponse) -> HttpResponse {
    eventually("a majority of the nodes responds", || {
        Some(request()).filter(|response| response.status != 503)
    })
}

/// Repeats a check for this long, to show that something does not happen.
pub fn throughout(time: Duration, mut check: impl FnMut()) {
    let began = Instant::now();
    while began.elapsed() < time {
        check();
        sleep(PAUSE);
    }
}

/// Waits until the node with this index votes and reports the current run id of `server`.
pub fn until_votes_on(gateway: &Gateway, node: usize, server: &RedisServer) {
    let run_id = server.run_id();
    wait_until(&format!("n{} votes on {}", node + 1, server.url()), || {
        sleep(PAUSE);
        let shown = gateway.nodes().swap_remove(node);
        shown["state"] == "up" && shown["run_id"] == run_id.as_str()
    });
}

/// Returns the state of a node once the gateway has judged the current run of its server.
pub fn verdict(gateway: &Gateway, node: usize, server: &RedisServer) -> String {
    let run_id = server.run_id();
    eventually("the gateway has seen the restart", || {
        let shown = gateway.nodes().swap_remove(node);
        let state = shown["state"].as_str()?.to_owned();
        (shown["run_id"] == run_id && state != "down").then_some(state)
    })
}

/// Returns the advice of `doctor` for its first finding with this code.
pub fn advice_for(configuration: &Configuration, code: &str) -> Option<String> {
    let report: Value = serde_json::from_str(&configuration.doctor(&["--json"]).stdout).unwrap();
    let mut findings = report["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["code"] == code)?;
    Some(finding["advice"].as_str().unwrap().to_owned())
}

/// Returns the marker of a server as a string.
pub fn marker_of(server: &RedisServer) -> Option<String> {
    server.run(&["GET", "redlockd:node"])
}

/// Waits until the marker of a server has this node name.
pub fn until_marked_as(server: &RedisServer, name: &str) {
    wait_until(&format!("{} is marked as {name:?}", server.url()), || {
        sleep(PAUSE);
        marker_of(server).is_some_and(|marker| marker.split('|').nth(1) == Some(name))
    });
}

/// Checks that at most one of two competing gateways gets a lock while n1 is the only node that
/// both reach. If they used different servers as n1, both would get it.
pub fn assert_n1_keeps_apart(rivals: [(&Gateway, &Addresses); 2]) {
    let cut_off = || rivals.into_iter().zip([1_usize, 2]);
    for ((_, addresses), node) in cut_off() {
        addresses.0[node].cut(true, true);
    }
    for ((gateway, _), node) in cut_off() {
        wait_until("the node that is cut off is down", || {
            gateway.nodes()[node]["state"] == "down"
        });
    }
    let mut grants = 0;
    throughout(Duration::from_secs(1), || {
        for (gateway, _) in rivals {
            grants += usize::from(gateway.post("/locks/contested?ttl=5m").status == 200);
        }
    });
    assert!(grants <= 1, "the lock was granted {grants} times");
    for ((_, addresses), node) in cut_off() {
        addresses.0[node].cut(false, false);
    }
}
