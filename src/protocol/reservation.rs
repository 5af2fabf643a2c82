//! Which locks a waiting set reserves, so that it is served although they are busy in turn.
//!
//! The set reserves its locks one after the other, as a caller would nest them. A caller that nests
//! them in the same order therefore never waits for a reserved lock while it holds the next one. A
//! caller that nests them in the opposite order does, until the reservation runs out. The set then
//! changes its direction. A set also keeps a lock whose job has outlasted any reservation, which can
//! stall callers of either order.
//!
//! A holder that has passed the set gives it no more time, or a caller that passes it again and
//! again could keep its free locks reserved for ever. See [`Stretch`].
//!
//! A reservation is a position in a queue. It delays other requests, and the nodes know nothing of it.

use std::ops::Range;
use std::time::Duration;

use super::OwnerLabel;
use super::delays::{LONGEST_RESERVATION, RESERVATION_LAG, RESERVE_AFTER};

/// A set that has reserved a lock, as other callers see it. They do not see its other keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitingSet {
    pub owner: Option<OwnerLabel>,
    pub waited: Duration,
}

/// The order in which a set reserves its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Sorted,
    Opposite,
}

impl Direction {
    pub(crate) fn reversed(self) -> Self {
        match self {
            Self::Sorted => Self::Opposite,
            Self::Opposite => Self::Sorted,
        }
    }
}

/// What a set does until its next attempt. The numbers are indexes of its sorted locks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The lock in whose queue it waits.
    pub awaited: usize,
    pub reserved: Range<usize>,
    /// When the reservations run out.
    pub time: Duration,
    /// When the oldest holder will have had its lock for [`LONGEST_RESERVATION`].
    pub limit: Duration,
}

/// Decides what a set that has `waited` so long reserves. `ages` says for how long each of its locks
/// has been held. Returns `None` if none is held.
///
/// Behind a holder that is too old, the set reserves nothing. It waits for that holder, so that it
/// is first in that queue when the holder leaves.
pub(crate) fn plan(
    waited: Duration,
    ages: &[Option<Duration>],
    direction: Direction,
) -> Option<Plan> {
    let held = || (0..ages.len()).filter(|&index| ages[index].is_some());
    let oldest = held().max_by_key(|&index| ages[index])?;
    let time = reservation_time(waited, ages[oldest]?);
    let (first, last) = (held().min()?, held().max()?);
    let (awaited, reserved) = match direction {
        _ if time.is_zero() => (oldest, 0..0),
        Direction::Sorted => (first, 0..first + 1),
        Direction::Opposite => (last, last..ages.len()),
    };
    Some(Plan {
        awaited,
        reserved,
        time,
        limit: LONGEST_RESERVATION.saturating_sub(ages[oldest]?),
    })
}

/// Returns for how much longer a set that has `waited` may reserve locks behind a holder of this
/// `age`: until the age is half of the wait beyond [`RESERVE_AFTER`], or [`LONGEST_RESERVATION`].
///
/// The limit grows, so the set outlasts ever longer jobs. But it reserves nothing behind a holder
/// that came before it, such as a leader.
pub(crate) fn reservation_time(waited: Duration, age: Duration) -> Duration {
    let until_half = waited.saturating_sub(RESERVE_AFTER.saturating_add(age.saturating_mul(2)));
    until_half.min(LONGEST_RESERVATION.saturating_sub(age))
}

/// The time for which a set has reserved its locks without a break, and without reaching a further
/// one. Each moment is given as how long the set has waited by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The most locks that it has reserved.
    pub locks: usize,
    pub since: Duration,
    /// When the present reservations run out.
    pub until: Duration,
    /// The limit of the last plan before a holder passed the set.
    pub limit: Duration,
    pub is_passed: bool,
}

