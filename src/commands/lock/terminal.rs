//! Job control: the terminal, and which process group may read from it.

use std::fs::File;
use std::io::IsTerminal;

use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill};
use nix::unistd::{Pid, getpgid, getpgrp, getsid, tcgetpgrp, tcsetpgrp};

use super::group::follows_child;
use crate::system::{self, Program};

/// The caller's process group, as a target of `kill`. In a container the id of that group can be 1,
/// which `killpg` takes for all processes.
const OWN_GROUP: Pid = Pid::from_raw(0);

/// The controlling terminal. Only its foreground process group can read from it.
pub(crate) struct Terminal {
    tty: File,
    own_group: Pid,
}

/// Sends a signal of the keyboard to the processes of redlockd's job, such as the script that
/// started it. They did not receive it, because the command was in the foreground.
pub(crate) fn signal_job(signal: Signal) {
    let _ = kill(OWN_GROUP, signal);
}

impl Terminal {
    /// Returns `None` if there is no controlling terminal, as under cron or systemd.
    pub(crate) fn open() -> Option<Self> {
        Some(Self {
            tty: File::open("/dev/tty").ok()?,
            own_group: getpgrp(),
        })
    }

    /// Returns whether the command should be in the foreground from the start. If only one of its
    /// input and output is a terminal, another program of the pipeline may need it, such as a
    /// pager.
    pub(crate) fn is_for_command(&self) -> bool {
        std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
    }

    /// Returns whether redlockd is in the foreground.
    pub(crate) fn is_own(&self) -> bool {
        tcgetpgrp(&self.tty) == Ok(self.own_group)
    }

    /// Makes `group` the foreground group if redlockd is in the foreground. Returns whether `group`
    /// is in the foreground now.
    pub(crate) fn lend(&self, group: Pid) -> bool {
        match tcgetpgrp(&self.tty) {
            Ok(foreground) if foreground == self.own_group => self.set_foreground(group),
            Ok(foreground) => foreground == group,
            Err(_) => false,
        }
    }

    /// Makes redlockd the foreground group if `group` is. Returns whether it was.
    pub(crate) fn take_back(&self, group: Pid) -> bool {
        tcgetpgrp(&self.tty) == Ok(group) && self.set_foreground(self.own_group)
    }

    fn set_foreground(&self, group: Pid) -> bool {
        // The kernel stops a background process that calls tcsetpgrp, unless it blocks SIGTTOU.
        let mut blocked = SigSet::empty();
        blocked.add(Signal::SIGTTOU);
        let Ok(before) = blocked.thread_swap_mask(SigmaskHow::SIG_BLOCK) else {
            return false;
        };
        let result = tcsetpgrp(&self.tty, group);
        let _ = before.thread_set_mask();
        result.is_ok()
    }

    /// Returns whether a shell could continue redlockd after a stop. The process group of a session
    /// leader is not a job, and after a hangup the shell is gone.
    pub(crate) fn has_job_control(&self) -> bool {
        getsid(None).is_ok_and(|session| session != self.own_group) && tcgetpgrp(&self.tty).is_ok()
    }

    /// Returns whether the parent of redlockd belongs to its job, and so gets Ctrl-Z with it.
    /// Otherwise the parent waits for redlockd to stop.
    pub(crate) fn is_in_script(&self) -> bool {
        getpgid(Some(Pid::parent())) == Ok(self.own_group)
    }

    /// Stops redlockd and the other processes of its job, as Ctrl-Z does. Returns false if no shell
    /// could continue them.
    pub(crate) fn stop_job(&self) -> bool {
        let members = system::group_members(self.own_group);
        if !self.has_job_control() {
            return false;
        }
        let signal_for = |id: &Pid| match members[id].program {
            // Another `redlockd lock` has to stop its command first.
            Program::Redlockd => Some(Signal::SIGTSTP),
            _ if follows_child(&members, *id) => None,
            _ => Some(Signal::SIGSTOP),
        };
        let others = || members.keys().filter(|id| **id != Pid::this());
        if others().all(|id| signal_for(id) == Some(Signal::SIGSTOP)) {
            return kill(OWN_GROUP, Signal::SIGSTOP).is_ok();
        }
        for id in others() {
            let _ = kill(*id, signal_for(id));
        }
        kill(Pid::this(), Signal::SIGSTOP).is_ok()
    }
}
