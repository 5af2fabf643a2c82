//! The commands that a node executes, and its replies.

use std::sync::Arc;
use std::time::Duration;

use super::LockRecord;
use crate::protocol::{
    AcquireVote, Answer, AttemptId, Ballot, ExtendVote, HolderLabels, InspectVote, LearnedLease,
    LeaseCopy, LeaseHash, Lifetime, LockKey, Metadata, Mode, PrepareVote, ReleaseVote, RestoreVote,
    Vote, VoteLabel,
};

/// One atomic step on one lock or one set of locks. A batch contains many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Writes the lock and its fence if no other lease conflicts and the ballot is high enough.
    Acquire(Acquire),
    /// Makes a live record of this lease last at least `ttl` from now. Never shortens it and never
    /// creates one.
    Extend {
        key: LockKey,
        lease: LeaseHash,
        /// The locks of a set. A record that lists different locks is not changed.
        members: Arc<[LockKey]>,
        ttl: Duration,
        /// Replaces the metadata of the lease.
        metadata: Option<Metadata>,
    },
    /// Removes the records of the lease up to the ballot `up_to`, and raises the fence to it. If
    /// `lease` is `None`, removes those of all leases.
    Release {
        key: LockKey,
        lease: Option<LeaseHash>,
        /// The locks of a set, as in `Extend`.
        members: Arc<[LockKey]>,
        up_to: Ballot,
    },
    /// Undoes one attempt. Removes its records unless they became firm, and raises the fence, so
    /// that a delayed command of the attempt is refused.
    Cancel {
        key: LockKey,
        lease: LeaseHash,
        attempt: AttemptId,
        up_to: Ballot,
    },
    /// Reads the lock.
    Inspect { key: LockKey },
    /// Reads several locks. Stops early if they have many shared holders.
    View { keys: Arc<[LockKey]> },
    /// Checks which of these locks have a record. This is much cheaper for a node than `View`.
    Has { keys: Arc<[LockKey]> },
    /// Refuses ballots up to this one from now on, and returns a copy of the lease, so that it can
    /// be [repaired](crate::protocol::RepairTally).
    Prepare {
        key: LockKey,
        lease: LeaseHash,
        ballot: Ballot,
    },
    /// Stores a lease that a majority returned when `ballot` was prepared.
    Restore {
        key: LockKey,
        lease: LeaseHash,
        copy: LeaseCopy,
        ballot: Ballot,
    },
    /// Replaces a node's record of a lock with the leases that the other nodes report. Valid only
    /// during the quarantine that would last until `ready_at_ms`.
    Learn {
        key: LockKey,
        ready_at_ms: u64,
        leases: Arc<[LearnedLease]>,
    },
    /// Ends the quarantine that would last until `ready_at_ms`.
    Rejoin { ready_at_ms: u64 },
    /// Reads a page of the keys of held locks, semaphores and sets under `prefix`.
    Scan {
        prefix: String,
        cursor: String,
        limit: usize,
        /// Whether a node in quarantine responds too. Its data may be stale or missing.
        in_quarantine: bool,
    },
}

/// The arguments of an acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    pub key: LockKey,
    pub lease: LeaseHash,
    pub attempt: AttemptId,
    pub ballot: Ballot,
    /// The highest ballot of another attempt of this lease whose record may be replaced.
    pub over: Option<Ballot>,
    pub ttl: Duration,
    pub labels: HolderLabels,
    pub lifetime: Lifetime,
    pub mode: Mode,
    /// How long new shared holders are refused if shared holders block this exclusive request.
    pub holds_back: Duration,
    /// The locks of a set, which are acquired exclusively and atomically. `key` is then the [key of
    /// the set](LockKey::of_set).
    pub members: Arc<[LockKey]>,
}

impl Acquire {
    /// Returns whether the command requests one exclusive lock, and neither replaces a record of
    /// the same lease nor holds back shared holders. This is the common case.
    pub(crate) fn is_simple(&self) -> bool {
        let is_exclusive = self.mode == Mode::Exclusive && self.members.is_empty();
        is_exclusive && self.over.is_none() && self.holds_back.is_zero()
    }

