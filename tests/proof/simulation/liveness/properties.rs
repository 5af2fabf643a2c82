//! Judges the visits to one lock or semaphore: progress, order and no idling.

use std::collections::HashSet;
use std::ops::Range;
use std::slice;
use std::time::Duration;

use redlockd::protocol::{LeaseHash, Mode};

use super::Checked;
use super::caller::Visit;
use super::core::{Core, ROUND_TRIP};
use super::excuses::Excuse;
use super::sightings::{Effect, Sighting};

/// Requests for slots that arrive within this time may swap.
const SLACK: Duration = Duration::from_millis(50);
/// The longest wakeup, with some ties between waiters that have no order. A waiter that is not
/// notified of a release needs up to 1.5 s.
pub const WAKEUP: Duration = Duration::from_millis(400);

/// The longest interval between the attempts of a waiter.
const POLL: Duration = Duration::from_millis(1500);
/// The least time that a gateway allows for the record of a failed request to be undone.
const UNDO: Duration = Duration::from_millis(15);
const HOLD_BACK: Duration = Duration::from_millis(1500);
/// A request without `wait` takes a lock that the waiters have left free for this long.
const GIVE_WAY: Duration = Duration::from_millis(250);
/// A request without `wait` begins no try after this time.
const LAST_TRY: Duration = Duration::from_millis(1200);
/// The backoff grows with the lost tries. Nodes cannot count those, so this counts the rivals.
const MANY_RIVALS: usize = 5;

pub fn ensure(condition: bool, violation: impl FnOnce() -> String) -> Checked {
    if condition { Ok(()) } else { Err(violation()) }
}

impl Visit {
    pub fn arrived(&self) -> Duration {
        self.waits.first().copied().unwrap_or(self.tried)
    }

    /// Returns whether a grant at `time` may have been decided between two of the requests, or
    /// before all gateways had heard of the second one.
    pub fn has_gap_near(&self, time: Duration) -> bool {
        let mut retries = self.waits.iter().skip(1);
        retries.any(|sent| (*sent - 2 * ROUND_TRIP..*sent + 8 * ROUND_TRIP).contains(&time))
    }

    /// Returns whether the first request got the lock, after it had left it to the waiters.
    fn has_given_way(&self) -> bool {
        self.waits.is_empty() && self.tried + GIVE_WAY <= self.granted
    }

    /// Returns whether the first request had lost against many others by this `time`, and won after
    /// its backoff.
    fn is_backing_off(&self, seen: &[Sighting], time: Duration) -> bool {
        let rivals = seen
            .iter()
            .filter(|seen| seen.effect == Effect::Refused(self.lease) && seen.time <= time)
            .map(|seen| seen.lease);
        self.waits.is_empty()
            && self.granted <= self.tried + LAST_TRY + WAKEUP
            && rivals.collect::<HashSet<_>>().len() >= MANY_RIVALS
    }

    /// Returns whether a request of this caller has found a record that a failed one had left.
    fn has_found_leftover(&self, seen: &[Sighting]) -> bool {
        let own = || seen.iter().filter(|seen| seen.lease == self.lease);
        let is_read = |period: Range<Duration>| {
            own().any(|seen| seen.effect == Effect::Read && period.contains(&seen.time))
        };
        // A request that reads its record twice skips the queue, even if it is undone right after.
        let is_read_twice = |&sent: &Duration| {
            is_read(sent..sent + ROUND_TRIP) && is_read(sent + UNDO..self.granted)
        };
        own().any(|seen| seen.effect == Effect::Adopted)
            || self.waits.last().is_some_and(is_read_twice)
    }

    /// Returns whether a node has refused this caller in this `period`, for a lease whose release a
    /// majority had already confirmed.
    fn has_met_late_release(
        &self,
        visits: &[Visit],
        seen: &[Sighting],
        period: Range<Duration>,
    ) -> bool {
        let is_released = |seen: &Sighting| {
            visits
                .iter()
                .any(|visit| visit.lease == seen.lease && visit.released <= seen.time)
        };
        seen.iter()
            .filter(|seen| {
                seen.effect == Effect::Refused(self.lease) && period.contains(&seen.time)
            })
            .any(is_released)
    }

