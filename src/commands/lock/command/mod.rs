//! The command that runs under the lock, with all processes that it starts.

mod exec;
mod suspension;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::OptionFuture;
use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::exec::missing_interpreter;
use self::suspension::Suspension;
use super::group::{Group, is_termination};
use super::report;
use super::terminal::{Terminal, signal_job};
use super::watchdog::Watchdog;
use super::witness::{Witness, Witnessed};
use crate::commands::signals::{Signals, ignore_background_stops};
use crate::protocol::LockKey;
use crate::system::{self, Children};

/// How often the group is checked after the command has exited. Its members need not be children
/// of redlockd, so their exit may send no SIGCHLD.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the kernel may take to end the processes that got KILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// A command in a process group of its own, so that a signal also reaches what a shell has started.
pub(crate) struct Running {
    child: Child,
    /// Set when the command has exited. The rest of its group may still run.
    status: Option<ExitStatus>,
    group: Group,
    order: Order,
    watchdog: Option<Watchdog>,
    terminal: Option<Terminal>,
    witness: Option<Witness>,
    /// The signals of the terminal that the command has got.
    witnessed: SigSet,
    /// Whether `witnessed` is complete. Set when the command has exited.
    had_witness: bool,
    suspension: Suspension,
    /// The signals that redlockd has sent to its own job, and has yet to receive.
    echoes: SigSet,
    /// The signals that redlockd has sent to end the command.
    sent: SigSet,
    /// The members of the group when it last got TERM. `None` if it has got none.
    terminated: Option<BTreeSet<Pid>>,
    /// Arrives when a child of redlockd exits, stops or continues.
    child_signals: unix::Signal,
    key: LockKey,
    /// Whether the user was told that the command runs as another user.
    has_reported_other_user: bool,
    /// Why redlockd cannot adopt orphans. It then cannot find them either.
    adoption_error: Option<Errno>,
}

/// Which processes receive termination signals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    WholeGroup,
    /// Only the command. The rest of the group gets TERM when the command has exited.
    CommandFirst,
}

/// The reason why [`Running::supervise`] returns.
pub(crate) enum Event {
    /// The command has ended with this exit code.
    Exited(u8),
    /// Ctrl-C has ended the command.
    Interrupted(Interrupted),
    /// The command was stopped, such as by Ctrl-Z.
    Stopped,
}

/// Who has received Ctrl-C.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interrupted {
    /// Only the command, because it was in the foreground.
    Command,
    /// The whole job of redlockd, such as the script that started it.
    Job,
}

impl Running {
    /// Starts `command` with additional environment variables.
    pub(crate) fn start(
        key: &LockKey,
        command: &[OsString],
        environment: &[(&str, String)],
        order: Order,
    ) -> io::Result<Self> {
        let child_signals = unix::signal(SignalKind::child())?;
        // Process 1 adopts all orphans anyway.
        let adoption_error = system::adopt_orphans()
            .err()
            .filter(|_| std::process::id() != 1);
        // Before the watchdog starts, because this costs nothing while redlockd has no child.
        let mut unrelated = Group::existing();
        let mut watchdog = Watchdog::start();
        unrelated.extend(watchdog.as_ref().map(Watchdog::group));
        let mut variables: BTreeMap<_, _> = std::env::vars_os().collect();
        variables.remove(OsStr::new("REDLOCKD_TOKEN"));
        for (name, value) in environment {
            variables.insert(name.into(), value.into());
        }
        let program = exec::command(command, &variables, |program| {
            if let Ok(Err(error)) = watchdog.as_ref().map(|watchdog| watchdog.watch(program)) {
                watchdog = Err(error);
            }
        })?;
        let mut program = Command::from(program);
        // In case redlockd panics.
        program.process_group(0).kill_on_drop(true);
        let child = match program.spawn() {
            Ok(child) => child,
            Err(error) => {
                // The failed child has reported its process id, which the kernel may now reuse.
                watchdog.into_iter().for_each(Watchdog::dismiss);
                return Err(error);
            }
        };
        // If redlockd were stopped now, the command would outlast its lease.
        ignore_background_stops();
        let id = child.id();
        let id = id.ok_or_else(|| io::Error::other("it has no process id"))?;
        let group = Group::new(Pid::from_raw(id as i32), unrelated);
        // When process 1 dies, the kernel kills all others.
        if let Err(error) = &watchdog
            && std::process::id() != 1
        {
            let effect = "the command will keep running if redlockd is killed";
            report(key, format!("cannot run /bin/sh, so {effect}: {error}"));
        }
        let mut running = Self {
            child,
            status: None,
            group,
            order,
            watchdog: watchdog.ok(),
            terminal: Terminal::open(),
            witness: None,
            witnessed: SigSet::empty(),
            had_witness: false,
            suspension: Suspension::None,
            echoes: SigSet::empty(),
            sent: SigSet::empty(),
            terminated: None,
            child_signals,
            key: key.clone(),
            has_reported_other_user: false,
            adoption_error,
        };
        if running
            .terminal
            .as_ref()
            .is_some_and(Terminal::is_for_command)
        {
            // The command is stopped meanwhile, so that it does not find itself in the background.
            // CONT also reaches a child that has read already, whose stop is not reported here.
            if system::signal_group(running.group.leader, Signal::SIGSTOP).is_ok() {
                running.wait_until_stopped();
            }
            // After the wait, because CONT discards a Ctrl-Z that has reached the command.
            running.lend_terminal();
            let _ = system::signal_group(running.group.leader, Signal::SIGCONT);
        }
        Ok(running)
    }

