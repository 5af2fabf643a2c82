//! The history of a run: which leases clients were granted, and when. [`History::violations`] finds
//! the grants that break a promise.
//!
//! - Two leases that exclude each other must not be valid at the same time.
//! - A fencing token must be greater than every token that was known before its lease was
//!   requested.
//!
//! Shared leases may overlap, and their tokens are unordered among themselves. An exclusive lease
//! excludes them, and its token is ordered against theirs. Slots with the same number exclude each
//! other, and tokens increase across all slots.
//!
//! The simulation, the fault tests and the load tests all use this checker. If the outcome of a
//! request is unknown, the lock may be held, but no client acts on it. Such a request is counted
//! and cannot break a promise.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

use redlockd::protocol::{Mode, Slot};

/// A grant, as the holder of the lease knows it. Times count from the start of the run, by one
/// clock for all clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    pub mode: Mode,
    /// The lease id. A retry with the same id may get the same grant again.
    pub lease: u64,
    /// Just before the request was sent, see [`Grant::asked_at`].
    pub asked: Duration,
    /// Just after the response was read. From then on the holder uses the lock.
    pub answered: Duration,
    /// The holder's deadline, or the time of its release if that was earlier.
    pub ended: Duration,
    pub fencing_token: u64,
}

/// How two grants of a lock contradict each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wrong {
    /// Both were valid at the same time.
    Overlap,
    /// The second was requested after the first was granted, and its token is not greater.
    NotGreater,
    /// Two leases have the same token.
    SameToken,
}

/// Two grants of a lock that contradict each other, in the order of their responses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub wrong: Wrong,
    pub lock: String,
    pub grants: [Grant; 2],
}

/// The size of a run.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    pub grants: usize,
    /// Grants of shared locks.
    pub shared: usize,
    /// Grants of semaphore slots.
    pub slots: usize,
    /// Requests of every kind.
    pub calls: usize,
    /// Requests whose outcome the client does not know.
    pub unknown: usize,
    pub faults: usize,
}

/// The grants of all locks in a run, and its counts.
#[derive(Clone, Default, Debug)]
pub struct History {
    locks: BTreeMap<String, Vec<Grant>>,
    counts: Counts,
    /// When an operator began to remove the holder of each token.
    forced: BTreeMap<u64, Duration>,
}

impl History {
    pub fn add(&mut self, lock: &str, grant: Grant) {
        self.counts.grants += 1;
        match grant.mode {
            Mode::Exclusive => {}
            Mode::Shared => self.counts.shared += 1,
            Mode::Slot(_) => self.counts.slots += 1,
        }
        self.locks.entry(lock.to_owned()).or_default().push(grant);
    }

    /// Ends the grants with this token. Readers can share one, so the operator may hit any of them.
    pub fn add_force(&mut self, token: u64, at: Duration) {
        self.forced.entry(token).or_insert(at);
    }

    pub fn add_call(&mut self) {
        self.counts.calls += 1;
    }

    pub fn add_unknown(&mut self) {
        self.counts.unknown += 1;
    }

    pub fn add_faults(&mut self, faults: usize) {
        self.counts.faults += faults;
    }

    pub fn merge(&mut self, other: Self) {
        for (lock, grants) in other.locks {
            self.locks.entry(lock).or_default().extend(grants);
        }
        self.counts += other.counts;
        self.forced.extend(other.forced);
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    fn until_forced(&self, grants: &[Grant]) -> Vec<Grant> {
        let shorten = |grant: &Grant| {
            let forced = self.forced.get(&grant.fencing_token);
            Grant {
                ended: forced.map_or(grant.ended, |at| grant.ended.min(*at)),
                ..*grant
            }
        };
        grants.iter().map(shorten).collect()
    }

    pub fn violations(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (lock, grants) in &self.locks {
            let found = [
                overlaps(&self.until_forced(grants)),
                falling_tokens(grants),
                same_tokens(grants),
            ];
            violations.extend(found.concat().into_iter().map(|(wrong, grants)| Violation {
                wrong,
                lock: lock.clone(),
                grants,
            }));
        }
        violations
    }
}

impl AddAssign for Counts {
    fn add_assign(
        &mut self,
        Self {
            grants,
            shared,
            slots,
            calls,
            unknown,
            faults,
        }: Self,
    ) {
        self.grants += grants;
        self.shared += shared;
        self.slots += slots;
        self.calls += calls;
        self.unknown += unknown;
        self.faults += faults;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            grants,
            shared,
            slots,
            calls,
            unknown,
            faults,
        } = self;
        write!(
            f,
            "{grants} grants ({shared} shared, {slots} slots), {calls} calls, {unknown} unknown outcomes, {faults} faults"
        )
    }
}

