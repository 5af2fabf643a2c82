//! `redlockd lock --listen` as a process of one test.

use std::net::SocketAddr;

use nix::sys::signal::Signal;

use super::command::under_test;
use super::{Gateway, HttpClient, HttpResponse, Running, free_address, program, wait_until};

/// `redlockd lock --listen` for one replica of a service.
pub struct Sidecar {
    pub process: Running,
    pub address: SocketAddr,
}

impl Sidecar {
    pub fn start(gateway: &Gateway, name: &str, options: &[&str]) -> Self {
        Self::start_at(free_address(), gateway, name, options)
    }

    pub fn start_at(address: SocketAddr, gateway: &Gateway, name: &str, options: &[&str]) -> Self {
        let options = [&["--ttl=2s", "--owner", name], options].concat();
        Self::spawn(address, &gateway.url(), gateway, &options)
    }

    /// Starts a sidecar that reaches the gateway at `server`. It has the default TTL.
    pub fn behind(server: &str, gateway: &Gateway, options: &[&str]) -> Self {
        Self::spawn(free_address(), server, gateway, options)
    }

    fn spawn(address: SocketAddr, server: &str, gateway: &Gateway, options: &[&str]) -> Self {
        // Resets SIGHUP, which the sidecar would ignore if the tests run under nohup.
        let mut command = program("env", gateway.directory());
        command.arg("--default-signal=HUP").arg(under_test());
        command.args(["lock", "leader/billing", "--server", server]);
        command.args(["--listen", &address.to_string()]);
        command.args(options);
        let process = Running::start(command);
        let sidecar = Self { process, address };
        wait_until("it listens", || sidecar.ask("/leads").is_some());
        sidecar
    }

    pub fn ask(&self, path: &str) -> Option<HttpResponse> {
        HttpClient::new(self.address).request("GET", path, &[]).ok()
    }

    pub fn leads(&self) -> bool {
        self.ask("/leads").unwrap().status == 200
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }
}