    /// Gives the command 100 ms to stop. If STOP and CONT both arrive while it forks, Linux passes
    /// only STOP on to its child. A command inside `vfork`, or of another user, may never stop.
    fn wait_until_stopped(&mut self) {
        for _ in 0..100 {
            if !matches!(self.child.try_wait(), Ok(None)) || self.stopped_by().is_some() {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Brings the command to the foreground if redlockd is there. Returns whether it is there now.
    fn lend_terminal(&mut self) -> bool {
        let leader = self.group.leader;
        let Some(terminal) = &self.terminal else {
            return false;
        };
        // The witness comes first, or it could miss a Ctrl-C.
        if self.witness.is_none() && self.status.is_none() && terminal.is_own() {
            self.witness = Witness::start(leader).ok();
        }
        terminal.lend(leader)
    }

    /// Passes signals on to the command, and lends it the terminal when it wants to use it.
    ///
    /// A command that was told to end counts as ended only when its whole group has. One that exits
    /// by itself may leave a daemon behind. Cancel safe.
    pub(crate) async fn supervise(&mut self, signals: &mut Signals) -> Event {
        loop {
            if let Some(status) = self.status
                && !(self.was_told_to_end(status) && self.group.scan_for_survivors())
            {
                return self.event_of(status);
            }
            let witnessed = OptionFuture::from(self.witness.as_ref().map(Witness::next));
            tokio::select! {
                // A TERM that arrives together with the exit still has to reach the group.
                biased;
                signal = signals.next() => self.on_signal(signal),
                Some(Some(signal)) = witnessed => self.on_witnessed(signal),
                status = self.child.wait(), if self.status.is_none() => self.on_exit(status),
                _ = self.child_signals.recv() => {
                    self.reap_orphans();
                    if let Some(signal) = self.stopped_by() {
                        self.on_stopped(signal);
                    }
                }
                () = self.suspension.due() => {
                    if let Some(event) = self.advance_suspension() {
                        return event;
                    }
                }
                () = sleep(POLL_INTERVAL), if self.status.is_some() => {}
            }
        }
    }

    /// Ends the whole group: with TERM, and with KILL when `grace_left` returns zero. Returns
    /// whether all its processes have ended.
    pub(crate) async fn end(&mut self, mut grace_left: impl FnMut() -> Duration) -> bool {
        // A stopped command must not run again if it is too late for TERM.
        if !grace_left().is_zero() {
            self.forward(Signal::SIGTERM);
            self.signal_group(Signal::SIGCONT);
        }
        // Timers stand still while the machine is suspended, so the time left is read again.
        while !grace_left().is_zero() {
            let step = grace_left().min(POLL_INTERVAL);
            if timeout(step, self.wait_for_group()).await.is_ok() {
                return true;
            }
        }
        // Stop the work first, because the scan for other groups can outlast the lease. KILL must
        // follow the scan: once its parent is dead, a session looks like that of a daemon.
        self.signal_own_group(Signal::SIGSTOP);
        self.signal_group(Signal::SIGKILL);
        // A command that redlockd may not kill keeps redlockd waiting until it exits.
        let _ = self.child.wait().await;
        let has_ended = timeout(KILL_TIMEOUT, self.wait_for_group()).await.is_ok();
        if !has_ended {
            // A process that was started with sudo may outlive its shell. Signalling again fails
            // with EPERM then, which warns the user.
            self.signal_group(Signal::SIGKILL);
        }
        has_ended
    }

    /// Takes the terminal back, and leaves alone whatever remains of the group.
    pub(crate) fn finish(mut self) {
        if let Some(terminal) = &self.terminal {
            terminal.take_back(self.group.leader);
        }
        self.finish_suspension();
        if let Some(watchdog) = self.watchdog.take() {
            watchdog.dismiss();
        }
        // Not earlier, because a write that blocks must not delay KILL.
        if let Some(error) = self.adoption_error
            && self
                .status
                .is_some_and(|status| self.was_told_to_end(status))
        {
            let effect = "detached steps of the job may keep running without the lock";
            let cause = format!("the kernel refuses PR_SET_CHILD_SUBREAPER ({error})");
            let advice = "allow that call, or upgrade the sandbox";
            report(&self.key, format!("{effect}, because {cause}: {advice}"));
        }
    }

    async fn wait_for_group(&mut self) {
        if self.status.is_none() {
            let status = self.child.wait().await;
            self.on_exit(status);
        }
        self.reap_orphans();
        while self.group.scan_for_survivors() {
            let _ = timeout(POLL_INTERVAL, self.child_signals.recv()).await;
            self.reap_orphans();
        }
    }

    fn on_signal(&mut self, signal: Signal) {
        if self.echoes.contains(signal) {
            return self.echoes.remove(signal);
        }
        self.forward(signal);
        // A child of the command may be stopped because it has read in the background.
        if self.terminal.is_some() && matches!(signal, Signal::SIGINT | Signal::SIGTERM) {
            self.signal_own_group(Signal::SIGCONT);
        }
    }

    /// Passes Ctrl-C or Ctrl-\ on to redlockd's own job, which would have got it without redlockd.
    /// Ctrl-Z waits for [`Self::advance_suspension`].
    fn on_witnessed(&mut self, Witnessed { signal, sender }: Witnessed) {
        if signal == Signal::SIGCONT {
            return;
        }
        // `timeout` signals its own group. A nested `redlockd lock` does so to pass Ctrl-C on.
        let has_died = self.status.and_then(|status| status.signal()) == Some(signal as i32);
        let is_own_signal =
            sender == self.group.leader && !has_died && !self.group.scan_for_nested_lock();
        if is_own_signal || sender == Pid::this() || system::is_ignored(signal) {
            return;
        }
        if signal == Signal::SIGTSTP {
            let at = Instant::now();
            return self.suspension.begin(Suspension::Witnessed { at });
        }
        if is_termination(signal) {
            self.forget_reloads();
        }
        self.witnessed.add(signal);
        // After Ctrl-C, `su` runs for two more seconds.
        self.group.note_sessions();
        if signal != Signal::SIGHUP {
            self.echoes.add(signal);
            signal_job(signal);
        }
    }

    fn forward(&mut self, signal: Signal) {
        if signal == Signal::SIGTSTP {
            self.suspension.begin(Suspension::Forwarded);
        }
        if signal == Signal::SIGCONT {
            self.watchdog.iter_mut().for_each(Watchdog::resume);
            self.lend_terminal();
        }
        if matches!(signal, Signal::SIGTSTP | Signal::SIGCONT) {
            return self.signal_group(signal);
        }
        if is_termination(signal) {
            self.forget_reloads();
        }
        self.sent.add(signal);
        if self.order == Order::CommandFirst && self.status.is_none() {
            self.group.note_sessions();
            self.report_if_forbidden(kill(self.group.leader, signal));
        } else if matches!(signal, Signal::SIGHUP | Signal::SIGUSR1 | Signal::SIGUSR2) {
            self.group.note_sessions();
            // A supervisor reloads or reopens its logs on these signals. Its workers would die.
            self.signal_own_group(signal);
        } else {
            self.signal_group(signal);
        }
    }

    /// Forgets the sessions that HUP or a user signal has noted, unless the job is being ended.
    fn forget_reloads(&mut self) {
        if self.status.is_none() && !(self.sent | self.witnessed).iter().any(is_termination) {
            self.group.forget_entrusted();
        }
    }

    /// Makes sure that the rest of the group gets TERM, if the command was told to end.
    fn on_exit(&mut self, status: io::Result<ExitStatus>) {
        let status = status.unwrap_or(ExitStatus::from_raw(i32::from(u8::MAX) << 8));
        let has_died_of = |signal: Signal| status.signal() == Some(signal as i32);
        if !(self.sent | self.witnessed).iter().any(has_died_of) {
            self.forget_reloads();
        }
        self.status = Some(status);
        if let Some(signals) = self.witness.take().map(Witness::dismiss) {
            self.had_witness = true;
            signals
                .into_iter()
                .for_each(|signal| self.on_witnessed(signal));
        }
        self.reap_orphans();
        if !self.was_told_to_end(status) {
            return;
        }
        match &self.terminated {
            Some(signalled) => self.group.terminate_newcomers(signalled),
            None => self.signal_group(Signal::SIGTERM),
        }
        // A stopped process would never handle its TERM.
        self.signal_group(Signal::SIGCONT);
    }

    /// Returns whether the command was interrupted or has died of a signal. One that handles HUP or
    /// a user signal and then succeeds has exited by itself.
    fn was_told_to_end(&self, status: ExitStatus) -> bool {
        let ends_it = |signal| !status.success() || is_termination(signal);
        status.signal().is_some() || self.sent.iter().chain(self.witnessed.iter()).any(ends_it)
    }

    fn event_of(&self, status: ExitStatus) -> Event {
        let has_died = status.signal() == Some(Signal::SIGINT as i32);
        if has_died && (self.sent | self.witnessed).contains(Signal::SIGINT) {
            return Event::Interrupted(Interrupted::Job);
        }
        let take_back = |terminal: &Terminal| terminal.take_back(self.group.leader);
        if has_died && !self.had_witness && self.terminal.as_ref().is_some_and(take_back) {
            return Event::Interrupted(Interrupted::Command);
        }
        Event::Exited(code_of(status))
    }

    /// Reaps adopted processes, so that they do not stay as zombies.
    fn reap_orphans(&self) {
        // The exit status of the command itself is left to `self.child`.
        system::reap_orphans(self.status.is_none().then_some(self.group.leader));
    }

    /// Returns the signal that has stopped the command, or what remains of it, since the last call.
    fn stopped_by(&self) -> Option<Signal> {
        system::stop_signal(match self.status {
            None => Children::WithId(self.group.leader),
            Some(_) => Children::InGroup(self.group.leader),
        })
    }

    fn signal_group(&mut self, signal: Signal) {
        if signal == Signal::SIGTERM {
            self.terminated = Some(self.group.snapshot());
        }
        // The others come first, while a nested `redlockd lock` is still their parent.
        let result = self.group.signal_others(signal);
        self.report_if_forbidden(result);
        self.signal_own_group(signal);
    }

    /// Signals the command's process group, and not those that its descendants have made.
    fn signal_own_group(&mut self, signal: Signal) {
        if signal == Signal::SIGCONT {
            self.suspension = Suspension::None;
        }
        self.report_if_forbidden(system::signal_group(self.group.leader, signal));
    }

    /// Tells the user once if a signal was not allowed. Another error means that its target is
    /// gone.
    fn report_if_forbidden(&mut self, result: nix::Result<()>) {
        if result == Err(Errno::EPERM)
            && !std::mem::replace(&mut self.has_reported_other_user, true)
        {
            report(
                &self.key,
                "the command runs as another user, so it cannot be terminated, and may keep running without the lock: start redlockd as that user (sudo redlockd lock …)",
            );
        }
    }
}

/// Returns the exit code as a shell does: 128 + n after signal n.
fn code_of(status: ExitStatus) -> u8 {
    let by_signal = || status.signal().map(|signal| 128 + signal);
    let code = status.code().or_else(by_signal).unwrap_or(u8::MAX.into());
    u8::try_from(code).unwrap_or(u8::MAX)
}
