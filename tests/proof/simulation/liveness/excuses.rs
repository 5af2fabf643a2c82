//! Counts how often a stated limit excuses a swap or an idle lock. Each is meant for a rare race, so
//! a common one would hide a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// An excuse is common in more than one in this many histories of an episode.
const ONE_IN: u64 = 10;
/// Further histories that may need an excuse by chance, which matters with few seeds.
const BY_CHANCE: u64 = 2;

/// A limit from "Order of waiters" in docs/reference/edge-cases.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Excuse {
    PassedBetweenRequests,
    PassedByLeftover,
    PassedInHoldBack,
    PassedAfterLateRelease,
    IdleInBackoff,
    IdleInHoldBack,
    IdleAfterLateRelease,
    IdleAfterUnfinishedAttempt,
    SetPollsAfterLateRelease,
}

/// The number of histories that have needed each excuse.
#[derive(Debug, Default)]
pub struct Excuses(Mutex<BTreeMap<Excuse, u64>>);

impl Excuses {
    pub fn add_history(&self, needed: BTreeSet<Excuse>) {
        for excuse in needed {
            *self.0.lock().unwrap().entry(excuse).or_default() += 1;
        }
    }

    pub fn counts(&self) -> BTreeMap<Excuse, u64> {
        self.0.lock().unwrap().clone()
    }

    /// Returns the excuses that are common among this many histories.
    pub fn common(&self, histories: u64) -> Vec<Excuse> {
        let mut counts = self.counts();
        counts.retain(|_, count| *count > histories / ONE_IN + BY_CHANCE);
        counts.into_keys().collect()
    }
}

#[test]
fn only_an_excuse_that_many_histories_need_is_common() {
    let excuses = Excuses::default();
    excuses.add_history([Excuse::IdleInBackoff].into());
    (0..9).for_each(|_| excuses.add_history([Excuse::PassedByLeftover].into()));
    assert_eq!(excuses.common(10), [Excuse::PassedByLeftover]);
    assert_eq!(excuses.common(1000), []);
}