    /// Returns whether this caller still waited when `other`, which came clearly later, was served.
    /// A caller arrives with its try, but has a position only once it waits. A reader arrives with
    /// its wait.
    fn is_passed_by(&self, other: &Self) -> bool {
        // A claim follows the first refusal. Each change of the gateway makes a waiter younger by
        // the delay of one message.
        let (slack, first_try) = match self.mode {
            Mode::Slot(_) => (SLACK, 12),
            Mode::Exclusive | Mode::Shared => (Duration::ZERO, 3),
        };
        let delays = slack + ROUND_TRIP * (first_try + self.waits.len() as u32);
        let arrived = match self.mode {
            Mode::Shared => self.arrived(),
            Mode::Exclusive | Mode::Slot(_) => self.tried,
        };
        (self.mode != Mode::Shared || other.mode != Mode::Shared)
            && !self.waits.is_empty()
            && arrived + delays < other.tried
            && self.arrived() + delays < other.granted
            && other.granted < self.granted
    }
}

/// Checks that no caller waits for longer than `limit`.
pub fn progress(visits: &[Visit], limit: Duration) -> Checked {
    visits.iter().try_for_each(|visit| {
        ensure(visit.granted - visit.arrived() <= limit, || {
            format!("progress: {visit:?} waited for more than {limit:?}")
        })
    })
}

/// Checks that a waiting `set` delays none of the `visits` to one of its locks. After a late release,
/// the set considers that lock held, and stays first in its queue until its next poll.
pub fn not_blocked_by(core: &Core, set: &Visit, visits: &[Visit]) -> Checked {
    let seen = core.sightings();
    let mut delayed = visits
        .iter()
        .filter(|visit| visit.granted - visit.arrived() > WAKEUP);
    delayed.try_for_each(|visit| {
        let has_to_poll = set.has_met_late_release(visits, &seen, visit.tried..visit.granted);
        let is_excused = core.try_excuse(&[(Excuse::SetPollsAfterLateRelease, has_to_poll)]);
        let poll = if is_excused { POLL } else { Duration::ZERO };
        progress(slice::from_ref(visit), WAKEUP + poll)
    })
}

/// Checks the order of arrival.
pub fn order(core: &Core, visits: &[Visit]) -> Checked {
    not_passed(core, visits, visits)
}

/// Checks that none of the `visits` has passed one of the `waiters`.
pub fn not_passed(core: &Core, waiters: &[Visit], visits: &[Visit]) -> Checked {
    let seen = core.sightings();
    let is_past_hold_back =
        |visit: &Visit| visit.has_given_way() && is_held_back(visits, visit.tried);
    for later in visits {
        for earlier in waiters.iter().filter(|earlier| earlier.is_passed_by(later)) {
            // The waiters behind the one that a node keeps out make no attempts.
            let is_kept_out = |first: &Visit| {
                first.arrived() < later.tried
                    && first.has_met_late_release(visits, &seen, later.tried..later.granted)
            };
            let is_past_late_release = later.has_given_way() && visits.iter().any(is_kept_out);
            let is_stated_limit = core.try_excuse(&[
                (
                    Excuse::PassedBetweenRequests,
                    earlier.has_gap_near(later.granted),
                ),
                (Excuse::PassedByLeftover, later.has_found_leftover(&seen)),
                (Excuse::PassedInHoldBack, is_past_hold_back(later)),
                (Excuse::PassedAfterLateRelease, is_past_late_release),
            ]);
            ensure(is_stated_limit, || {
                format!("order: {later:?} passed {earlier:?}")
            })?;
        }
    }
    Ok(())
}

