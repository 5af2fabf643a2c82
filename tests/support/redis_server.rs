//! A real `redis-server` for one test. It can be killed, restarted and paused, and can run on
//! another clock.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use redis::{FromRedisValue, IntoConnectionInfo, RedisResult};
use redlockd::nodes::redis::{NodeAddress, SenderTag};
use redlockd::protocol::node::Marker;

use super::server_process::{Program, ServerProcess};
use super::{TestClock, now_us, wait_until};

/// The default arguments. The server writes nothing to disk, so a restart loses all data. A test's
/// own arguments come later and override these.
const ARGUMENTS: &[&str] = &[
    "--save",
    "",
    "--appendonly",
    "no",
    "--maxmemory",
    "1gb",
    "--maxmemory-policy",
    "noeviction",
];
/// The timeout for the tests' own Redis commands.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const IN_PATH: &str = "redis-server";

/// A Redis server process. It is killed on drop.
pub struct RedisServer {
    process: ServerProcess,
}

impl RedisServer {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts N servers.
    pub fn start_all<const N: usize>() -> [Self; N] {
        std::array::from_fn(|_| Self::start())
    }

    /// Starts a server with more arguments, for example `&["--appendonly", "yes"]`.
    pub fn start_with(arguments: &[&str]) -> Self {
        Self::launch(IN_PATH, arguments, Vec::new())
    }

    /// Starts a server whose wall clock, and so the expiry of its keys, is set by the test.
    pub fn start_with_clock(clock: &TestClock, arguments: &[&str]) -> Self {
        Self::launch(IN_PATH, arguments, clock.environment().into())
    }

    /// Starts a Sentinel that monitors nothing.
    pub fn start_sentinel() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let sentinel = Program {
            command: sentinel_command,
            is_ready: |process| own_info(process).is_some(),
            ..program(IN_PATH)
        };
        Self {
            process: ServerProcess::start(sentinel, directory, Vec::new(), Vec::new()),
        }
    }

    /// Starts the Redis or Valkey program at `path`.
    pub fn launch(path: &str, arguments: &[&str], environment: Vec<(String, String)>) -> Self {
        let arguments = ARGUMENTS
            .iter()
            .chain(arguments)
            .map(|text| text.to_string());
        let directory = tempfile::tempdir().unwrap();
        Self {
            process: ServerProcess::start(
                program(path),
                directory,
                arguments.collect(),
                environment,
            ),
        }
    }

    /// Returns the arguments that enable DEBUG commands. Redis 6 always allows them.
    pub fn arguments_to_debug() -> &'static [&'static str] {
        let version = super::run(Command::new(IN_PATH).arg("--version"));
        if version.ok().contains("v=6.") {
            &[]
        } else {
            &["--enable-debug-command", "yes"]
        }
    }

    /// Sends SIGKILL, so that the server flushes nothing and does not notify its clients.
    pub fn kill(&mut self) {
        self.process.kill_and_wait();
    }

    /// Sends SIGTERM, and waits until the server has synced its data and exited.
    pub fn stop(&mut self) {
        self.process.signal(Signal::SIGTERM);
        assert!(self.process.wait_exit().success());
    }

    /// Kills the server if it still runs, and starts it on the same port in the same directory.
    pub fn restart(&mut self) {
        self.restart_with([]);
    }

    /// Works like [`Self::restart`], with more arguments from now on.
    pub fn restart_with(&mut self, arguments: impl IntoIterator<Item = String>) {
        self.add_arguments(arguments);
        self.process.restart();
    }

    /// Adds arguments for later starts, like an edit of the configuration file.
    pub fn add_arguments(&mut self, arguments: impl IntoIterator<Item = String>) {
        self.process.arguments.extend(arguments);
    }

    /// Returns the directory with the data of the server.
    pub fn directory(&self) -> &Path {
        self.process.directory()
    }

    /// Returns a field of `INFO`, or an empty string if this version lacks it.
    pub fn info(&self, field: &str) -> String {
        let info: redis::InfoDict = self.run(&["INFO"]);
        info.get(field).unwrap_or_default()
    }

    /// Sends SIGSTOP. The kernel still accepts connections, but the server does not reply.
    pub fn pause(&self) {
        self.process.signal(Signal::SIGSTOP);
        wait_until("the server stops", || self.process.is_stopped());
    }

    pub fn resume(&self) {
        self.process.signal(Signal::SIGCONT);
        wait_until("the server goes on", || !self.process.is_stopped());
    }

    pub fn port(&self) -> u16 {
        self.process.address.port()
    }

    pub fn url(&self) -> String {
        format!("redis://{}", self.process.address)
    }

    /// Opens a connection for the test's own commands.
    pub fn connect(&self) -> redis::Connection {
        connect(self.url(), COMMAND_TIMEOUT).unwrap()
    }

    /// Runs one command: `server.run::<()>(&["FLUSHALL"])`.
    pub fn run<T: FromRedisValue>(&self, command: &[&str]) -> T {
        let mut call = redis::cmd(command[0]);
        call.arg(&command[1..]).query(&mut self.connect()).unwrap()
    }

    /// Sends a message as another gateway that has this server as `node`. Returns the number of
    /// gateways that listen.
    pub fn publish(&self, node: &str, text: &str) -> u64 {
        let sender = SenderTag::from_address(&NodeAddress::parse(node).unwrap()).attach(1);
        let message = format!("{sender:x} {text}");
        self.run(&["PUBLISH", "redlockd:messages", &message])
    }

    /// Returns the run id, which changes at every start of the server.
    pub fn run_id(&self) -> String {
        let info: String = self.run(&["INFO", "server"]);
        let id = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        id.unwrap().trim_end().to_owned()
    }
}

