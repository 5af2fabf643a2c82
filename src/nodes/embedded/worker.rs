//! The thread of the embedded node.
//!
//! It applies all queued batches, commits them in one transaction, and then responds. So
//! `kill -9` loses nothing that was acknowledged.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use redb::Database;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::{error, info};

use super::clock::NodeClock;
use super::file::{self, DataFile, EmbeddedError, PathState};
use super::spellings::Spellings;
use super::{EmbeddedNode, NAME, tables};
use crate::nodes::{Fault, NodeFacts, Probe};
use crate::protocol::node::disk::Durability;
use crate::protocol::node::{
    Agreement, BatchReply, Change, Command, Epoch, HandshakeRequest, State,
};

pub(crate) enum Job {
    Apply(Vec<Arc<Command>>, Responder<BatchReply>),
    Probe(Responder<Probe>),
}

pub(crate) type Responder<T> = oneshot::Sender<Result<T, Fault>>;

/// Why the node does not vote. Callers without permissions see it too, so only the log has the
/// path.
const MISSING: &str = "its file was removed or emptied, or its volume is missing: restore the same file, or restart the gateway and raise generation";

/// Owns the state and the database.
pub(crate) struct Worker {
    file: DataFile,
    /// `None` after an error. The next probe opens the database again.
    database: Option<Database>,
    state: State,
    spellings: Spellings,
    clock: NodeClock,
    agreement: Agreement,
    /// Whether a new node votes only after `max_ttl`.
    waits: bool,
    run_id: String,
    /// `None` while the node must not vote.
    epoch: Option<Epoch>,
    /// Whether the state on disk is [at rest](State::is_at_rest). The high-water mark then advances
    /// only in memory, until something else changes. The stored one is already above every token.
    is_at_rest: bool,
}

impl Worker {
    /// Opens or creates the node in `data_dir`. Also returns its clock.
    pub(crate) fn open(
        data_dir: &Path,
        agreement: Agreement,
        waits: bool,
        run_id: String,
    ) -> Result<(Self, NodeClock), EmbeddedError> {
        let (file, database, is_new) = DataFile::open_or_create(data_dir)?;
        if is_new {
            let path = std::path::absolute(&file.path).unwrap_or_else(|_| file.path.clone());
            info!(path = %path.display(), "the data directory is new, as expected on a first start. If a volume is missing instead, earlier locks are unknown: stop the gateway, mount the volume, and raise generation");
        }
        let loaded = tables::load(&database);
        let (state, clock) = loaded.map_err(|error| EmbeddedError::database(&file.path, error))?;
        let mut worker = Self {
            file,
            database: Some(database),
            spellings: Spellings::from_state(&state),
            state,
            clock: clock.clone(),
            agreement,
            waits,
            run_id,
            epoch: None,
            is_at_rest: false,
        };
        worker.state.adopt(agreement, worker.clock.now_us());
        Ok((worker, clock))
    }

    pub(crate) fn run(mut self, mut waiting: mpsc::Receiver<Job>) {
        while let Some(first) = waiting.blocking_recv() {
            let mut jobs = vec![first];
            while let Ok(next) = waiting.try_recv() {
                jobs.push(next);
            }
            self.run_jobs(jobs);
        }
    }

    /// Executes all jobs, commits them in one transaction, and then sends the responses.
    fn run_jobs(&mut self, jobs: Vec<Job>) {
        let started = Instant::now();
        let mut applied = Vec::new();
        let mut probed = Vec::new();
        for job in jobs {
            match job {
                Job::Apply(commands, responder) => applied.push((self.apply(&commands), responder)),
                Job::Probe(responder) => probed.push((self.probe(), responder)),
            }
        }
        let committed = self.commit();
        // Sending fails if the caller's deadline has passed.
        for (result, responder) in applied {
            let _ = responder.send(committed.clone().and(result));
        }
        for (result, responder) in probed {
            let result = committed.clone().and(result);
            let _ = responder.send(result.map(|probe| Probe {
                round_trip: started.elapsed(),
                ..probe
            }));
        }
    }

