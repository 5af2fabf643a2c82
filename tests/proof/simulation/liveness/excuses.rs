//! Counts how often a stated limit excuses a swap or an idle lock. Each is meant for a rare race, so
//! a common one would hide a fault.
//!
//! A late release or the record of a failed request is an excuse only if a node has shown that
//! record: see `sightings`. A lock may also be idle while its only callers have no `wait`, and back
//! off after losing against five others. Each test prints how many histories needed each excuse.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// A limit from "Order of waiters" in docs/reference/waiting.md.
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

/// How many of 10,000 histories of an episode need each excuse, measured with `TEST_SEEDS=100000`.
pub type Rates = [(Excuse, u64)];

/// The rate of the excuses that an episode does not list, which are too rare to measure.
const LOWEST_RATE: u64 = 10;

impl Excuse {
    /// Returns how many of these histories may need the excuse: its rate, plus three standard
    /// deviations for chance.
    fn ceiling(self, histories: u64, rates: &Rates) -> u64 {
        let listed = rates.iter().find(|(excuse, _)| *excuse == self);
        let rate = listed.map_or(LOWEST_RATE, |(_, rate)| *rate);
        let expected = (histories * rate) as f64 / 10_000.0;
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
    pub fn common(&self, histories: u64, rates: &Rates) -> Vec<Excuse> {
        let mut counts = self.counts();
        counts.retain(|excuse, count| *count > excuse.ceiling(histories, rates));
        counts.into_keys().collect()
    }
}

#[test]
fn only_an_excuse_that_many_histories_need_is_common() {
    let excuses = Excuses::default();
    excuses.add_history([Excuse::IdleInBackoff].into());
    (0..9).for_each(|_| excuses.add_history([Excuse::PassedByLeftover].into()));
    assert_eq!(excuses.common(10, &[]), [Excuse::PassedByLeftover]);
    assert_eq!(excuses.common(1000, &[]), [Excuse::PassedByLeftover]);
    assert_eq!(excuses.common(10_000, &[]), []);
    let allowing = |excuse| excuses.common(1000, &[(excuse, 90)]);
    assert_eq!(allowing(Excuse::PassedByLeftover), []);
    assert_eq!(allowing(Excuse::IdleInBackoff), [Excuse::PassedByLeftover]);
}
