//! A server that runs as a process on a loopback port of its own.

use std::fs::File;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::Mutex;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use super::eventually;

const LOG: &str = "server.log";
/// The number of start attempts. Another program may take a free port before the server binds it.
const PORTS_TO_TRY: usize = 10;

/// How to start a kind of server, and how to see that it is ready.
pub struct Program {
    pub path: PathBuf,
    /// Returns the command for that path, an address and a directory.
    pub command: fn(&Path, SocketAddr, &Path) -> Command,
    /// Returns whether this process is ready, as opposed to another one that has taken the port.
    pub is_ready: fn(&ServerProcess) -> bool,
    /// The log message that means that the port is taken.
    pub port_is_taken: &'static str,
}

/// A server process. It is killed on drop.
pub struct ServerProcess {
    /// The program that the next start runs.
    pub program: Program,
    pub arguments: Vec<String>,
    pub environment: Vec<(String, String)>,
    pub address: SocketAddr,
    directory: TempDir,
    process: Child,
}

impl ServerProcess {
    /// Starts the program in `directory` and returns when it is ready.
    pub fn start(
        program: Program,
        directory: TempDir,
        arguments: Vec<String>,
        environment: Vec<(String, String)>,
    ) -> Self {
        let address = free_address();
        let process = spawn(
            &program,
            address,
            directory.path(),
            &arguments,
            &environment,
        );
        let mut server = Self {
            program,
            arguments,
            environment,
            address,
            directory,
            process,
        };
        for _ in 0..PORTS_TO_TRY {
            if server.becomes_ready() {
                return server;
            }
            server.address = free_address();
            server.spawn_again();
        }
        panic!("no free port; the log is:\n{}", server.log());
    }

    /// Kills the process if it still runs, and starts it again on the same port in the same
    /// directory.
    pub fn restart(&mut self) {
        self.kill_and_wait();
        self.spawn_again();
        assert!(
            self.becomes_ready(),
            "the port was taken by another process"
        );
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill_and_wait(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.id() as i32), signal).unwrap();
    }

    #[cfg(target_os = "linux")]
    pub fn is_stopped(&self) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process.id())).unwrap();
        let (_, after_name) = stat.rsplit_once(") ").unwrap();
        after_name.starts_with('T')
    }

    #[cfg(not(target_os = "linux"))]
    pub fn is_stopped(&self) -> bool {
        let mut ps = std::process::Command::new("ps");
        ps.args(["-o", "state=", "-p", &self.process.id().to_string()]);
        super::run(&mut ps).ok().trim_start().starts_with('T')
    }

    /// Waits until the process exits.
    pub fn wait_exit(&mut self) -> ExitStatus {
        eventually("the process exits", || self.process.try_wait().unwrap())
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns what the process has written to its standard output and error.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory().join(LOG)).unwrap_or_default()
    }

    fn spawn_again(&mut self) {
        self.process = spawn(
            &self.program,
            self.address,
            self.directory.path(),
            &self.arguments,
            &self.environment,
        );
    }

    /// Returns false if the port is taken. Fails the test if the process ends for another reason.
    fn becomes_ready(&mut self) -> bool {
        eventually("the server is ready or exits", || {
            if self.process.try_wait().unwrap().is_some() {
                let log = self.log();
                let is_taken = log.contains(self.program.port_is_taken);
                assert!(is_taken, "the server exited:\n{log}");
                return Some(false);
            }
            (self.program.is_ready)(self).then_some(true)
        })
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns a loopback address that no other test gets, even while its server is stopped.
///
/// The ports lie below those that the kernel assigns. A test program claims them in blocks, by
/// binding the first port of a block for UDP until it exits. The tests in other languages claim
/// the ports from 30,000.
pub fn free_address() -> SocketAddr {
    const BLOCK: u16 = 100;
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap();
    loop {
        if let Some(address) = unused
            .by_ref()
            .map(loopback)
            .find(|address| TcpListener::bind(address).is_ok())
        {
            return address;
        }
        let claim = |port: &u16| {
            UdpSocket::bind(loopback(*port))
                .map(std::mem::forget)
                .is_ok()
        };
        let first = (10_500..30_000)
            .step_by(BLOCK.into())
            .find(claim)
            .expect("a block of ports is free");
        *unused = first..first + BLOCK;
    }
}

fn loopback(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn spawn(
    program: &Program,
    address: SocketAddr,
    directory: &Path,
    arguments: &[String],
    environment: &[(String, String)],
) -> Child {
    let log = File::create(directory.join(LOG)).unwrap();
    let mut command = (program.command)(&program.path, address, directory);
    command.args(arguments).envs(environment.iter().cloned());
    command.stdout(log.try_clone().unwrap()).stderr(log);
    command.spawn().unwrap_or_else(|error| {
        let name = command.get_program().display();
        panic!("cannot start {name}: {error}; see tests/README.md for what the tests need")
    })
}
