//! A directory and an environment in which an operator types commands and restarts a gateway.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

use tempfile::TempDir;

use super::{
    Finished, HttpClient, HttpResponse, RedisServer, data_directory, eventually, free_address,
    program, run,
};

/// The gateway gets SIGKILL on drop.
pub struct Installation {
    directory: TempDir,
    address: SocketAddr,
    environment: RefCell<BTreeMap<String, String>>,
    gateway: RefCell<Option<Child>>,
}

impl Installation {
    /// Creates an empty directory. `max_ttl` is so long that no quarantine ends by itself.
    pub fn new() -> Self {
        let address = free_address();
        let site = Self {
            directory: data_directory(),
            address,
            environment: RefCell::default(),
            gateway: RefCell::default(),
        };
        site.set("LISTEN", &address.to_string());
        site.set("SERVER", &format!("http://{address}"));
        site.set("MAX_TTL", "8h");
        site.set("NODE_TIMEOUT", "1s");
        site.set("CLOCK_WINDOW", "300ms");
        site
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets `REDLOCKD_{name}` for all later commands.
    pub fn set(&self, name: &str, value: &str) {
        let name = format!("REDLOCKD_{name}");
        self.environment.borrow_mut().insert(name, value.to_owned());
    }

    /// Names these servers n1, n2 and so on.
    pub fn use_nodes<'a>(&self, servers: impl IntoIterator<Item = &'a RedisServer>) {
        let named = |(server, number): (&RedisServer, u8)| format!("n{number}={}", server.url());
        let nodes: Vec<_> = servers.into_iter().zip(1..).map(named).collect();
        self.set("NODES", &nodes.join(","));
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = program("bash", self.directory());
        command
            .args(["-c", line])
            .envs(self.environment.borrow().iter());
        command
    }

    pub fn run(&self, line: &str) -> Finished {
        run(&mut self.command(line))
    }

    /// Restarts the gateway with these options, and waits until it listens.
    pub fn serve(&self, options: &str) {
        self.stop();
        let log = File::create(self.directory().join("log")).unwrap();
        let mut command = self.command(&format!("exec redlockd {options}"));
        *self.gateway.borrow_mut() = Some(command.stderr(log).spawn().unwrap());
        eventually("the gateway listens", || {
            TcpStream::connect(self.address).ok()
        });
        self.get("/healthz");
    }

    pub fn stop(&self) {
        if let Some(mut gateway) = self.gateway.take() {
            // It may have ended already.
            let _ = gateway.kill();
            let _ = gateway.wait();
        }
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.directory().join("log")).unwrap_or_default()
    }

    pub fn get(&self, target: &str) -> HttpResponse {
        HttpClient::new(self.address).get(target)
    }

    pub fn post(&self, target: &str) -> HttpResponse {
        HttpClient::new(self.address).post(target)
    }

    /// Reserves a lock for four hours. The file with the name of the lock gets the lease id.
    pub fn reserve(&self, lock: &str) {
        self.run(&format!(
            "redlockd lock {lock} --ttl 4h --keep --wait 20s >{lock}"
        ))
        .ok();
    }

    /// Checks that a reservation keeps rivals out and can be used, and that other locks are granted.
    #[track_caller]
    pub fn assert_serves_and_keeps(&self, lock: &str) {
        self.run("redlockd lock free --wait 20s -- true").ok();
        self.run(&format!(
            "redlockd lock {lock} --lease-id-file {lock} -- true"
        ))
        .ok();
        let rival = super::cluster::decided(|| self.post(&format!("/locks/{lock}")));
        rival.assert_problem(423, "locked");
    }
}

impl Drop for Installation {
    fn drop(&mut self) {
        self.stop();
        if std::thread::panicking() {
            println!("the log of the gateway:\n{}", self.log());
        }
    }
}