    fn apply(&mut self, commands: &[Arc<Command>]) -> Result<BatchReply, Fault> {
        let Some(epoch) = &self.epoch else {
            return Err(Fault::NotSent("the embedded node does not vote".into()));
        };
        let now_us = self.clock.now_us();
        let as_stored = |command| {
            self.spellings
                .as_stored(&self.state, now_us / 1000, command)
        };
        let commands: Vec<_> = commands.iter().map(as_stored).collect();
        let commands = commands.iter().map(|command| &**command);
        let answers = self.state.apply(now_us, epoch, self.agreement, commands);
        Ok(BatchReply { now_us, answers })
    }

    /// Repeats the handshake, if the file is still there.
    fn probe(&mut self) -> Result<Probe, Fault> {
        match self.file.path_state() {
            PathState::Same if self.database.is_some() => {}
            PathState::Same => drop(self.reopen()?),
            PathState::Missing => return Err(self.stop_voting(MISSING)),
            PathState::Other => self.use_other_file()?,
        }
        let now_us = self.clock.now_us();
        let request = HandshakeRequest {
            agreement: self.agreement,
            node: NAME.into(),
            fingerprint: self.run_id.clone(),
            reference_us: now_us,
            durability: Durability::Durable,
            confirmed: None,
            is_init: self.may_vote_at_once(now_us),
            shortest_quarantine: Duration::ZERO,
            reclaims: false,
        };
        let certified = self.state.handshake(now_us, &request).map_err(|refusal| {
            Fault::Refused(format!(
                "the embedded node refused the handshake: {refusal:?}"
            ))
        })?;
        let marker = certified.marker;
        let epoch = Epoch::from(&marker);
        self.epoch = Some(epoch.clone());
        let max_ttl_ms = self.agreement.max_ttl.as_millis() as u64;
        let left_ms = marker.ready_at_ms.saturating_sub(now_us / 1000);
        Ok(Probe {
            is_resumable: false,
            quarantine_left: Duration::from_millis(left_ms),
            epoch,
            is_complete: true,
            is_unused: marker.is_unused(now_us / 1000),
            round_trip: Duration::ZERO,
            facts: NodeFacts {
                run_id: self.run_id.clone(),
                has_new_data: marker.is_new && now_us / 1000 < marker.ready_at_ms + max_ttl_ms,
                ..EmbeddedNode::facts()
            },
        })
    }

    /// Returns whether the node may vote without a quarantine if it has never voted. The
    /// `vote-at-once` flag file allows this once.
    fn may_vote_at_once(&self, now_us: u64) -> bool {
        let marker = self.state.marker();
        let flag_file = file::vote_at_once_path(&self.file.path);
        if !flag_file.exists() {
            return marker.is_none() && !self.waits;
        }
        if marker.is_some_and(|marker| marker.ready_at_ms <= now_us / 1000) {
            let _ = std::fs::remove_file(flag_file);
        }
        true
    }

    /// Reloads the state from disk, because after an error the memory has uncommitted changes.
    /// Returns the file that was open before.
    fn reopen(&mut self) -> Result<DataFile, Fault> {
        let (file, database) = DataFile::open(self.file.path.clone()).map_err(disk_fault)?;
        (self.state, _) = tables::load(&database).map_err(disk_fault)?;
        self.spellings = Spellings::from_state(&self.state);
        self.state.adopt(self.agreement, self.clock.now_us());
        self.database = Some(database);
        self.is_at_rest = false;
        Ok(std::mem::replace(&mut self.file, file))
    }

    /// Switches to the file that is at the path now. That file lacks the leases that this process
    /// has granted, so the node is quarantined until every lease has expired.
    fn use_other_file(&mut self) -> Result<(), Fault> {
        let reason = "its data file was replaced: it votes when every lease has expired";
        self.stop_voting(reason);
        let own = self.reopen()?;
        self.state.distrust(self.clock.now_us());
        // This process may have granted locks, so even an unused file needs the quarantine.
        self.waits = true;
        // If the quarantine is not on disk, the next probe has to start it again.
        self.commit().inspect_err(|_| self.file = own)
    }

