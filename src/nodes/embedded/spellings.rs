//! Locks that an earlier version stored under another spelling of their names.
//!
//! Their holders may use either spelling until their leases end, and others are refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::protocol::node::{Acquire, Command, Record, State};
use crate::protocol::{LeaseHash, LockKey};

/// Maps a key in its current spelling to the spellings under which it is stored.
#[derive(Default)]
pub(crate) struct Spellings(BTreeMap<LockKey, Vec<LockKey>>);

impl Spellings {
    pub(crate) fn from_state(state: &State) -> Self {
        let mut stored = BTreeMap::<_, Vec<_>>::new();
        for key in state.locks() {
            if let Some(folded) = key.folded().filter(|folded| folded != key) {
                stored.entry(folded).or_default().push(key.clone());
            }
        }
        Self(stored)
    }

    /// Rewrites the keys of a command to the spellings under which `state` stores them.
    pub(crate) fn as_stored(
        &self,
        state: &State,
        now_ms: u64,
        command: &Arc<Command>,
    ) -> Arc<Command> {
        if self.0.is_empty() {
            return Arc::clone(command);
        }
        let mut command = Command::clone(command);
        let (key, members, lease) = match &mut command {
            Command::Acquire(Acquire {
                key,
                members,
                lease,
                ..
            })
            | Command::Extend {
                key,
                members,
                lease,
                ..
            } => (key, Some(members), Some(*lease)),
            Command::Release {
                key,
                members,
                lease,
                ..
            } => (key, Some(members), *lease),
            Command::Cancel { key, lease, .. }
            | Command::Prepare { key, lease, .. }
            | Command::Restore { key, lease, .. } => (key, None, Some(*lease)),
            Command::Inspect { key } | Command::Learn { key, .. } => (key, None, None),
            Command::View { keys } | Command::Has { keys } => {
                let stored = |key| self.stored(state, now_ms, key, None).clone();
                *keys = keys.iter().map(stored).collect();
                return command.into();
            }
            Command::Rejoin { .. } | Command::Scan { .. } => return command.into(),
        };
        *key = self.stored(state, now_ms, key, lease).clone();
        if let Some(members) = members {
            let stored = |key| self.stored(state, now_ms, key, lease).clone();
            let mut keys: Vec<_> = members.iter().map(stored).collect();
            keys.sort_unstable();
            *members = keys.into();
        }
        command.into()
    }

    /// Returns the key under which a lease holds the lock, or else one under which any lease does.
    fn stored<'a>(
        &'a self,
        state: &State,
        now_ms: u64,
        key: &'a LockKey,
        lease: Option<LeaseHash>,
    ) -> &'a LockKey {
        let spellings = self.0.get(key).into_iter().flatten().chain([key]);
        let is_held = |key: &&LockKey| {
            let lock = state.lock(key);
            lock.is_some_and(|(_, expires_ms)| now_ms <= expires_ms)
        };
        let is_held_by = |key: &&LockKey| match (state.lock(key), lease) {
            (Some((Record::Exclusive(record), _)), Some(lease)) => record.lease == lease,
            (Some((Record::Shared(shared), _)), Some(lease)) => shared.holders.contains_key(&lease),
            _ => false,
        };
        let mut held = spellings.filter(is_held);
        let any = held.clone().next();
        held.find(is_held_by).or(any).unwrap_or(key)
    }
}
