//! The real program as a process of one test. It can be killed, paused, terminated and restarted.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, ExitStatus};

use nix::sys::signal::Signal;
use serde_json::Value;

use super::http_client::Headers;
use super::server_process::{Program, ServerProcess};
use super::{
    HttpClient, HttpResponse, RedisServer, Version, data_directory, end_quarantine, program,
    wait_until,
};

/// A gateway on a loopback port that runs in its own directory. It is killed on drop.
pub struct Gateway {
    process: ServerProcess,
}

impl Gateway {
    /// Starts a gateway with these arguments and `--listen`. Returns when it is listening.
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_in(&[], arguments)
    }

    /// Starts a gateway with additional environment variables.
    pub fn start_in(environment: &[(&str, &str)], arguments: &[&str]) -> Self {
        Self::start_version(Version::Current, environment, arguments)
    }

    /// Starts this version of the gateway, with additional environment variables.
    pub fn start_version(
        version: Version,
        environment: &[(&str, &str)],
        arguments: &[&str],
    ) -> Self {
        let arguments = arguments.iter().map(|argument| argument.to_string());
        let environment = environment
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        let directory = data_directory();
        Self {
            process: ServerProcess::start(
                program_of(version),
                directory,
                arguments.collect(),
                environment.collect(),
            ),
        }
    }

    /// Starts a gateway on new servers. Returns when every node votes.
    pub fn on(servers: &[RedisServer], arguments: &[&str]) -> Self {
        let urls: Vec<String> = servers.iter().map(RedisServer::url).collect();
        Self::on_urls(&[], &urls, arguments)
    }

    /// Starts a gateway on the new servers at `urls`, with additional environment variables. The
    /// nodes are named n1, n2 and so on. Returns when every node votes.
    pub fn on_urls(environment: &[(&str, &str)], urls: &[String], arguments: &[&str]) -> Self {
        Self::version_on_urls(Version::Current, environment, urls, arguments)
    }

    /// Starts this version of the gateway, otherwise like [`Gateway::on_urls`].
    pub fn version_on_urls(
        version: Version,
        environment: &[(&str, &str)],
        urls: &[String],
        arguments: &[&str],
    ) -> Self {
        let nodes = urls.iter().enumerate();
        let nodes: Vec<String> = nodes
            .map(|(index, url)| format!("--node=n{}={url}", index + 1))
            .collect();
        let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
        let arguments = [&nodes[..], arguments].concat();
        let gateway = Self::start_version(version, environment, &arguments);
        gateway.until_nodes_vote(urls);
        gateway
    }

    /// Sends SIGKILL.
    pub fn kill(&self) {
        self.process.signal(Signal::SIGKILL);
    }

    /// Sends SIGSTOP. The kernel still accepts connections, but the gateway does not respond.
    pub fn pause(&self) {
        self.process.signal(Signal::SIGSTOP);
    }

    /// Works like [`Self::pause`], and waits until the signal has taken effect.
    pub fn pause_and_wait(&self) {
        self.pause();
        wait_until("the gateway stops", || self.process.is_stopped());
    }

    pub fn resume(&self) {
        self.process.signal(Signal::SIGCONT);
    }

    /// Sends SIGTERM, as a supervisor does.
    pub fn terminate(&self) {
        self.process.signal(Signal::SIGTERM);
    }

    /// Sends SIGINT, as a terminal does.
    pub fn interrupt(&self) {
        self.process.signal(Signal::SIGINT);
    }

    /// Kills the gateway if it still runs, and starts it on the same port in the same directory.
    pub fn restart(&mut self) {
        self.process.restart();
    }

    /// Restarts the gateway with other arguments, which later restarts use too.
    pub fn restart_with(&mut self, arguments: Vec<String>) {
        self.process.arguments = arguments;
        self.process.restart();
    }

    /// Restarts the gateway as this version, which later restarts use too.
    pub fn restart_as(&mut self, version: Version) {
        self.process.program = program_of(version);
        self.process.restart();
    }

    /// Waits until the gateway exits.
    pub fn wait_exit(&mut self) -> ExitStatus {
        self.process.wait_exit()
    }

    pub fn address(&self) -> SocketAddr {
        self.process.address
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Returns the working directory. By default the embedded node keeps its data there.
    pub fn directory(&self) -> &Path {
        self.process.directory()
    }

    pub fn log(&self) -> String {
        self.process.log()
    }

    pub fn client(&self) -> HttpClient {
        HttpClient::new(self.address())
    }

    /// Returns a client for the `metrics_listen` address, or for the main address if that is not
    /// set.
    pub fn operations(&self) -> HttpClient {
        let log = self.log();
        match log.split("metrics at http://").nth(1) {
            Some(address) => HttpClient::new(address.split('/').next().unwrap().parse().unwrap()),
            None => self.client(),
        }
    }

    /// Sends one request on a new connection.
    pub fn request(&self, method: &str, target: &str, headers: Headers) -> HttpResponse {
        let response = self.client().request(method, target, headers);
        response.unwrap_or_else(|error| {
            panic!("{method} {target}: {error}; the log is:\n{}", self.log())
        })
    }

    pub fn get(&self, target: &str) -> HttpResponse {
        self.request("GET", target, &[])
    }

    pub fn post(&self, target: &str) -> HttpResponse {
        self.request("POST", target, &[])
    }

    pub fn put(&self, target: &str, lease_id: &str) -> HttpResponse {
        self.request("PUT", target, &[("Lease-Id", lease_id)])
    }

    pub fn delete(&self, target: &str, lease_id: &str) -> HttpResponse {
        self.request("DELETE", target, &[("Lease-Id", lease_id)])
    }

    /// Returns the nodes as `GET /nodes` shows them.
    pub fn nodes(&self) -> Vec<Value> {
        self.get("/nodes").ok()["nodes"].as_array().unwrap().clone()
    }

    /// Waits until this many nodes are in this state.
    pub fn until_nodes_are(&self, state: &str, count: usize) {
        let is_in_state = |node: &&Value| node["state"] == state;
        wait_until(&format!("{count} nodes are {state}"), || {
            self.nodes().iter().filter(is_in_state).count() == count
        });
    }

    pub fn until_settled(&self) {
        wait_until("the nodes are settled", || {
            self.get("/nodes").ok()["settled"] == true
        });
    }

    /// Waits until every node votes. The servers at `urls` must be new, see [`end_quarantine`].
    pub fn until_nodes_vote(&self, urls: &[String]) {
        wait_until("every node votes", || {
            let vote = self.nodes().iter().all(|node| node["state"] == "up");
            if !vote {
                // Ignores errors, because the next iteration retries an unreachable node.
                urls.iter()
                    .for_each(|url| drop(end_quarantine(url.as_str())));
            }
            vote
        });
    }

    pub fn metrics(&self) -> String {
        let response = self.operations().request("GET", "/metrics", &[]);
        response.unwrap().ok().text
    }

    /// Returns the value of a metric series. A missing series counts as 0 if it has labels and
    /// the reference lists its metric, and fails the test otherwise.
    pub fn metric(&self, series: &str) -> f64 {
        let metrics = self.metrics();
        let mut lines = metrics.lines();
        match lines.find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')) {
            Some(value) => value.parse().unwrap(),
            None if series
                .split_once('{')
                .is_some_and(|(name, _)| is_metric(name)) =>
            {
                0.0
            }
            None => panic!("no {series} in {metrics}"),
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the log of {}:\n{}", self.url(), self.log());
        }
    }
}

fn is_metric(name: &str) -> bool {
    let of_histogram = ["_bucket", "_count", "_sum"].map(|suffix| name.strip_suffix(suffix));
    let name = of_histogram.into_iter().flatten().next().unwrap_or(name);
    include_str!("../../docs/reference/metrics.md").contains(&format!("`{name}`"))
}

fn program_of(version: Version) -> Program {
    Program {
        path: version.path(),
        command,
        is_ready,
        port_is_taken: "cannot listen",
    }
}

fn command(path: &Path, address: SocketAddr, directory: &Path) -> Command {
    let mut command = program(path, directory);
    command.args(["--listen", &address.to_string()]);
    command
}

fn is_ready(process: &ServerProcess) -> bool {
    let log = process.log();
    let listens = |scheme| log.contains(&format!("listening on {scheme}://{},", process.address));
    listens("http") || listens("https")
}
