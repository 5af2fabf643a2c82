//! Counts how often a stated limit excuses a swap or an idle lock. Each is meant for a rare race, so
//! a common one would hide a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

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

impl Excuse {
    /// Returns how many of 10,000 histories need the excuse, in the episode that needs it most.
    /// Measured with `TEST_SEEDS=20000`. An excuse that is too rare for that has the lowest rate.
    fn rate(self) -> u64 {
        match self {
            Self::PassedBetweenRequests => 500,
            Self::IdleInHoldBack => 150,
            Self::PassedInHoldBack => 30,
            Self::IdleInBackoff => 15,
            Self::PassedByLeftover
            | Self::PassedAfterLateRelease
            | Self::IdleAfterLateRelease
            | Self::IdleAfterUnfinishedAttempt
            | Self::SetPollsAfterLateRelease => 10,
        }
    }

    /// Returns how many of these histories may need the excuse: its rate, plus three standard
    /// deviations for chance.
    fn ceiling(self, histories: u64) -> u64 {
        let expected = (histories * self.rate()) as f64 / 10_000.0;
        (expected + 3.0 * expected.sqrt()).ceil() as u64
    }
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
        counts.retain(|excuse, count| *count > excuse.ceiling(histories));
        counts.into_keys().collect()
    }
}

#[test]
fn only_an_excuse_that_many_histories_need_is_common() {
    let excuses = Excuses::default();
    excuses.add_history([Excuse::IdleInBackoff].into());
    (0..9).for_each(|_| excuses.add_history([Excuse::PassedByLeftover].into()));
    assert_eq!(excuses.common(10), [Excuse::PassedByLeftover]);
    assert_eq!(excuses.common(1000), [Excuse::PassedByLeftover]);
    assert_eq!(excuses.common(10_000), []);
}
