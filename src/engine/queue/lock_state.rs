//! What a queue knows about its lock.

use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::Holder;
use crate::protocol::order::has_ended;

/// ```text
/// In any state            an exclusive grant here ──────────────► TakenHere
///                         a peer's release, or its brief job ───► Releasing
///                         a peer's longer job ──────────────────► Unknown
///
/// TakenHere               the lock may be free ─────────────────► Held, or Unknown
///                         a shared grant here ──────────────────► Held
///
/// Unknown, Held,          a refusal or a shared grant here ─────► Held, or Unknown
/// Releasing               an older request in a peer ───────────► Unknown
/// ```
///
/// A state keeps the last holder that was seen, so that a wait that ends can name it without a read.
#[derive(Default)]
pub(super) enum LockState {
    #[default]
    Unknown,
    Held(Sighting),
    /// A request of this queue has taken the lock exclusively. The next claim tells the peers, so
    /// that they make no attempt.
    TakenHere(Option<Sighting>),
    /// A release is on its way from a peer to the nodes, and the next attempt follows right behind it.
    Releasing(Option<Sighting>),
}

/// A holder, and when it was seen.
pub(super) struct Sighting(Holder, Instant);

impl LockState {
    /// An attempt has found this holder. `None` if it has named none, or the queue makes no attempts.
    pub(super) fn see(&mut self, holder: Option<Holder>) {
        let seen = holder.map(Sighting::now);
        *self = match self {
            Self::TakenHere(_) => Self::TakenHere(seen),
            _ => Self::held(seen),
        };
    }

    /// A set has found this holder, from the queue of another lock.
    pub(super) fn hear_of(&mut self, holder: Holder) {
        match self {
            Self::Releasing(seen) => *seen = Some(Sighting::now(holder)),
            _ => self.see(Some(holder)),
        }
    }

    pub(super) fn grant(&mut self, holder: Holder) {
        *self = if holder.is_shared {
            Self::Held(Sighting::now(holder))
        } else {
            Self::TakenHere(Some(Sighting::now(holder)))
        };
    }

    pub(super) fn may_be_free(&mut self) {
        if let Self::TakenHere(seen) = self {
            *self = Self::held(seen.take());
        }
    }

    pub(super) fn release_elsewhere(&mut self) {
        *self = Self::Releasing(match std::mem::take(self) {
            Self::Unknown => None,
            Self::Held(seen) => Some(seen),
            Self::TakenHere(seen) | Self::Releasing(seen) => seen,
        });
    }

    fn held(seen: Option<Sighting>) -> Self {
        seen.map_or(Self::Unknown, Self::Held)
    }

    /// Returns the last holder that was seen, with the remaining time of its lease.
    pub(super) fn holder(&self) -> Option<Holder> {
        let Sighting(holder, seen_at) = self.sighting()?;
        let left = holder
            .left
            .map(|left| left.saturating_sub(seen_at.elapsed()));
        (left != Some(Duration::ZERO)).then(|| Holder {
            left,
            ..holder.clone()
        })
    }

    pub(super) fn was_shared(&self) -> bool {
        self.sighting().is_some_and(|seen| seen.0.is_shared)
    }

    fn sighting(&self) -> Option<&Sighting> {
        match self {
            Self::Unknown => None,
            Self::Held(seen) => Some(seen),
            Self::TakenHere(seen) | Self::Releasing(seen) => seen.as_ref(),
        }
    }
}

impl Sighting {
    fn now(holder: Holder) -> Self {
        Self(holder, Instant::now())
    }
}

/// Times the jobs of peers, from the report of a grant to that of its release. It runs through every
/// state, because a refusal in between does not end a job.
#[derive(Default)]
pub(super) struct PeerJobs {
    begun: Option<Instant>,
    last: Option<Duration>,
}

impl PeerJobs {
    /// Notes a grant that was reported `travel_time` ago, and returns the state of the lock. If the
    /// job is as brief as the last one, it has ended meanwhile.
    pub(super) fn begin(&mut self, travel_time: Duration) -> LockState {
        self.begun = Some(Instant::now());
        if self.last.is_some_and(|job| has_ended(job, travel_time)) {
            LockState::Releasing(None)
        } else {
            LockState::Unknown
        }
    }

    pub(super) fn end(&mut self) {
        self.last = self.begun.take().map(|time| time.elapsed()).or(self.last);
    }
}