/// Checks that none of the later readers has passed a writer, not even between its requests.
pub fn writer_first(writer: &Visit, readers: &[Visit]) -> Checked {
    readers.iter().try_for_each(|reader| {
        ensure(reader.granted > writer.granted, || {
            format!("readers: {reader:?} passed {writer:?}")
        })
    })
}

/// Returns the beginning and length of each time in which a caller waited, although the lock or a
/// slot was free and none was granted.
pub fn idle_times(visits: &[Visit]) -> Vec<(Duration, Duration)> {
    let capacity = usize::from(visits[0].mode.limit().max(1));
    let idle_before = |end: Duration| {
        let earlier = || visits.iter().filter(|visit| visit.granted < end);
        let mut releases: Vec<_> = earlier().map(|visit| visit.release_sent).collect();
        releases.sort_unstable();
        let free = releases.into_iter().nth_back(capacity - 1);
        let last_grant = earlier().map(|visit| visit.granted).max();
        let waiters = visits.iter().filter(|visit| visit.granted >= end);
        let awaited = waiters.map(|visit| visit.tried).min();
        let begin = free.max(last_grant).max(awaited)?;
        Some((begin, end.checked_sub(begin)?))
    };
    visits
        .iter()
        .filter_map(|visit| idle_before(visit.granted))
        .collect()
}

/// Returns whether a node has refused one of the `visits` after this `time`, because it had a record
/// of `lease`.
pub fn has_met_lease(core: &Core, visits: &[Visit], lease: LeaseHash, time: Duration) -> bool {
    let is_visitor = |refused| visits.iter().any(|visit| visit.lease == refused);
    core.sightings().iter().any(|seen| {
        matches!(seen.effect, Effect::Refused(refused) if is_visitor(refused))
            && seen.lease == lease
            && time <= seen.time
    })
}

/// Returns whether a hold-back may keep a reader from the free lock at this `time`. It cannot be
/// withdrawn: it may be that of a later writer, or remain on a node that the writer's lease has not
/// reached.
fn is_held_back(visits: &[Visit], time: Duration) -> bool {
    let near = |mode| {
        visits
            .iter()
            .filter(move |visit| visit.mode == mode && visit.tried <= time + WAKEUP)
    };
    near(Mode::Shared).any(|reader| reader.granted > time + GIVE_WAY)
        && near(Mode::Shared)
            .any(|reader| reader.granted <= time && time < reader.release_sent + HOLD_BACK)
        && near(Mode::Exclusive).any(|writer| time < writer.granted + HOLD_BACK)
}

/// Checks that an awaited lock is never idle for longer than `limit`.
pub fn no_idling(core: &Core, visits: &[Visit], limit: Duration) -> Checked {
    let seen = core.sightings();
    for (begin, length) in idle_times(visits) {
        if length <= limit {
            continue;
        }
        let end = begin + length;
        let near = || {
            visits
                .iter()
                .filter(|visit| visit.tried < end && visit.release_sent >= begin)
        };
        let has_to_poll = |visit: &Visit| {
            !visit.waits.is_empty()
                && visit.has_met_late_release(visits, &seen, begin.max(visit.arrived())..end)
        };
        let mut unserved = near().filter(|visit| visit.granted >= end);
        let is_in_backoff = unserved.all(|visit| visit.is_backing_off(&seen, begin));
        let is_in_hold_back = length <= HOLD_BACK && is_held_back(visits, begin);
        let is_before_poll = length <= POLL + limit && near().any(has_to_poll);
        let is_allowed = core.try_excuse(&[
            (Excuse::IdleInBackoff, is_in_backoff),
            (Excuse::IdleInHoldBack, is_in_hold_back),
            (Excuse::IdleAfterLateRelease, is_before_poll),
        ]);
        ensure(is_allowed, || {
            let near: Vec<_> = near().collect();
            format!("no idling: idle for {length:?} from {begin:?}, with {near:?}")
        })?;
    }
    Ok(())
}
