//! The processes of the command: its group, and the groups that its descendants have made, as
//! `timeout` does. Signals them, and finds out whether any still runs.
//!
//! POSIX can only tell whether a group exists, and a zombie keeps it in existence. So this module
//! also lists the members, and relies on POSIX alone where that fails, such as without `/proc`.

use std::collections::{BTreeMap, BTreeSet};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp};

use crate::system::{self, Member};

/// The processes of a command, except daemons that have called `setsid`.
pub(crate) struct Group {
    /// The command, and the id of its process group.
    pub leader: Pid,
    /// The groups of the children that redlockd had before the command, and its own.
    unrelated: BTreeSet<Pid>,
}

impl Group {
    /// Returns the groups that do not belong to a command that starts after this call.
    pub(crate) fn existing() -> BTreeSet<Pid> {
        let groups = system::descendants()
            .into_values()
            .map(|member| member.group);
        groups.chain([getpgrp()]).collect()
    }

    pub(crate) fn new(leader: Pid, unrelated: BTreeSet<Pid>) -> Self {
        Self { leader, unrelated }
    }

    /// Returns whether a member has not exited yet, including one that redlockd may not signal.
    pub(crate) fn is_alive(&self) -> bool {
        let members = self.members();
        let is_unlisted = members.is_empty() && killpg(self.leader, None) != Err(Errno::ESRCH);
        // A process that forks and exits during one scan can hide its child from that scan.
        is_unlisted || members.values().any(|member| !member.is_zombie) || self.members() != members
    }

    /// Sends a signal to the groups other than the command's own. Fails with `EPERM` if one of them
    /// may not be signalled.
    pub(crate) fn signal_others(&self, signal: Signal) -> nix::Result<()> {
        let members = self.members();
        // A nested `redlockd lock` passes signals on, and its command must not get two.
        let is_reached = |id: &Pid| {
            signal == Signal::SIGKILL
                || !ancestors(&members, *id)
                    .skip(1)
                    .any(|of| members.get(&of).is_some_and(|of| of.is_same_program))
        };
        let reached = members
            .iter()
            .filter(|(id, member)| member.group != self.leader && is_reached(id));
        let groups: BTreeSet<_> = reached.map(|(_, member)| member.group).collect();
        let results = groups
            .into_iter()
            .map(|group| system::signal_group(group, signal));
        let forbidden = results
            .filter(|result| *result == Err(Errno::EPERM))
            .count();
        if forbidden > 0 {
            Err(Errno::EPERM)
        } else {
            Ok(())
        }
    }

    /// Returns the ids of the members.
    pub(crate) fn snapshot(&self) -> BTreeSet<Pid> {
        self.members().into_keys().collect()
    }

    /// Sends TERM to the members that were started after `signalled` got it.
    ///
    /// Many programs take a second TERM as the order to exit without cleaning up, so no process
    /// gets two. The children of a signalled process are spared too, because they do its cleanup.
    pub(crate) fn terminate_newcomers(&self, signalled: &BTreeSet<Pid>) {
        let members = self.members();
        for id in members.keys() {
            if !ancestors(&members, *id).any(|ancestor| signalled.contains(&ancestor)) {
                let _ = kill(*id, Signal::SIGTERM);
            }
        }
    }

    fn members(&self) -> BTreeMap<Pid, Member> {
        let mut members = system::descendants();
        members.retain(|_, member| !self.unrelated.contains(&member.group));
        members.extend(system::group_members(self.leader));
        members
    }
}

/// Returns a process and its ancestors, up to the first that is not a member.
fn ancestors(members: &BTreeMap<Pid, Member>, id: Pid) -> impl Iterator<Item = Pid> {
    let parent = |id: &Pid| members.get(id).map(|member| member.parent);
    std::iter::successors(Some(id), parent).take(members.len())
}
