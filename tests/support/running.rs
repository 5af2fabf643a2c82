//! A child process in the background, with its log.

use std::io;
use std::process::{Child, Command, ExitStatus};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::NamedTempFile;

use super::{eventually, wait_until};

/// The process gets SIGKILL on drop.
pub struct Running {
    process: Child,
    log: NamedTempFile,
}

impl Running {
    pub fn start(mut command: Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        let file = log.reopen().unwrap();
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let process = command.spawn().unwrap();
        Self { process, log }
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the standard output and error so far.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log.path()).unwrap()).into_owned()
    }

    pub fn until_logged(&self, text: &str) {
        wait_until(&format!("the command prints {text:?}"), || {
            self.log().contains(text)
        });
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.id() as i32), signal).unwrap();
    }

    /// Works like [`Child::wait`], but fails the test after a timeout.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        eventually("the command exits", || self.process.try_wait().transpose())
    }

    /// Waits until the process exits. Returns `None` if a signal has ended it.
    pub fn exit_code(&mut self) -> Option<i32> {
        self.wait().unwrap().code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            println!("the log of the command:\n{}", self.log());
        }
    }
}
