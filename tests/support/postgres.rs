//! A real Postgres server for one test.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::{deadline, eventually, run};

/// The user `nobody`. Postgres refuses to run as root.
const POSTGRES_USER: u32 = 65534;

/// A Postgres server process. It is stopped on drop.
pub struct Postgres {
    server: Child,
    directory: TempDir,
}

impl Postgres {
    pub fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_str().unwrap();
        let new = format!("initdb -D {path}/data -A trust -U test --no-sync --locale=C");
        run(&mut command(directory.path(), &new)).ok();
        let options = "-c listen_addresses= -c fsync=off -c statement_timeout=2min";
        let start = format!("exec postgres -D {path}/data -k {path} {options}");
        let mut server = command(directory.path(), &start);
        server.stdout(Stdio::null()).stderr(Stdio::null());
        let server = server.spawn().unwrap();
        let postgres = Self { server, directory };
        eventually("Postgres answers", || {
            let answer = postgres.session().run("SELECT 7;");
            (answer == ["7"]).then_some(())
        });
        postgres
    }

    pub fn session(&self) -> Session {
        let path = self.directory.path().to_str().unwrap();
        let client = "psql -XqAt -v VERBOSITY=sqlstate";
        let connect = format!("exec {client} -h {path} -U test postgres 2>&1");
        let mut client = command(self.directory.path(), &connect);
        client.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut client = client.spawn().unwrap();
        Session {
            input: client.stdin.take().unwrap(),
            output: BufReader::new(client.stdout.take().unwrap()),
            client,
        }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // SIGINT ends the sessions and frees the shared memory.
        deadline::terminate(&mut self.server, Signal::SIGINT);
    }
}

/// A connection to the database.
pub struct Session {
    client: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Session {
    /// Runs statements, and returns the lines that they print. An error is a line with its code,
    /// such as `ERROR:  40001`.
    pub fn run(&mut self, sql: &str) -> Vec<String> {
        self.send(sql);
        self.receive()
    }

    /// Starts statements that may block. [`Self::receive`] waits for them.
    pub fn send(&mut self, sql: &str) {
        // If the client has ended, its output says why.
        let _ = writeln!(self.input, "{sql}\n\\echo done");
    }

    pub fn receive(&mut self) -> Vec<String> {
        let lines = (&mut self.output).lines().map(Result::unwrap);
        lines.take_while(|line| line != "done").collect()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}

/// Returns a shell command with the Postgres programs in its PATH, where Debian does not put them.
fn command(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    let path = "PATH=$PATH:$(echo /usr/lib/postgresql/*/bin | tr ' ' :)";
    command.args(["-c", &format!("{path}; {script}")]);
    command.current_dir(directory);
    if directory.metadata().unwrap().uid() == 0 {
        chown(directory, Some(POSTGRES_USER), Some(POSTGRES_USER)).unwrap();
    }
    if directory.metadata().unwrap().uid() == POSTGRES_USER {
        command.uid(POSTGRES_USER).gid(POSTGRES_USER);
    }
    command
}