type Found = (Wrong, [Grant; 2]);

impl Grant {
    /// Returns when a grant counts as requested, given the times of the first request and of the
    /// last, successful one.
    ///
    /// A slot counts from the first request: other clients may have got other slots since then.
    pub fn asked_at(mode: Mode, first: Duration, last: Duration) -> Duration {
        if matches!(mode, Mode::Slot(_)) {
            first
        } else {
            last
        }
    }

    /// Returns whether the two leases must not be valid at the same time.
    fn excludes(&self, other: &Self) -> bool {
        match (self.mode, other.mode) {
            (Mode::Shared, Mode::Shared) => false,
            (Mode::Slot(one), Mode::Slot(other)) => {
                let Slot { number, limit } = one;
                number == other.number || limit != other.limit || number.max(other.number) > limit
            }
            _ => true,
        }
    }

    /// Returns whether the tokens of the two grants must tell which came first.
    fn is_ordered_with(&self, other: &Self) -> bool {
        (self.mode, other.mode) != (Mode::Shared, Mode::Shared)
    }
}

/// Compares each lease with the earlier ones that were still valid when it began.
fn overlaps(grants: &[Grant]) -> Vec<Found> {
    // If the response came after the deadline, the holder never used the lock.
    let mut held: Vec<_> = grants
        .iter()
        .filter(|grant| grant.answered < grant.ended)
        .collect();
    held.sort_by_key(|grant| grant.answered);
    let mut found = Vec::new();
    let mut earlier: Vec<&Grant> = Vec::new();
    for grant in held {
        earlier.retain(|earlier| grant.answered < earlier.ended);
        let excluded = earlier
            .iter()
            .filter(|earlier| grant.lease != earlier.lease && grant.excludes(earlier));
        found.extend(excluded.map(|earlier| (Wrong::Overlap, [**earlier, *grant])));
        earlier.push(grant);
    }
    found
}

/// Compares each token with the greatest one that was known before its request.
///
/// A token of a shared lock is compared with those of exclusive leases only.
fn falling_tokens(grants: &[Grant]) -> Vec<Found> {
    let mut by_answer: Vec<_> = grants.iter().collect();
    by_answer.sort_by_key(|grant| grant.answered);
    let mut by_question = by_answer.clone();
    by_question.sort_by_key(|grant| grant.asked);
    let mut answered = by_answer.into_iter().peekable();
    let [mut of_all, mut of_exclusive]: [Option<&Grant>; 2] = [None, None];
    let mut found = Vec::new();
    for grant in by_question {
        while let Some(earlier) = answered.next_if(|earlier| earlier.answered < grant.asked) {
            let greater = |known: Option<&'_ Grant>| {
                known.is_none_or(|known| known.fencing_token <= earlier.fencing_token)
            };
            if greater(of_all) {
                of_all = Some(earlier);
            }
            if earlier.mode != Mode::Shared && greater(of_exclusive) {
                of_exclusive = Some(earlier);
            }
        }
        let is_repeat = |earlier: &Grant| {
            earlier.lease == grant.lease && earlier.fencing_token == grant.fencing_token
        };
        let greatest = if grant.mode == Mode::Shared {
            of_exclusive
        } else {
            of_all
        };
        if let Some(earlier) = greatest
            .filter(|earlier| grant.fencing_token <= earlier.fencing_token && !is_repeat(earlier))
        {
            found.push((Wrong::NotGreater, [*earlier, *grant]));
        }
    }
    found
}

fn same_tokens(grants: &[Grant]) -> Vec<Found> {
    let mut by_token: Vec<_> = grants.iter().collect();
    by_token.sort_by_key(|grant| (grant.fencing_token, grant.answered));
    let shared = |pair: &&[&Grant]| {
        let [one, other] = [pair[0], pair[1]];
        one.fencing_token == other.fencing_token
            && one.lease != other.lease
            && one.is_ordered_with(other)
    };
    by_token
        .windows(2)
        .filter(shared)
        .map(|pair| (Wrong::SameToken, [*pair[0], *pair[1]]))
        .collect()
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wrong = match self.wrong {
            Wrong::Overlap => "two leases are valid at the same time",
            Wrong::NotGreater => {
                "a token is not greater than one that was known before the request"
            }
            Wrong::SameToken => "two leases have the same token",
        };
        write!(f, "lock {:?}: {wrong}", self.lock)?;
        for Grant {
            mode,
            lease,
            asked,
            answered,
            ended,
            fencing_token,
        } in &self.grants
        {
            write!(
                f,
                "\n  {mode:?}, token {fencing_token} of lease {lease:x}: requested at {asked:?}, answered at {answered:?}, held until {ended:?}"
            )?;
        }
        Ok(())
    }
}
