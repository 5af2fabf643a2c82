//! Servers and gateways fail one after the other, and no lease is lost.

use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::busy_locks::BusyLocks;
use crate::support::{
    EventStream, Gateway, Proxy, RedisServer, deadline, eventually, granted, hold,
    machine_to_itself, number_from, redlockd, wait_until,
};

/// Default number of leases of each kind. `TEST_LEASES` overrides it.
const LEASES: u64 = 2;

/// A fault that is injected into each server in turn.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The server restarts and loses its data.
    Restart,
    /// A new server replaces it.
    Replace,
    Flush,
    Pause,
    /// The gateways cannot reach the server.
    CutOff,
}

struct Server {
    process: RedisServer,
    proxy: Proxy,
}

impl Server {
    fn start() -> Self {
        let process = RedisServer::start();
        let proxy = Proxy::before(&process);
        Self { process, proxy }
    }

    fn begin(&mut self, fault: Fault) {
        match fault {
            Fault::Restart | Fault::Replace => self.process.kill(),
            Fault::Flush => self.process.run(&["FLUSHALL"]),
            Fault::Pause => self.process.pause(),
            Fault::CutOff => self.proxy.cut(true, true),
        }
    }

    fn end(&mut self, fault: Fault) {
        match fault {
            Fault::Restart => self.process.restart(),
            Fault::Replace => {
                self.process = RedisServer::start();
                self.proxy.route_to(&self.process);
            }
            Fault::Flush => (),
            Fault::Pause => self.process.resume(),
            Fault::CutOff => self.proxy.cut(false, false),
        }
    }
}

/// Holders of each kind of lease, spread over two gateways.
struct Holders {
    gateways: [Gateway; 2],
    commands: Vec<Child>,
    streams: Vec<EventStream>,
    plain: Vec<Plain>,
}

/// A lease that is not extended while servers fail.
struct Plain {
    target: String,
    /// The paths at which its locks are inspected.
    locks: Vec<String>,
    lease: String,
    token: u64,
    valid_until: Instant,
    /// The latest time at which its TTL ends.
    ends: Instant,
}

impl Plain {
    /// Checks that the lease is not lost. Returns how long it will outlast its TTL.
    fn check(&self, gateway: &Gateway) -> Duration {
        let excesses = self.locks.iter().map(|lock| self.check_lock(gateway, lock));
        excesses.max().unwrap()
    }

    fn check_lock(&self, gateway: &Gateway, lock: &str) -> Duration {
        let asked = Instant::now();
        let Some((token, left)) = shown(gateway, lock) else {
            assert!(self.valid_until < Instant::now(), "{lock} is lost");
            return Duration::ZERO;
        };
        assert_eq!(token, self.token, "{lock}");
        (asked + left).saturating_duration_since(self.ends)
    }
}

/// Returns the holder's fencing token and remaining time, or `None` if there is no holder.
fn shown(gateway: &Gateway, target: &str) -> Option<(u64, Duration)> {
    // On a busy machine, the nodes may not respond in time.
    let shown = eventually("the nodes show the lock", || {
        Some(gateway.get(target)).filter(|shown| shown.status != 503)
    });
    let shown = shown.ok();
    let holders = [&shown["holder"], &shown["holders"][0]];
    let number = |name: &str| holders.iter().find_map(|holder| holder[name].as_u64());
    Some((
        number("fencing_token")?,
        Duration::from_millis(number("expires_in_ms")?),
    ))
}

impl Holders {
    fn start(gateways: [Gateway; 2], count: u64) -> Self {
        let mut holders = Self {
            gateways,
            commands: Vec::new(),
            streams: Vec::new(),
            plain: Vec::new(),
        };
        let directory = holders.gateways[0].directory().to_owned();
        for number in 0..count {
            let gateway = &holders.gateways[number as usize % 2];
            let mut command = redlockd(&directory);
            command.env("REDLOCKD_SERVER", gateway.url());
            let name = format!("command/{number}");
            command.args(["lock", &name, "--ttl=6s", "--", "sleep", "1800"]);
            let command = command.stdin(Stdio::null()).stdout(Stdio::null());
            holders.commands.push(command.spawn().unwrap());
            wait_until("the command holds its lock", || {
                gateway.get(&format!("/locks/{name}")).ok()["state"] == "held"
            });
            holders.streams.push(hold(gateway, &stream(number)).0);
        }
        holders
    }

