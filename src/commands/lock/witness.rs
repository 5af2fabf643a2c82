//! Notices the signals that a terminal sends to the command.
//!
//! While the command is in the foreground, Ctrl-C reaches only its process group. If it handles the
//! signal, its exit code does not tell. So a forked copy of redlockd joins that group, and reports
//! each signal with its sender. A shell could not tell Ctrl-C from the signal of `timeout -s INT`.
#![allow(unsafe_code, reason = "fork and signal handlers have no safe wrapper")]

use std::ffi::{c_int, c_void};
use std::fs::File;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicI32, Ordering};

use nix::libc;
use nix::sys::signal::{
    SaFlags, SigAction, SigHandler, SigSet, SigmaskHow, Signal, kill, killpg, sigaction,
};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid, fork, setpgid};
use tokio::net::unix::pipe::Receiver;

const SIGNALS: [Signal; 5] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTSTP,
    Signal::SIGCONT,
];
/// In the witness, the descriptor to which the signal handler writes.
static OUTPUT: AtomicI32 = AtomicI32::new(-1);

/// The number of a signal, and the process id of its sender. A pipe never splits so short a write.
type Report = [u8; 5];

pub(crate) struct Witnessed {
    pub signal: Signal,
    /// Zero for the terminal, on Linux.
    pub sender: Pid,
}

/// A process in the group of the command. It ends when this value is dropped, or redlockd dies.
pub(crate) struct Witness {
    id: Pid,
    group: Pid,
    input: PipeWriter,
    output: Receiver,
}

impl Witness {
    /// Starts the process. It misses no signal that is sent after this call.
    pub(crate) fn start(group: Pid) -> io::Result<Self> {
        let ((their_input, input), (output, their_output)) = (io::pipe()?, io::pipe()?);
        let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        // SAFETY: The child makes only async-signal-safe system calls, and never returns.
        let id = match unsafe { fork() } {
            Ok(ForkResult::Child) => {
                drop((input, output));
                report_signals(their_input, &their_output)
            }
            Ok(ForkResult::Parent { child }) => Ok(child),
            Err(error) => Err(error),
        };
        before.thread_set_mask()?;
        let id = id?;
        setpgid(id, group)?;
        Ok(Self {
            id,
            group,
            input,
            output: Receiver::from_owned_fd(output.into())?,
        })
    }

    pub(crate) fn id(&self) -> Pid {
        self.id
    }

    /// Continues only this process. It finishes an interrupted report, and then reports CONT.
    pub(crate) fn resume(&self) {
        let _ = kill(self.id, Signal::SIGCONT);
    }

    /// Waits for the next signal. Returns `None` once the process has ended. Cancel safe.
    pub(crate) async fn next(&self) -> Option<Witnessed> {
        let mut report = Report::default();
        while self.output.readable().await.is_ok() {
            match self.output.try_read(&mut report) {
                Ok(1..) => return parse(&report),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                _ => break,
            }
        }
        None
    }

    /// Ends the process, and returns the signals that [`Self::next`] has not returned.
    pub(crate) fn dismiss(self) -> Vec<Witnessed> {
        drop(self.input);
        // It cannot block STOP.
        let _ = killpg(self.group, Signal::SIGCONT);
        let mut reports = Vec::new();
        if let Ok(output) = self.output.into_blocking_fd() {
            let _ = File::from(output).read_to_end(&mut reports);
        }
        let _ = waitpid(self.id, None);
        reports.as_chunks().0.iter().filter_map(parse).collect()
    }
}

fn parse(&[signal, ref sender @ ..]: &Report) -> Option<Witnessed> {
    Some(Witnessed {
        signal: Signal::try_from(i32::from(signal)).ok()?,
        sender: Pid::from_raw(i32::from_ne_bytes(*sender)),
    })
}

/// Runs in the forked process until its input closes. All other signals stay blocked.
fn report_signals(mut input: PipeReader, output: &PipeWriter) -> ! {
    OUTPUT.store(output.as_raw_fd(), Ordering::Relaxed);
    let action = SigAction::new(
        SigHandler::SigAction(write_report),
        SaFlags::SA_RESTART,
        SigSet::all(),
    );
    for signal in SIGNALS {
        // SAFETY: The handler calls only `write`, and the previous one is never used.
        let _ = unsafe { sigaction(signal, &action) };
    }
    let _ = SigSet::from_iter(SIGNALS).thread_unblock();
    let _ = input.read_exact(&mut [0]);
    // SAFETY: Unlike `exit`, this runs no handlers, which belong to the parent.
    unsafe { libc::_exit(0) }
}

extern "C" fn write_report(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    let mut report: Report = [signal as u8; _];
    // SAFETY: The kernel passes a valid `info`, and the pointer and the length describe `report`.
    unsafe {
        report[1..].copy_from_slice(&(*info).si_pid().to_ne_bytes());
        libc::write(
            OUTPUT.load(Ordering::Relaxed),
            report.as_ptr().cast(),
            report.len(),
        );
    }
}
