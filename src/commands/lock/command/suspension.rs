//! Ctrl-Z and `fg`.
//!
//! Nothing renews the lease while redlockd is stopped. So redlockd stops only after the command has,
//! and first stops the command's other processes.
//!
//! If the command does not stop, as with `su app -c`, redlockd keeps renewing. On macOS the calling
//! script then keeps running too, and a process that stops after the command has exited is missed.

use std::time::Duration;

use futures_util::FutureExt;
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Event, Running};
use crate::commands::lock::terminal::{Terminal, signal_job};
use crate::commands::lock::witness::Witness;
use crate::commands::signals::Signals;
use crate::system;

/// How long the calling script keeps running if Ctrl-Z does not stop the command.
const COMMAND_TIMEOUT: Duration = Duration::from_millis(250);
/// How long the rest of the group may take to stop by itself. A pager restores the terminal first,
/// and would stop a second time after `fg` if STOP interrupted that.
const GROUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the group is checked meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long `fg` waits for the witness. Nothing renews the lease meanwhile.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(1);

/// How far a stop of the command has got. CONT resets it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Suspension {
    None,
    /// redlockd's job has got Ctrl-Z, and redlockd has passed it on to the command.
    Forwarded,
    /// Only the command has got Ctrl-Z.
    Witnessed {
        at: Instant,
    },
    /// The command has stopped. The rest of its group may still run.
    CommandStopped {
        at: Instant,
        next_check: Instant,
    },
}

impl Suspension {
    /// Completes when [`Running::advance_suspension`] is due.
    pub(super) async fn due(self) {
        match self {
            Self::None | Self::Forwarded => std::future::pending().await,
            Self::Witnessed { at } => sleep_until(at + COMMAND_TIMEOUT).await,
            Self::CommandStopped { next_check, .. } => sleep_until(next_check).await,
        }
    }

    /// Records a Ctrl-Z, unless the command is already expected to stop.
    pub(super) fn begin(&mut self, state: Self) {
        if matches!(self, Self::None | Self::Forwarded) {
            *self = state;
        }
    }
}

impl Running {
    /// Handles a stop of the command by `signal`.
    pub(super) fn on_stopped(&mut self, signal: Signal) {
        if matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU) && self.lend_terminal() {
            return self.signal_own_group(Signal::SIGCONT);
        }
        let Some(terminal) = &self.terminal else {
            return;
        };
        // `su` responds to Ctrl-Z with STOP. In the background, STOP otherwise comes from another
        // process, which will continue the command.
        let is_awaited = self.suspension == Suspension::Forwarded && !terminal.is_in_script();
        if signal != Signal::SIGSTOP || is_awaited || terminal.take_back(self.group.leader) {
            let at = Instant::now();
            self.suspension = Suspension::CommandStopped { at, next_check: at };
        }
    }

    /// Returns [`Event::Stopped`] once redlockd should stop too.
    pub(super) fn advance_suspension(&mut self) -> Option<Event> {
        match std::mem::replace(&mut self.suspension, Suspension::None) {
            Suspension::None | Suspension::Forwarded => {}
            Suspension::Witnessed { .. } => {
                // An interactive shell would have left the script's group, and needs the terminal.
                let may_be_shell = system::may_control_jobs(self.group.leader)
                    && !self.group.scan_for_nested_lock();
                if !may_be_shell || self.group.scan_for_stopped() {
                    self.stop_script();
                }
            }
            Suspension::CommandStopped { at, .. } => {
                let witness = self.witness.as_ref().map(Witness::id);
                if at.elapsed() >= GROUP_TIMEOUT || !self.group.scan_for_stopping(witness) {
                    return Some(Event::Stopped);
                }
                let next_check = Instant::now() + POLL_INTERVAL;
                self.suspension = Suspension::CommandStopped { at, next_check };
            }
        }
        None
    }

    /// Passes on a Ctrl-Z that came just before the command exited.
    pub(super) fn finish_suspension(&mut self) {
        if let Suspension::Witnessed { .. } = self.suspension {
            self.stop_script();
        }
    }

    /// Passes Ctrl-Z on to the calling script, which would have got it without redlockd. The command
    /// has not stopped, so redlockd keeps running and renews the lease.
    fn stop_script(&mut self) {
        if self
            .terminal
            .as_ref()
            .is_some_and(Terminal::has_job_control)
        {
            self.echoes.add(Signal::SIGTSTP);
            signal_job(Signal::SIGTSTP);
        } else if self.status.is_none() {
            self.resume();
        }
    }

    /// Stops the rest of the command and then redlockd, and returns when both may continue. The
    /// command is still stopped then. Returns at once if no shell could continue them.
    pub(crate) async fn suspend(&mut self, signals: &mut Signals) {
        let Some(terminal) = self.terminal.as_ref().filter(|tty| tty.has_job_control()) else {
            return;
        };
        terminal.take_back(self.group.leader);
        self.group.stop();
        // An enclosing `redlockd lock` may have stopped first, and `fg` may have come already.
        let continued = timeout(Duration::from_millis(1), self.wait_for_cont(signals)).await;
        if continued.is_err() && self.terminal.as_ref().is_some_and(Terminal::stop_job) {
            self.wait_for_cont(signals).await;
        }
        self.wait_for_witness().await;
    }

    /// Lets the witness catch up. It may have been stopped while it reported Ctrl-Z, and after
    /// [`Running::resume`] that report would stop the script again.
    async fn wait_for_witness(&mut self) {
        self.witness.iter().for_each(Witness::resume);
        while let Some(witness) = &self.witness
            && let Ok(Some(witnessed)) = timeout(WITNESS_TIMEOUT, witness.next()).await
            && witnessed.signal != Signal::SIGCONT
        {
            self.on_witnessed(witnessed);
        }
    }

    /// Forwards signals until CONT arrives. Cancel safe.
    async fn wait_for_cont(&mut self, signals: &mut Signals) {
        loop {
            match signals.next().await {
                Signal::SIGCONT => return,
                other => self.forward(other),
            }
        }
    }

    /// Continues the command after [`Running::suspend`].
    pub(crate) fn resume(&mut self) {
        // An unread report of the last Ctrl-Z would stop the script again.
        while let Some(witness) = &self.witness
            && let Some(witnessed) = witness.next().now_or_never().flatten()
        {
            self.on_witnessed(witnessed);
        }
        self.forward(Signal::SIGCONT);
    }
}
