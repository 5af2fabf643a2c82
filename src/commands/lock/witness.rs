//! Notices the signals that a terminal sends to the command.
//!
//! While the command is in the foreground, Ctrl-C reaches only its process group. If it handles the
//! signal, its exit code does not tell.

use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;

/// Prints the first signal of the terminal, and ends then or when its input closes.
const SCRIPT: &str = "trap '' TERM USR1 USR2 TSTP TTIN TTOU
for name in HUP INT QUIT; do trap \"echo SIG$name; exit\" $name; done
read -r end";

/// A shell in the process group of the command.
pub(crate) struct Witness {
    shell: Child,
    group: Pid,
}

impl Witness {
    pub(crate) fn start(group: Pid) -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT]).env_clear();
        shell.process_group(group.as_raw()).stdin(Stdio::piped());
        let shell = shell.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        Ok(Self { shell, group })
    }

    /// Returns whether the shell has ended, as it does at the first signal.
    pub(crate) fn has_ended(&mut self) -> bool {
        !matches!(self.shell.try_wait(), Ok(None))
    }

    /// Ends the shell, and returns the signals that it has seen.
    pub(crate) fn dismiss(mut self) -> SigSet {
        drop(self.shell.stdin.take());
        // It cannot ignore STOP.
        let _ = killpg(self.group, Signal::SIGCONT);
        let mut names = String::new();
        if let Some(mut output) = self.shell.stdout.take() {
            let _ = output.read_to_string(&mut names);
        }
        let _ = self.shell.wait();
        names.lines().flat_map(str::parse::<Signal>).collect()
    }
}