/// Ends the quarantine of a node, if it is in one. This is safe only if the server has never
/// granted a lock.
///
/// A new cluster needs no quarantine if every node replies to the first probe of the first gateway
/// within 500 ms. On a busy machine a node may be late, and would not vote for minutes.
pub fn end_quarantine(server: impl IntoConnectionInfo) -> RedisResult<()> {
    let mut connection = connect(server, Duration::from_secs(1))?;
    let marker: Option<String> = redis::cmd("GET")
        .arg("redlockd:node")
        .query(&mut connection)?;
    match marker.and_then(|text| text.parse::<Marker>().ok()) {
        Some(marker) if now_us() / 1000 < marker.ready_at_ms => {
            let voting = Marker {
                ready_at_ms: 0,
                ..marker
            };
            let mut set = redis::cmd("SET");
            set.arg("redlockd:node")
                .arg(voting.to_string())
                .exec(&mut connection)
        }
        _ => Ok(()),
    }
}

fn connect(server: impl IntoConnectionInfo, timeout: Duration) -> RedisResult<redis::Connection> {
    let connection = redis::Client::open(server)?.get_connection_with_timeout(timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    Ok(connection)
}

fn program(path: &str) -> Program {
    Program {
        path: path.into(),
        command,
        is_ready,
        port_is_taken: "Address already in use",
    }
}

fn command(path: &Path, address: SocketAddr, directory: &Path) -> Command {
    let mut command = Command::new(path);
    command.arg("--dir").arg(directory).stdin(Stdio::null());
    command.args(["--port", &address.port().to_string(), "--bind", "127.0.0.1"]);
    command
}

fn sentinel_command(path: &Path, address: SocketAddr, directory: &Path) -> Command {
    // A Sentinel does not start without a file in which it can keep its state.
    let file = directory.join("sentinel.conf");
    let settings = format!("port {}\nbind 127.0.0.1\n", address.port());
    std::fs::write(&file, settings).unwrap();
    let mut command = Command::new(path);
    command.arg(file).arg("--sentinel");
    command.current_dir(directory).stdin(Stdio::null());
    command
}

fn is_ready(process: &ServerProcess) -> bool {
    // A server that is still loading its data refuses other commands.
    own_info(process).is_some_and(|info| info.contains("\nloading:0\r"))
}

/// Returns the reply to `INFO`, if it comes from this process and not from another one on the port.
fn own_info(process: &ServerProcess) -> Option<String> {
    let info = connect(format!("redis://{}", process.address), COMMAND_TIMEOUT)
        .and_then(|mut connection| redis::cmd("INFO").query::<String>(&mut connection));
    let own_id = format!("process_id:{}\r", process.id());
    info.ok().filter(|info| info.contains(&own_id))
}

/// Returns the ACL rules of the Redis user that this page of the manual documents.
pub fn rules_in(page: &str) -> Vec<&str> {
    let line = page
        .lines()
        .find(|line| line.starts_with("user redlockd "))
        .expect("the page has the line of an ACL file");
    line.split_whitespace().skip(2).collect()
}
