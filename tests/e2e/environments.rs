//! Machines with a low limit of open files, or with unusual IPv6 settings.

use std::net::{Ipv4Addr, SocketAddr};

use tempfile::TempDir;

use crate::support::{
    EventStream, HttpClient, LONG_TIMEOUTS, RedisServer, Running, assert_contains, data_directory,
    deadline, eventually, program, redlockd, run, wait_until,
};

/// A shell script that ends by running its arguments in the same process.
fn then_exec(setup: &str) -> String {
    format!("{setup} && exec \"$@\"")
}

/// A gateway that another program has started, on a port of its choice. It is killed on drop.
struct Wrapped {
    process: Running,
    _directory: TempDir,
}

impl Wrapped {
    /// Runs `wrapper redlockd arguments`, and returns when the gateway is listening.
    fn start(wrapper: &[&str], arguments: &[&str]) -> Self {
        let directory = data_directory();
        let mut command = program(wrapper[0], directory.path());
        command.args(&wrapper[1..]).arg("redlockd");
        command.args(LONG_TIMEOUTS).args(arguments);
        let process = Running::start(command);
        process.until_logged("documentation at");
        Self {
            process,
            _directory: directory,
        }
    }

    fn log(&self) -> String {
        self.process.log()
    }

    /// Returns the word that follows `start` in the log.
    fn logged(&self, start: &str) -> String {
        let log = self.log();
        let rest = log.split_once(start).unwrap().1;
        rest.split([' ', ',', '/', '\n']).next().unwrap().to_owned()
    }

    /// Returns the IPv4 address of the listener that the log introduces with `start`.
    fn address_after(&self, start: &str) -> SocketAddr {
        let listener: SocketAddr = self.logged(start).parse().unwrap();
        (Ipv4Addr::LOCALHOST, listener.port()).into()
    }

    fn address(&self) -> SocketAddr {
        self.address_after("listening on http://")
    }
}

/// Starts a gateway with a hard limit of 256 open files.
fn with_256_files(arguments: &[&str]) -> Wrapped {
    let listen = ["--listen=127.0.0.1:0", "--metrics-listen=127.0.0.1:0"];
    let wrapper = ["sh", "-c", &then_exec("ulimit -n 256"), "sh"];
    Wrapped::start(&wrapper, &[&listen[..], arguments].concat())
}

/// Retries a request on new connections until it succeeds.
fn succeeds(gateway: &Wrapped, method: &str, target: &str) {
    wait_until(&format!("{method} {target} succeeds"), || {
        let response = HttpClient::new(gateway.address()).request(method, target, &[]);
        response.is_ok_and(|response| response.status == 200)
    });
}

const HELD: &str = "/locks/a?lease_id=lease-of-the-holder";

#[test]
fn with_256_files_300_waiters_starve_neither_holders_nor_nodes() {
    let server = RedisServer::start();
    let node = format!("--node={}", server.url());
    run(redlockd(&std::env::temp_dir()).args(["init", &node])).ok();
    let limits = ["--max-waiters=1000", "--max-waiters-per-caller=1000"];
    let gateway = with_256_files(&[&node, limits[0], limits[1]]);
    succeeds(&gateway, "POST", HELD);
    let waiter = |_| {
        let mut client = HttpClient::new(gateway.address());
        // The gateway may already have closed the connection.
        let _ = client.send("POST", "/locks/a?wait=1m", &[], "");
        client
    };
    let mut waiters: Vec<_> = (0..300).map(waiter).collect();
    let all_wait = format!("\nredlockd_waiters {}\n", gateway.logged("per_caller="));
    let mut operations = HttpClient::new(gateway.address_after("metrics at http://"));
    wait_until("as many wait as the warning says", || {
        let is_full = operations.get("/metrics").text.contains(&all_wait);
        if !is_full {
            // Replaces a waiter that was evicted before its request was read.
            waiters.push(waiter(0));
        }
        is_full
    });
    server.run::<()>(&["CLIENT", "KILL", "TYPE", "normal"]);
    succeeds(&gateway, "PUT", HELD);
    succeeds(&gateway, "POST", "/locks/another");
    succeeds(&gateway, "DELETE", HELD);
    let log = gateway.log();
    assert_eq!(log.matches("allowed=256").count(), 1, "{log}");
    assert!(!log.contains("Too many open files"), "{log}");
}

#[test]
fn a_caller_whose_streams_take_all_its_connections_can_still_extend_and_release() {
    let gateway = with_256_files(&[]);
    succeeds(&gateway, "POST", HELD);
    let share = gateway.logged("max_connections=").parse::<usize>().unwrap() / 2;
    let watch = || {
        let mut stream = EventStream::connect(gateway.address(), "GET", "/locks/a", "");
        stream.next().map(|_| stream)
    };
    let _streams: Vec<_> = (0..share).map(|_| eventually("it opens", watch)).collect();
    let refused = HttpClient::new(gateway.address()).post("/locks/another");
    assert_contains(refused.str("detail"), "half of max_connections");
    succeeds(&gateway, "PUT", HELD);
    succeeds(&gateway, "DELETE", HELD);
}

#[test]
fn an_ipv4_caller_of_a_listener_for_both_families_has_its_ipv4_address() {
    let gateway = Wrapped::start(
        &["env"],
        &["--listen=[::]:0", "--insecure-no-auth", "--audit"],
    );
    succeeds(&gateway, "POST", "/locks/a");
    wait_until("it is audited", || gateway.log().contains("\"127.0.0.1\""));
    assert!(!gateway.log().contains("::ffff:"), "{}", gateway.log());
}

/// Starts a gateway on `[::]` in a new network namespace, with a file in `/proc/sys/net/ipv6` set
/// to 1. Checks that both listeners are healthy at `reached` and not at `unreached`.
fn assert_served_with(setting: &str, reached: &[&str], unreached: &[&str]) {
    let setup = format!("ip link set lo up && echo 1 >/proc/sys/net/ipv6/{setting}");
    let wrapper = ["unshare", "-rn", "sh", "-c", &then_exec(&setup), "sh"];
    let directory = std::env::temp_dir();
    let mut probe = program(wrapper[0], &directory);
    let probed = deadline::output(probe.args(&wrapper[1..]).arg("true"));
    if !probed.is_ok_and(|output| output.status.success()) {
        eprintln!("skipped, because this machine allows no network namespace");
        return;
    }
    let listen = ["--listen=[::]:8080", "--metrics-listen=[::]:9090"];
    let gateway = Wrapped::start(&wrapper, &[listen[0], listen[1], "--insecure-no-auth"]);
    let is_healthy = |argument: &str| {
        let mut command = program("nsenter", &directory);
        command.arg(format!("--target={}", gateway.process.id()));
        command.args(["--user", "--net", "--preserve-credentials"]);
        run(command.args(["redlockd", "healthcheck", argument])).code == 0
    };
    for (argument, port) in listen.into_iter().zip([8080, 9090]) {
        wait_until(argument, || is_healthy(argument));
        let is_reached = |host: &str| is_healthy(&format!("--server=http://{host}:{port}"));
        for host in reached {
            wait_until(host, || is_reached(host));
        }
        assert!(!unreached.iter().copied().any(is_reached));
    }
}

#[test]
fn both_families_are_served_although_the_system_binds_only_ipv6() {
    assert_served_with("bindv6only", &["127.0.0.1", "[::1]"], &[]);
}

#[test]
fn where_ipv6_is_off_ipv4_is_served_and_healthcheck_finds_it() {
    assert_served_with("conf/all/disable_ipv6", &["127.0.0.1"], &["[::1]"]);
}