impl Stretch {
    /// Returns the stretch in which a set that has `waited` so long follows its `plan`, behind a holder
    /// of this `age`. Returns `None` while it has to leave its locks alone.
    pub(crate) fn after(
        last: Option<Self>,
        waited: Duration,
        plan: &Plan,
        age: Duration,
    ) -> Option<Self> {
        let new = Self {
            locks: plan.reserved.len(),
            since: waited,
            until: waited + plan.time,
            limit: waited + plan.limit,
            is_passed: false,
        };
        let Some(last) = last else {
            return Some(new);
        };
        // Gateways differ a little on how long the set has waited, and on the age of a holder.
        let is_before = |one: Duration, other: Duration| one + RESERVATION_LAG < other;
        if !is_before(waited, last.until) {
            let has_used_up_limit = last.is_passed && !is_before(last.until, last.limit);
            let is_paused = has_used_up_limit && waited < last.limit + LONGEST_RESERVATION;
            return (!is_paused).then_some(new);
        }
        if new.locks > last.locks {
            return Some(new);
        }
        let is_passed = last.is_passed || is_before(last.since, waited.saturating_sub(age));
        let limit = if is_passed { last.limit } else { new.limit };
        Some(Self {
            until: new.until.min(limit),
            limit,
            is_passed,
            ..last
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(
        waited: u64,
        ages: [Option<u64>; 4],
        direction: Direction,
    ) -> (usize, Vec<usize>, u64) {
        let ages = ages.map(|age| age.map(Duration::from_secs));
        let plan = plan(Duration::from_secs(waited), &ages, direction).unwrap();
        (plan.awaited, plan.reserved.collect(), plan.time.as_secs())
    }

    #[test]
    fn a_set_reserves_its_locks_up_to_the_first_held_one_in_its_direction() {
        let ages = [None, Some(1), Some(2), None];
        assert_eq!(planned(12, ages, Direction::Sorted), (1, vec![0, 1], 3));
        assert_eq!(planned(12, ages, Direction::Opposite), (2, vec![2, 3], 3));
    }

    #[test]
    fn a_set_waits_for_a_holder_that_is_too_old_and_reserves_nothing() {
        let ages = [None, Some(0), Some(4), Some(0)];
        assert_eq!(planned(13, ages, Direction::Sorted), (2, vec![], 0));
        assert_eq!(planned(13, ages, Direction::Opposite), (2, vec![], 0));
        assert_eq!(
            planned(5, [None, Some(0), None, None], Direction::Sorted),
            (1, vec![], 0)
        );
    }

    /// Returns the seconds in which a set reserves, if `held` gives its first held lock and the age of
    /// that holder. The set has waited for 100 s before.
    fn reserving_seconds(held: impl Fn(u64) -> (usize, u64)) -> Vec<u64> {
        let mut last = None;
        let reserves = |second: &u64| {
            let (waited, (lock, age)) = (Duration::from_secs(100 + second), held(*second));
            let mut ages = [None; 16];
            ages[lock] = Some(Duration::from_secs(age));
            let plan = plan(waited, &ages, Direction::Sorted).unwrap();
            let next = Stretch::after(last, waited, &plan, Duration::from_secs(age));
            last = next.or(last);
            next.is_some_and(|next| waited < next.until)
        };
        (0..120).filter(reserves).collect()
    }

    #[test]
    fn holders_that_pass_a_set_leave_its_locks_alone_for_half_of_the_time() {
        let expected: Vec<_> = (0..30).chain(60..90).collect();
        assert_eq!(reserving_seconds(|second| (1, second % 2)), expected);
        // Nor does it help them to take two of its locks in turn.
        let in_turn = |second: u64| (2 - second as usize % 2, 0);
        assert_eq!(reserving_seconds(in_turn), expected);
    }

    #[test]
    fn a_holder_that_seems_a_little_younger_has_not_passed_the_set() {
        let (waited, ms) = (Duration::from_secs(100), Duration::from_millis);
        let after = |last, later, age| {
            let plan = plan(waited + later, &[Some(age)], Direction::Sorted).unwrap();
            Stretch::after(last, waited + later, &plan, age)
        };
        let first = after(None, ms(0), ms(5));
        let is_passed = |age| after(first, ms(1000), ms(age)).unwrap().is_passed;
        assert_eq!([980, 500].map(is_passed), [false, true]);
    }

    #[test]
    fn a_set_that_reaches_further_locks_goes_on_reserving() {
        // Each of its locks has a job of 10 s, and then one that has passed the set.
        let seconds = reserving_seconds(|second| (second as usize / 20, second % 10));
        assert_eq!(seconds.len(), 120);
    }

    #[test]
    fn no_wait_is_long_enough_to_reserve_for_over_30_seconds_behind_one_holder() {
        let time = |age| reservation_time(Duration::from_secs(86_400), age).as_secs();
        assert_eq!([0, 29, 30].map(Duration::from_secs).map(time), [30, 1, 0]);
        assert_eq!(time(Duration::MAX), 0);
    }
}
