//! Decides where the locks are.

use std::time::Duration;

use super::{Member, Request};

/// What is known about the embedded node in `data_dir` before its file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmbeddedUse {
    /// The caller knows that it has the locks.
    Certain,
    /// It was last used this long ago, and its leases last for at most `max_ttl`.
    Idle { time: Duration, max_ttl: Duration },
    /// A gateway with this `data_dir` has used Redis since.
    Superseded,
    /// A run has retired it. That commit may be unfinished.
    Moved,
}

impl Request {
    /// Returns whether the embedded node is the old list. `members` are the Redis nodes.
    ///
    /// A file in `data_dir` may be left over from a trial, so any other evidence outranks it.
    pub(crate) fn moves_from(&self, embedded: EmbeddedUse, members: &[Member]) -> bool {
        let former = self.before_early_gateway(members);
        let members = former.as_ref().map_or(members, |(former, _)| former);
        let is_older = |member: &Member| member.older_marker(self.agreement.generation).is_some();
        match embedded {
            EmbeddedUse::Certain => true,
            _ if self.old_list().is_some() || members.iter().any(is_older) => false,
            EmbeddedUse::Idle { time, max_ttl } => time < max_ttl.max(self.agreement.quarantine()),
            EmbeddedUse::Superseded => false,
            EmbeddedUse::Moved => true,
        }
    }
}
