//! What a node does for `redlockd reconfigure` and `redlockd init --give-up-leases`: it replaces
//! its marker, and replaces its locks while it does not vote.

use std::time::Duration;

use super::{Batch, Change, Marker, Record, State, Takeover};
use crate::protocol::{Abstention, LearnedLease, LeaseCopy, LockCopy, Mode, Slot};

impl Marker {
    /// Returns whether the run that wrote `seal` has committed this marker.
    pub(crate) fn commits(&self, seal: &Self) -> bool {
        seal.is_sealed()
            && !self.is_sealed()
            && self.ready_at_ms == seal.ready_at_ms
            && self.agreement.generation == seal.agreement.generation
    }
}

impl Record {
    /// Returns the leases in a record that expires after `left`.
    pub(crate) fn leases(self, left: Duration, now_ms: u64) -> Vec<LearnedLease> {
        let shared = match self {
            Self::Exclusive(record) => {
                return vec![(record.lease, LeaseCopy::of(record, Mode::Exclusive, left))];
            }
            Self::Shared(shared) => shared,
        };
        let limit = shared.limit;
        let mut leases = Vec::new();
        for (lease, holder) in shared.holders {
            let mode = match holder.slot {
                0 => Mode::Shared,
                number => Mode::Slot(Slot { number, limit }),
            };
            if now_ms < holder.expires_ms {
                let left = Duration::from_millis(holder.expires_ms - now_ms);
                leases.push((lease, LeaseCopy::of(holder.record, mode, left)));
            }
        }
        leases
    }
}

impl State {
    /// Returns the marker that the node had before it was sealed.
    pub fn before(&self) -> Option<&Marker> {
        self.before.as_ref()
    }

    /// Returns the latest handshake that has replaced the marker of an older generation.
    pub fn takeover(&self) -> Option<&Takeover> {
        self.takeover.as_ref()
    }

    /// Replaces the marker, and the one from before the seal. Returns false and changes nothing if
    /// the marker is not the `expected` one.
    pub fn switch(
        &mut self,
        now_us: u64,
        expected: Option<&Marker>,
        marker: Option<&Marker>,
        before: Option<&Marker>,
    ) -> bool {
        if self.marker.as_ref() != expected {
            return false;
        }
        (self.marker, self.before) = (marker.cloned(), before.cloned());
        self.changes.insert(Change::Marker);
        // If the clock is ahead now and is set back later, the next handshake notices that.
        if self.high_water_us < now_us {
            self.set_high_water(now_us);
        }
        true
    }

    /// Returns every lock that has a record, whatever the state of the node.
    pub fn copies(&self, now_us: u64) -> Vec<LockCopy> {
        let now_ms = now_us / 1000;
        let live = self.locks.iter().filter(|(_, held)| now_ms < held.1);
        live.map(|(key, (record, expires_ms))| {
            let left = Duration::from_millis(expires_ms - now_ms);
            (key.clone(), record.clone().leases(left, now_ms))
        })
        .collect()
    }

    /// Replaces the records of these locks. Returns false and changes nothing unless the node has
    /// the `expected` marker, and is sealed or in quarantine.
    pub fn overwrite(&mut self, now_us: u64, expected: &Marker, locks: &[LockCopy]) -> bool {
        let batch = Batch {
            now_us,
            latest_us: now_us.max(self.high_water_us),
            agreement: expected.agreement,
            refusal: Some(Abstention::Epoch),
        };
        let abstains = expected.is_sealed() || self.is_in_quarantine(&batch, expected.ready_at_ms);
        if self.marker.as_ref() != Some(expected) || !abstains {
            return false;
        }
        for (key, leases) in locks {
            self.replace(&batch, key, leases);
        }
        true
    }
}
