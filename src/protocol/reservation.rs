//! Which locks a waiting set reserves, so that it is served although they are busy in turn.
//!
//! The set reserves its locks one after the other, as a caller would nest them. A caller that nests
//! them in the same order therefore never waits for a reserved lock while it holds the next one. A
//! caller that nests them in the opposite order does, until the reservation runs out. The set then
//! changes its direction. A set also keeps a lock whose job has outlasted any reservation, which can
//! stall callers of either order.
//!
//! A reservation is a position in a queue. It delays other requests, and the nodes know nothing of it.

use std::ops::Range;
use std::time::Duration;

use super::OwnerLabel;
use super::delays::{LONGEST_RESERVATION, RESERVE_AFTER};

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

    #[test]
    fn no_wait_is_long_enough_to_reserve_for_over_30_seconds_behind_one_holder() {
        let time = |age| reservation_time(Duration::from_secs(86_400), age).as_secs();
        assert_eq!([0, 29, 30].map(Duration::from_secs).map(time), [30, 1, 0]);
        assert_eq!(time(Duration::MAX), 0);
    }
}
