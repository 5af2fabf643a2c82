//! Judges the visits to one lock or semaphore: progress, order and no idling.

use std::time::Duration;

use redlockd::protocol::Mode;

use super::Checked;
use super::caller::Visit;
use super::core::ROUND_TRIP;

/// Requests that arrive within this time may swap.
const SLACK: Duration = Duration::from_millis(50);
/// The longest handover, with some ties between waiters that have no order. A waiter that is not
/// notified of a release needs up to 1.5 s.
pub const HANDOVER: Duration = Duration::from_millis(400);

const HOLD_BACK: Duration = Duration::from_millis(1500);
/// A request without `wait` takes a lock that the waiters have left free for this long.
const GIVE_WAY: Duration = Duration::from_millis(250);

pub fn ensure(condition: bool, violation: impl FnOnce() -> String) -> Checked {
    if condition { Ok(()) } else { Err(violation()) }
}

impl Visit {
    pub fn arrived(&self) -> Duration {
        self.waits.first().copied().unwrap_or(self.tried)
    }

    /// Returns whether a grant at `time` may have been decided between two of the requests, or
    /// before all gateways had heard of the second one.
    fn has_gap_near(&self, time: Duration) -> bool {
        let mut retries = self.waits.iter().skip(1);
        retries.any(|sent| (*sent - 2 * ROUND_TRIP..*sent + 8 * ROUND_TRIP).contains(&time))
    }

    /// Returns whether this caller still waited when `other`, which came clearly later, was served.
    fn is_passed_by(&self, other: &Self) -> bool {
        // A claim follows the first refusal. Each change of the gateway makes a waiter younger by
        // the delay of one message.
        let first_try = if self.mode.limit() > 0 { 12 } else { 3 };
        let delays = ROUND_TRIP * (first_try + self.waits.len() as u32);
        (self.mode != Mode::Shared || other.mode != Mode::Shared)
            && !self.waits.is_empty()
            && self.arrived() + SLACK + delays < other.arrived()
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

/// Checks the order of arrival.
pub fn order(visits: &[Visit]) -> Checked {
    let has_given_way = |visit: &Visit| {
        visit.waits.is_empty()
            && visit.tried + GIVE_WAY <= visit.granted
            && is_held_back(visits, visit.tried)
    };
    for later in visits.iter().filter(|visit| !has_given_way(visit)) {
        for earlier in visits.iter().filter(|earlier| earlier.is_passed_by(later)) {
            ensure(earlier.has_gap_near(later.granted), || {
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

/// Returns whether a hold-back may keep a reader from the free lock at this `time`. It cannot be
/// withdrawn: it may be that of a later writer, or remain on a node that the writer's lease has not
/// reached.
fn is_held_back(visits: &[Visit], time: Duration) -> bool {
    let near = |mode| {
        visits
            .iter()
            .filter(move |visit| visit.mode == mode && visit.tried <= time + HANDOVER)
    };
    near(Mode::Shared).any(|reader| reader.granted > time + GIVE_WAY)
        && near(Mode::Shared)
            .any(|reader| reader.granted <= time && time < reader.release_sent + HOLD_BACK)
        && near(Mode::Exclusive).any(|writer| time < writer.granted + HOLD_BACK)
}

/// Checks that an awaited lock is never idle for longer than `limit`.
pub fn no_idling(visits: &[Visit], limit: Duration) -> Checked {
    idle_times(visits)
        .into_iter()
        .try_for_each(|(begin, length)| {
            ensure(
                length <= limit || length <= HOLD_BACK && is_held_back(visits, begin),
                || {
                    let near = |visit: &&Visit| {
                        visit.tried < begin + length && visit.release_sent >= begin
                    };
                    let near: Vec<_> = visits.iter().filter(near).collect();
                    format!("no idling: idle for {length:?} from {begin:?}, with {near:?}")
                },
            )
        })
}
