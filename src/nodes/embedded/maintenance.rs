//! [`Maintenance`] of an embedded node whose gateway is stopped.
//!
//! The lock on the file keeps gateways out, so a seal exists in memory only, and ends with this
//! process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use redb::Database;

use super::clock::NodeClock;
use super::file::{self, DataFile, EmbeddedError};
use super::{NAME, tables};
use crate::nodes::{Copies, Fault, Maintenance, Overwritten, ServerStatus};
use crate::protocol::node::{Marker, State};
use crate::protocol::reconfigure::Stored;
use crate::protocol::{CopyMargin, LockCopy, LockKey, given_up};

/// Direct access to the file of an embedded node.
pub(crate) struct EmbeddedMaintenance {
    path: PathBuf,
    open: Mutex<Option<Open>>,
}

struct Open {
    /// `None` if the locks were moved to Redis. `state` then has only the marker.
    database: Option<Database>,
    state: State,
    clock: NodeClock,
}

impl EmbeddedMaintenance {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self {
            path: file::path_in(data_dir),
            open: Mutex::default(),
        }
    }

    fn load(&self) -> Result<Open, EmbeddedError> {
        if let Some(marker) = file::moved_marker(&self.path) {
            let mut state = State::default();
            state.load_marker(Some(marker), 0);
            let (database, clock) = (None, NodeClock::new());
            return Ok(Open {
                database,
                state,
                clock,
            });
        }
        let (_, database) = DataFile::open(self.path.clone())?;
        let loaded = tables::load(&database);
        let (state, clock) = loaded.map_err(|error| EmbeddedError::database(&self.path, error))?;
        let database = Some(database);
        Ok(Open {
            database,
            state,
            clock,
        })
    }

    /// Returns the node, and opens its file if that has not been done yet.
    fn node(&self) -> Result<MappedMutexGuard<'_, Open>, Fault> {
        let mut open = self.open.lock();
        let node = match open.take() {
            Some(node) => node,
            None => self
                .load()
                .map_err(|error| match error {
                    EmbeddedError::InUse(path) => {
                        format!("a gateway has {} open; stop it first", path.display())
                    }
                    error => error.to_string(),
                })
                .map_err(Fault::Refused)?,
        };
        Ok(MutexGuard::map(open, |open| open.insert(node)))
    }

    /// Ends every lease, and lets the node vote after `wait`, when its old ballots have expired.
    pub(crate) fn give_up_leases(&self, margin: CopyMargin, wait: Duration) -> Result<(), Fault> {
        let mut node = self.node()?;
        let Open {
            database,
            state,
            clock,
        } = &mut *node;
        let (Some(database), Some(old)) = (database, state.marker().cloned()) else {
            return Err(Fault::Refused("it has no locks".into()));
        };
        let end = |(key, leases)| (key, given_up(&[leases], margin));
        let locks: Vec<_> = state.copies(clock.now_us()).into_iter().map(end).collect();
        // The clock of a restored file is behind the tokens that were granted after its backup.
        *clock = clock.clone().later(NodeClock::new());
        let now_us = clock.now_us();
        let marker = Marker {
            ready_at_ms: now_us / 1000 + wait.as_millis() as u64,
            ..old.clone()
        };
        state.switch(now_us, Some(&old), Some(&marker), None);
        state.overwrite(now_us, &marker, &locks);
        let changes = state.take_changes();
        let written = tables::write(database, state, clock, &changes);
        written.map_err(|error| Fault::Lost(EmbeddedError::database(&self.path, error).to_string()))
    }
}

#[async_trait]
impl Maintenance for EmbeddedMaintenance {
    async fn connect(&self) -> Result<(), Fault> {
        self.node().map(drop)
    }

    async fn status(&self) -> Result<ServerStatus, Fault> {
        let node = self.node()?;
        let marker = node.state.marker().cloned();
        let stored = Stored {
            // The file has every change, so a restart loses nothing.
            memory: marker
                .as_ref()
                .map(|marker| marker.run_id.clone())
                .unwrap_or_default(),
            marker,
            before: node.state.before().cloned(),
            takeover: None,
            now_us: node.clock.now_us(),
            high_water_us: node.state.high_water_us(),
        };
        let (run_id, database) = (NAME.to_owned(), 0);
        Ok(ServerStatus {
            run_id,
            database,
            stored,
        })
    }

    async fn copies(&self, _: &str, _: Option<&str>) -> Result<Copies, Fault> {
        let node = self.node()?;
        let now_us = node.clock.now_us();
        // The preview has stored names as callers spelled them.
        let fold = |key: &LockKey| key.folded().unwrap_or_else(|| key.clone());
        let mut locks = BTreeMap::<LockKey, Vec<_>>::new();
        for (key, mut leases) in node.state.copies(now_us) {
            for (_, copy) in &mut leases {
                let mut members: Vec<_> = copy.members.iter().map(fold).collect();
                members.sort_unstable();
                copy.members = members.into();
            }
            locks.entry(fold(&key)).or_default().extend(leases);
        }
        Ok(Copies {
            locks: locks.into_iter().collect(),
            now_us,
            ..Copies::default()
        })
    }

    /// Refuses, because locks only ever move away from an embedded node.
    async fn overwrite(&self, _: &Marker, _: &str, _: &[LockCopy]) -> Result<Overwritten, Fault> {
        Ok(Overwritten::Refused)
    }

    async fn switch(
        &self,
        expected: Option<&Marker>,
        marker: Option<&Marker>,
        before: Option<&Marker>,
    ) -> Result<bool, Fault> {
        let mut node = self.node()?;
        let retired = marker.filter(|marker| marker.is_retired());
        if let (true, Some(retired)) = (node.state.marker() == expected, retired) {
            let fault = |error| Fault::Lost(EmbeddedError::file(&self.path, error).to_string());
            file::retire(&self.path, retired).map_err(fault)?;
        }
        // The high-water mark stays as it is: it bounds the ballots that this node has accepted.
        Ok(node.state.switch(0, expected, marker, before))
    }
}