    /// Returns the record that this command writes for a lock, or for a set with these `members`.
    pub(crate) fn record(&self, members: Arc<[LockKey]>) -> LockRecord {
        LockRecord {
            ballot: self.ballot,
            attempt: Some(self.attempt),
            lease: self.lease,
            labels: self.labels.clone(),
            lifetime: self.lifetime,
            members,
        }
    }
}

impl Command {
    /// Returns the name of the command for traces.
    pub(crate) fn as_str(&self) -> &'static str {
        match self {
            Self::Acquire(_) => "acquire",
            Self::Extend { .. } => "extend",
            Self::Release { .. } => "release",
            Self::Cancel { .. } => "cancel",
            Self::Inspect { .. } => "inspect",
            Self::View { .. } => "view",
            Self::Has { .. } => "has",
            Self::Prepare { .. } => "prepare",
            Self::Restore { .. } => "restore",
            Self::Learn { .. } => "learn",
            Self::Rejoin { .. } => "rejoin",
            Self::Scan { .. } => "scan",
        }
    }

    /// Returns the key that the command applies to, or the first key if there are several.
    pub(crate) fn key(&self) -> Option<&LockKey> {
        match self {
            Self::Acquire(acquire) => Some(&acquire.key),
            Self::Extend { key, .. }
            | Self::Release { key, .. }
            | Self::Cancel { key, .. }
            | Self::Inspect { key }
            | Self::Prepare { key, .. }
            | Self::Restore { key, .. }
            | Self::Learn { key, .. } => Some(key),
            Self::View { keys } | Self::Has { keys } => keys.first(),
            Self::Rejoin { .. } | Self::Scan { .. } => None,
        }
    }

    /// Returns whether the reply counts towards a majority. A node in quarantine must not give such
    /// a reply.
    pub(crate) fn is_voting(&self) -> bool {
        !matches!(self, Self::Release { .. } | Self::Cancel { .. }) && !self.is_of_rejoin()
    }

    /// Returns whether the command only reads.
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Inspect { .. } | Self::View { .. } | Self::Has { .. } | Self::Scan { .. }
        )
    }

    /// Returns whether the command is part of a rejoin, and so is meant for a node in quarantine.
    pub(crate) fn is_of_rejoin(&self) -> bool {
        match self {
            Self::Learn { .. } | Self::Rejoin { .. } => true,
            Self::Scan { in_quarantine, .. } => *in_quarantine,
            _ => false,
        }
    }
}

/// The reply to one [`Command`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Acquire(AcquireVote),
    Extend(ExtendVote),
    Release(ReleaseVote),
    /// Whether a record was removed. The fence is raised in any case.
    Cancel {
        freed: bool,
    },
    Inspect(InspectVote),
    /// The views of the locks, in order. The list ends early if they have many shared holders.
    Views(Vec<InspectVote>),
    /// For each lock, whether it has a record.
    Has(Vec<bool>),
    Prepare(PrepareVote),
    Restore(RestoreVote),
    /// Whether the node replaced its record of the lock.
    Learn {
        learned: bool,
    },
    /// Whether the command ended the quarantine.
    Rejoin {
        votes: bool,
    },
    Page(Page),
}

impl Vote for Reply {
    fn label(&self) -> VoteLabel {
        match self {
            Self::Acquire(vote) => vote.label(),
            Self::Extend(vote) => vote.label(),
            Self::Release(vote) => vote.label(),
            Self::Inspect(vote) => vote.label(),
            Self::Views(_) | Self::Has(_) => VoteLabel::Viewed,
            Self::Prepare(vote) => vote.label(),
            Self::Restore(vote) => vote.label(),
            Self::Cancel { .. } => VoteLabel::Cancelled,
            Self::Learn { learned: true } => VoteLabel::Learned,
            Self::Learn { learned: false } => VoteLabel::NotLearned,
            Self::Rejoin { votes: true } => VoteLabel::Rejoined,
            Self::Rejoin { votes: false } => VoteLabel::NotRejoined,
            Self::Page(_) => VoteLabel::Page,
        }
    }
}

/// One page of a scan: keys of held locks, in no particular order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub keys: Vec<LockKey>,
    /// The cursor of the next page, unless this is the last one.
    pub next: Option<String>,
}

/// The replies to a batch, in the order of its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchReply {
    /// The node's clock when it executed the batch, in microseconds since 1970.
    pub now_us: u64,
    pub answers: Vec<Answer<Reply>>,
}
