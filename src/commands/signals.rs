//! Listens for signals.

use std::io;

use nix::sys::signal::{self, SigHandler, Signal};
use tokio::signal::unix::{self, SignalKind};

use crate::system::is_ignored;

/// The signals that a command handles.
pub(crate) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Listens for the signals that stop redlockd itself. Under `nohup`, HUP stays ignored.
    pub(crate) fn of_shutdown() -> io::Result<Self> {
        let listeners = [Signal::SIGTERM, Signal::SIGINT].into_iter().map(listen);
        let mut signals = Self(listeners.collect::<Result<_, _>>()?);
        signals.add(&[Signal::SIGHUP])?;
        Ok(signals)
    }

    /// Listens for the signals that are passed on to a job.
    pub(crate) fn of_job() -> io::Result<Self> {
        use Signal::*;
        let mut signals = Self(Vec::new());
        signals.add(&[SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2])?;
        Ok(signals)
    }

    /// Also listens to the signals that stop and continue a job. Until then the kernel handles
    /// them.
    pub(crate) fn listen_to_job_control(&mut self) -> io::Result<()> {
        self.add(&[Signal::SIGTSTP, Signal::SIGCONT])
    }

    /// Adds these signals, except ignored ones: with a handler, the command would not inherit that
    /// they are ignored.
    fn add(&mut self, signals: &[Signal]) -> io::Result<()> {
        for signal in signals.iter().filter(|signal| !is_ignored(**signal)) {
            self.0.push(listen(*signal)?);
        }
        Ok(())
    }

    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            for (signal, arrivals) in &mut self.0 {
                if arrivals.poll_recv(context).is_ready() {
                    return std::task::Poll::Ready(*signal);
                }
            }
            std::task::Poll::Pending
        })
        .await
    }
}

/// Ignores the signals with which the kernel stops a whole process group when one member uses the
/// terminal in the background. A process that is started afterwards ignores them too.
#[allow(unsafe_code, reason = "ignoring a signal has no safe wrapper")]
pub(crate) fn ignore_background_stops() {
    for stop in [Signal::SIGTTIN, Signal::SIGTTOU] {
        // SAFETY: No handler is installed, and the previous one is never used.
        let _ = unsafe { signal::signal(stop, SigHandler::SigIgn) };
    }
}

fn listen(signal: Signal) -> io::Result<(Signal, unix::Signal)> {
    Ok((signal, unix::signal(SignalKind::from_raw(signal as i32))?))
}
