//! A builder for the commands that a gateway sends to a node.

use std::sync::Arc;
use std::time::Duration;

use redlockd::protocol::node::{Acquire, Command};
use redlockd::protocol::{
    AttemptId, Ballot, HolderLabels, LeaseHash, LeaseId, Lifetime, LockKey, Mode,
};

/// One attempt of one lease on one lock.
#[derive(Clone)]
pub struct Caller {
    pub key: LockKey,
    pub lease: LeaseHash,
    pub attempt: AttemptId,
    pub ttl: Duration,
    pub labels: HolderLabels,
    pub lifetime: Lifetime,
    pub mode: Mode,
    pub holds_back: Duration,
    /// The locks of a set.
    pub members: Arc<[LockKey]>,
}

pub fn lock_key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

/// Returns a lease id that contains `name`.
pub fn lease_id(name: &str) -> LeaseId {
    LeaseId::new(&format!("lease-of-{name:-<16}")).unwrap()
}

impl Caller {
    /// Makes a caller with this owner label and a lease id that contains it.
    pub fn new(lock: &str, name: &str) -> Self {
        Self {
            key: lock_key(lock),
            lease: lease_id(name).hash(),
            attempt: AttemptId(1),
            ttl: Duration::from_secs(30),
            labels: HolderLabels::parse(name),
            lifetime: Lifetime::default(),
            mode: Mode::Exclusive,
            holds_back: Duration::ZERO,
            members: [].into(),
        }
    }

    /// Makes a caller for a set of locks.
    pub fn of_set(locks: &[&str], name: &str) -> Self {
        let one = Self::new("lock", name);
        Self {
            key: LockKey::of_set(one.lease),
            members: locks.iter().map(|lock| lock_key(lock)).collect(),
            ..one
        }
    }

    /// Returns the same caller in another mode.
    pub fn mode(&self, mode: Mode) -> Self {
        Self {
            mode,
            ..self.clone()
        }
    }

    pub fn waiting(&self) -> Self {
        Self {
            holds_back: Duration::from_secs(20),
            ..self.clone()
        }
    }

    /// Returns the same lease in another attempt.
    pub fn attempt(&self, attempt: u64) -> Self {
        Self {
            attempt: AttemptId(attempt),
            ..self.clone()
        }
    }

    pub fn ttl(&self, ttl: Duration) -> Self {
        Self {
            ttl,
            ..self.clone()
        }
    }

    pub fn acquire(&self, ballot: Ballot) -> Command {
        self.acquire_over(ballot, None)
    }

    pub fn acquire_over(&self, ballot: Ballot, over: Option<Ballot>) -> Command {
        let Self {
            key,
            lease,
            attempt,
            ttl,
            labels,
            lifetime,
            mode,
            holds_back,
            members,
        } = self.clone();
        Command::Acquire(Acquire {
            key,
            lease,
            attempt,
            ballot,
            over,
            ttl,
            labels,
            lifetime,
            mode,
            holds_back,
            members,
        })
    }

    pub fn extend(&self, ttl: Duration) -> Command {
        Command::Extend {
            key: self.key.clone(),
            lease: self.lease,
            members: Arc::clone(&self.members),
            ttl,
            metadata: None,
        }
    }

    pub fn release(&self, up_to: Ballot) -> Command {
        Command::Release {
            key: self.key.clone(),
            lease: Some(self.lease),
            members: Arc::clone(&self.members),
            up_to,
        }
    }

    /// Returns a forced release, which frees the lock regardless of the lease that holds it.
    pub fn force(&self, up_to: Ballot) -> Command {
        Command::Release {
            key: self.key.clone(),
            lease: None,
            members: Arc::clone(&self.members),
            up_to,
        }
    }

    pub fn cancel(&self, up_to: Ballot) -> Command {
        Command::Cancel {
            key: self.key.clone(),
            lease: self.lease,
            attempt: self.attempt,
            up_to,
        }
    }

    pub fn inspect(&self) -> Command {
        Command::Inspect {
            key: self.key.clone(),
        }
    }
}
