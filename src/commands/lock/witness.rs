//! Notices the signals that a terminal sends to the command.
//!
//! While the command is in the foreground, Ctrl-C reaches only its process group. If it handles the
//! signal, its exit code does not tell.

use std::fs::File;
use std::future::pending;
use std::io::{self, ErrorKind, Read};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;
use tokio::net::unix::pipe::Receiver;

/// Prints 0 when it is ready, and then the number of each HUP, INT and QUIT, until its input closes.
const SCRIPT: &str = r#"trap '' TERM USR1 USR2 TSTP TTIN TTOU
for number in 1 2 3; do trap "printf $number; again=1" $number; done
printf 0
while again=; read -r end || [ "$again" ]; do :; done"#;

/// A shell in the process group of the command.
pub(crate) struct Witness {
    shell: Child,
    output: Receiver,
    group: Pid,
}

impl Witness {
    /// Starts the shell, and returns when it is ready. The group must be stopped or in the
    /// foreground: a read in the background would stop the shell, and this call would never return.
    pub(crate) fn start(group: Pid) -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT]).env_clear();
        shell.process_group(group.as_raw()).stdin(Stdio::piped());
        let mut shell = shell.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut output = shell.stdout.take().expect("it was started with a pipe");
        output.read_exact(&mut [0])?;
        Ok(Self {
            shell,
            output: Receiver::from_owned_fd(output.into())?,
            group,
        })
    }

    /// Waits for the next signal. Never returns once the shell has ended. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        let mut digit = [0];
        while self.output.readable().await.is_ok() {
            match self.output.try_read(&mut digit) {
                Ok(1) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                _ => break,
            }
            if let Some(signal) = parse(digit[0]) {
                return signal;
            }
        }
        pending().await
    }

    /// Ends the shell, and returns the signals that [`Self::next`] has not returned.
    pub(crate) fn dismiss(mut self) -> SigSet {
        drop(self.shell.stdin.take());
        // It cannot ignore STOP.
        let _ = killpg(self.group, Signal::SIGCONT);
        let mut digits = Vec::new();
        if let Ok(output) = self.output.into_blocking_fd() {
            let _ = File::from(output).read_to_end(&mut digits);
        }
        let _ = self.shell.wait();
        digits.into_iter().filter_map(parse).collect()
    }
}

fn parse(digit: u8) -> Option<Signal> {
    Signal::try_from(i32::from(digit.checked_sub(b'0')?)).ok()
}