    fn stop_voting(&mut self, reason: &str) -> Fault {
        if self.epoch.take().is_some() {
            let path = std::path::absolute(&self.file.path).unwrap_or_default();
            error!(path = %path.display(), "the embedded node stops voting: {reason}");
        }
        Fault::Refused(reason.to_owned())
    }

    /// Writes all changes to disk. After an error the node does not vote until a probe has opened
    /// the database again.
    fn commit(&mut self) -> Result<(), Fault> {
        let mut changes = self.state.take_changes();
        if changes.is_empty() {
            return Ok(());
        }
        if self.is_at_rest {
            // Other commands tell a live node by the time of its file.
            if changes.iter().eq([&Change::HighWater]) && self.file.touch().is_ok() {
                return Ok(());
            }
            changes.insert(Change::HighWater);
        }
        let Some(database) = &self.database else {
            return Err(Fault::NotSent("the disk failed".into()));
        };
        let written = tables::write(database, &self.state, &self.clock, &changes);
        self.is_at_rest = written.is_ok() && self.state.is_at_rest();
        if written.is_ok() && self.file.path_state() != PathState::Same {
            // Another gateway may already grant the same locks.
            self.stop_voting(MISSING);
            return Err(Fault::Lost(MISSING.into()));
        }
        written.map_err(|error| {
            error!(%error, "cannot write to the data directory");
            self.database = None;
            self.epoch = None;
            Fault::Lost(format!("the disk failed: {error}"))
        })
    }
}

/// Describes a file that cannot be used, without its path or the name of a lock, because `/readyz`
/// shows this to everybody.
fn disk_fault(_: impl std::error::Error) -> Fault {
    Fault::NotSent("its file cannot be used: redlockd doctor says why".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::node::ClusterHash;
    use crate::protocol::{Ballot, LockKey};

    const DAY_US: u64 = 24 * 3600 * 1_000_000;

    /// Lets time pass, and probes. Returns whether the high-water mark on disk is the present one.
    fn is_stored_after(worker: &mut Worker, micros: u64) -> bool {
        worker.clock = NodeClock::resumed(None, worker.clock.now_us() + micros);
        worker.probe().unwrap();
        worker.commit().unwrap();
        is_stored(worker)
    }

    fn is_stored(worker: &Worker) -> bool {
        let (stored, _) = tables::load(worker.database.as_ref().unwrap()).unwrap();
        stored.high_water_us() == worker.state.high_water_us()
    }

    #[test]
    fn the_high_water_mark_is_stored_with_a_fence_and_until_that_has_expired() {
        let directory = tempfile::tempdir().unwrap();
        let hour = Duration::from_secs(3600);
        let agreement = Agreement {
            generation: 1,
            max_ttl: hour,
            window: hour,
            cluster: ClusterHash::of([], ""),
        };
        let waits = true;
        let (worker, _) =
            &mut Worker::open(directory.path(), agreement, waits, "ab".into()).unwrap();
        let steps = [1000, 1000, DAY_US, DAY_US];
        // The same holds for the first quarantine.
        assert_eq!(
            steps.map(|step| is_stored_after(worker, step)),
            [true, true, true, false]
        );

        // Right after a probe, a batch does not move the mark itself.
        worker.probe().unwrap();
        worker.commit().unwrap();
        let up_to = Ballot::from_micros(worker.clock.now_us());
        let release = Command::Release {
            key: LockKey::new("k").unwrap(),
            lease: None,
            members: [].into(),
            up_to,
        };
        worker.apply(&[Arc::new(release)]).unwrap();
        worker.commit().unwrap();
        assert!(is_stored(worker));
        assert_eq!(
            steps.map(|step| is_stored_after(worker, step)),
            [true, true, true, false]
        );
    }
}