    /// Acquires more locks, shared locks, slots and sets of locks, with TTLs from ten seconds to
    /// five minutes.
    fn add_plain(&mut self) {
        let count = self.commands.len() as u64;
        let kinds = [
            ("locks", ""),
            ("locks", "&mode=shared"),
            ("semaphores", "&limit=2"),
        ];
        for number in 0..count {
            let ttl_s = 300 - 290 * number / (count - 1).max(1);
            for (kind, options) in kinds {
                let target = format!("/{kind}/plain/{}", self.plain.len());
                self.acquire_plain(target.clone(), vec![target], options, ttl_s);
            }
            let keys = ["a", "b"].map(|key| format!("plain/{}/{key}", self.plain.len()));
            let target = format!("/locks?key={}", keys.join("&key="));
            let locks = keys.map(|key| format!("/locks/{key}"));
            self.acquire_plain(target, locks.into(), "", ttl_s);
        }
    }

    fn acquire_plain(&mut self, target: String, locks: Vec<String>, options: &str, ttl_s: u64) {
        // Three does not divide the number of kinds, so each kind goes through both gateways.
        let gateway = &self.gateways[self.plain.len() % 3 % 2];
        let separator = if target.contains('?') { '&' } else { '?' };
        let asked = Instant::now();
        let grant = granted(
            gateway,
            &format!("{target}{separator}ttl={ttl_s}s{options}"),
        );
        self.plain.push(Plain {
            target,
            locks,
            lease: grant.str("lease_id").to_owned(),
            token: grant.u64("fencing_token"),
            valid_until: asked + Duration::from_millis(grant.u64("stop_after_ms")),
            ends: Instant::now() + Duration::from_secs(ttl_s),
        });
    }

    /// Checks the leases that are not extended. Returns the longest time by which one exceeds its
    /// TTL.
    fn check_plain(&self) -> Duration {
        let excesses = self
            .plain
            .iter()
            .map(|plain| plain.check(&self.gateways[0]));
        let excess = excesses.max().unwrap();
        // A repaired copy gets a margin of three seconds if a node on a busy machine does not
        // respond in time.
        assert!(excess < Duration::from_secs(4), "{excess:?} beyond the TTL");
        excess
    }

    /// Restarts the gateways one after the other. The holders of streams connect again.
    fn restart_gateways(&mut self) {
        for restarted in 0..self.gateways.len() {
            let gateway = &mut self.gateways[restarted];
            gateway.restart();
            gateway.until_nodes_are("up", gateway.nodes().len());
            for number in (restarted..self.streams.len()).step_by(2) {
                self.streams[number] = hold(gateway, &stream(number as u64)).0;
            }
        }
    }

    /// Extends and releases the plain leases that are still valid. The extension is the stricter
    /// check: a lease that most nodes only learned of when they rejoined appears held, but cannot
    /// be extended.
    fn release(&self) {
        let is_valid = |plain: &&Plain| Instant::now() + Duration::from_secs(5) < plain.valid_until;
        for Plain {
            target,
            lease,
            token,
            ..
        } in self.plain.iter().filter(is_valid)
        {
            let extended = self.gateways[0].put(target, lease).ok();
            assert_eq!(extended["fencing_token"], *token, "{target}");
            let released = self.gateways[0].delete(target, lease).ok();
            assert_eq!(released["released"], true, "{target}");
        }
    }

    /// Returns the fencing token of each command and each stream.
    fn tokens(&self) -> BTreeMap<String, u64> {
        let targets = (0..self.commands.len())
            .flat_map(|number| ["command", "stream"].map(|kind| format!("/locks/{kind}/{number}")));
        let token = |target: String| {
            let shown = shown(&self.gateways[0], &target);
            let (token, _) = shown.unwrap_or_else(|| panic!("{target} is lost"));
            (target, token)
        };
        targets.map(token).collect()
    }
}

impl Drop for Holders {
    fn drop(&mut self) {
        for command in &mut self.commands {
            // On SIGTERM, `redlockd lock` terminates its own command.
            deadline::terminate(command, Signal::SIGTERM);
        }
    }
}

/// Returns the request target of a stream. It includes the lease id, so that the holder can
/// reconnect.
fn stream(number: u64) -> String {
    format!("/locks/stream/{number}?ttl=6s&lease_id=lease-of-stream-{number}")
}

/// Injects the fault into each server in turn, as soon as the gateways report `settled`. Returns
/// the longest time from the end of a fault until they reported it.
fn inject_everywhere(servers: &mut [Server], fault: Fault, holders: &Holders) -> Duration {
    let tokens = holders.tokens();
    let mut slowest = Duration::ZERO;
    for (index, server) in servers.iter_mut().enumerate() {
        let wait_for = |settled: bool| {
            let what = format!("{fault:?} of n{}: settled: {settled}", index + 1);
            wait_until(&what, || {
                let mut gateways = holders.gateways.iter();
                gateways.all(|gateway| gateway.get("/nodes").ok()["settled"] == settled)
            });
        };
        server.begin(fault);
        // Gateways detect data loss immediately, but need some time to notice an unreachable node.
        if matches!(fault, Fault::Pause | Fault::CutOff) {
            wait_for(false);
        }
        let began = Instant::now();
        server.end(fault);
        wait_for(true);
        slowest = slowest.max(began.elapsed());
        assert_eq!(holders.tokens(), tokens, "{fault:?} of n{}", index + 1);
        holders.check_plain();
    }
    slowest
}

#[test]
fn leases_outlive_failures_of_all_nodes_and_keep_their_tokens() {
    let _machine = machine_to_itself();
    use Fault::{CutOff, Flush, Pause, Replace, Restart};
    let leases = number_from("TEST_LEASES");
    // With the default `clock_window`, a server votes again after four seconds.
    let (clusters, faults, arguments): (&[usize], &[Fault], &[&str]) = match leases {
        Some(_) => (
            &[3, 5],
            &[Restart, Restart, Replace, Flush, Pause, CutOff],
            &[],
        ),
        None => (&[3], &[Restart, Replace], &["--clock-window=100ms"]),
    };
    for nodes in clusters {
        let mut servers: Vec<_> = (0..*nodes).map(|_| Server::start()).collect();
        let urls: Vec<_> = servers.iter().map(|server| server.proxy.url()).collect();
        let gateways = [(); 2].map(|()| Gateway::on_urls(&[], &urls, arguments));
        let mut holders = Holders::start(gateways, leases.unwrap_or(LEASES));
        let processes: Vec<_> = servers.iter().map(|server| &server.process).collect();
        let busy = BusyLocks::start(&holders.gateways, &processes);
        for fault in faults {
            holders.add_plain();
            let count = holders.tokens().len() + holders.plain.len();
            let slowest = inject_everywhere(&mut servers, *fault, &holders).as_secs_f64();
            let count = count + busy.renew(&holders.gateways[0]);
            let excess_ms = holders.check_plain().as_millis();
            println!(
                "{fault:?} of {nodes} servers in turn: {count} leases, 0 lost, at most {excess_ms} ms beyond the TTL, the next one could follow after {slowest:.1} s"
            );
        }
        let grants = busy.stop();
        assert!(grants > 100, "the locks were not busy: {grants} grants");
        let tokens = holders.tokens();
        holders.restart_gateways();
        assert_eq!(holders.tokens(), tokens);
        holders.release();
    }
}
