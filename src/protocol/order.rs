//! The order of waiting requests over all gateways: which of them may ask the nodes for a lock.
//!
//! Each gateway claims a lock for its oldest request, by telling its peers how long that request
//! has waited. Claims are hints that expire. They only delay attempts, and never decide who holds a
//! lock.
//!
//! Readers wait only for the oldest writer of a claim. A request for a slot goes ahead if a read
//! shows more free slots than all claims need.

use std::time::Duration;

use super::Mode;
use super::delays::{ADMIT_EVERY, ADMIT_FOR, SLACK};
use super::room::Room;

/// The oldest request for a lock in another gateway.
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    pub waited: Duration,
    pub expires_in: Duration,
    /// The time since its gateway last reported it.
    pub silent_for: Duration,
    pub demand: Demand,
}

/// What the requests of a queue need, so that others can tell whether they conflict with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Demand {
    /// The oldest writer arrived this long after the first request.
    Exclusive(Duration),
    /// Only readers wait.
    Shared,
    /// So many requests wait for a slot.
    Slots(u16),
}

impl Demand {
    /// Conflicts with every request. It stands for the claims of 0.4.0, which name no demand.
    pub(crate) const ALL: Self = Self::Exclusive(Duration::ZERO);
}

impl Claim {
    /// Returns whether a request in this `mode` that has `waited` so long comes after the claim.
    pub(crate) fn is_ahead_of(&self, mode: Mode, waited: Duration) -> bool {
        let rival_waited = match (mode, self.demand) {
            (Mode::Shared, Demand::Shared) => return false,
            (Mode::Shared, Demand::Exclusive(later)) => self.waited.saturating_sub(later),
            _ => self.waited,
        };
        rival_waited > waited + SLACK
    }
}

/// Returns how many of `limit` slots the claims do not need. Each claim gets one more than it asks
/// for, because a request may not have been reported yet.
pub(crate) fn unclaimed_slots(limit: u16, claims: impl Iterator<Item = Claim>) -> u16 {
    claims.fold(limit, |left, claim| match claim.demand {
        Demand::Slots(count) => left.saturating_sub(count).saturating_sub(1),
        Demand::Exclusive(_) | Demand::Shared => 0,
    })
}

/// A waiting request in this gateway.
#[derive(Clone, Copy)]
pub(crate) struct Candidate {
    pub waited: Duration,
    pub mode: Mode,
    pub is_first_in_queue: bool,
    /// Whether the older requests may be waiting for this one: it is a reader in a [possible
    /// deadlock](may_be_deadlock), or its lease has records on some nodes.
    pub may_block_others: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No older request is known that conflicts with it.
    Next,
    /// It may try although older requests wait.
    MayPass,
    BehindInQueue,
    /// Peers have older requests. Unless they renew their claims, these expire after this time.
    BehindPeer(Duration),
    /// The same, but the semaphore may have slots that the peers do not need. A read would tell.
    CountSlots(Duration),
}

/// Decides whether a waiting request may try to acquire its lock, from its place in the queue, the
/// peers' claims, and what the queue knows of the lock's room.
pub(crate) fn may_try(
    candidate: Candidate,
    claims: impl Iterator<Item = Claim> + Clone,
    room: &Room,
) -> Verdict {
    let Candidate { waited, mode, .. } = candidate;
    let older = claims
        .clone()
        .filter(|claim| claim.is_ahead_of(mode, waited));
    match older.map(|claim| claim.expires_in).max() {
        None if candidate.is_first_in_queue => Verdict::Next,
        _ if candidate.may_block_others => Verdict::MayPass,
        None => Verdict::BehindInQueue,
        Some(_) if !candidate.is_first_in_queue => Verdict::BehindInQueue,
        Some(_) if room.has_spare_slot() => Verdict::Next,
        Some(expires_in) if !room.is_counted() && unclaimed_slots(mode.limit(), claims) > 0 => {
            Verdict::CountSlots(expires_in)
        }
        Some(expires_in) => Verdict::BehindPeer(expires_in),
    }
}

/// Returns whether a writer that has waited for this long checks for a deadlock now.
pub(crate) fn is_deadlock_check_due(waited: Duration) -> bool {
    waited >= ADMIT_EVERY && waited.as_millis() % ADMIT_EVERY.as_millis() < ADMIT_FOR.as_millis()
}

/// Returns whether a writer has to admit the waiting readers. Readers have kept it waiting for
/// `blocked_for`, and the oldest of the present ones has had the lock for `held_for`.
///
/// A reader may wait for a nested read lock, which waits behind the writer. A gateway cannot tell
/// such a reader from a slow one. So readers pass for as long as the oldest holder has been there
/// for most of the time. Those that pass at 50 s count from 150 s, and those that pass then from
/// 350 s. The interval doubles until it outlasts the readers, and the writer is served.
pub(crate) fn may_be_deadlock(blocked_for: Duration, held_for: Duration) -> bool {
    held_for > blocked_for / 2 + ADMIT_FOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clearly_older_claim_defers_the_first_request() {
        let ms = Duration::from_millis;
        let first = Candidate {
            waited: ms(100),
            mode: Mode::Exclusive,
            is_first_in_queue: true,
            may_block_others: false,
        };
        let verdict = |candidate, claims: &[(u64, u64)]| {
            let claims = claims.iter().map(|(waited, expires_in)| Claim {
                waited: ms(*waited),
                expires_in: ms(*expires_in),
                silent_for: Duration::ZERO,
                demand: Demand::ALL,
            });
            may_try(candidate, claims, &Room::default())
        };
        assert_eq!(verdict(first, &[(0, 9), (150, 9)]), Verdict::Next);
        assert_eq!(
            verdict(first, &[(0, 9), (151, 2), (900, 1)]),
            Verdict::BehindPeer(ms(2))
        );
        let second = Candidate {
            is_first_in_queue: false,
            ..first
        };
        assert_eq!(verdict(second, &[]), Verdict::BehindInQueue);
        let reader = Candidate {
            may_block_others: true,
            ..second
        };
        assert_eq!(verdict(reader, &[(900, 1)]), Verdict::MayPass);
    }

    #[test]
    fn a_request_behind_a_peer_counts_the_slots_once_and_takes_a_spare_one() {
        let second = Duration::from_secs(1);
        let candidate = Candidate {
            waited: Duration::ZERO,
            mode: Mode::Slot(crate::protocol::Slot {
                number: 1,
                limit: 4,
            }),
            is_first_in_queue: true,
            may_block_others: false,
        };
        let verdict = |claimed, room: &Room| {
            let claim = Claim {
                waited: second,
                expires_in: second,
                silent_for: Duration::ZERO,
                demand: Demand::Slots(claimed),
            };
            may_try(candidate, [claim].into_iter(), room)
        };
        let mut room = Room::default();
        assert_eq!(verdict(3, &room), Verdict::BehindPeer(second));
        assert_eq!(verdict(2, &room), Verdict::CountSlots(second));
        room.count(0, true);
        assert_eq!(verdict(2, &room), Verdict::BehindPeer(second));
        room.release();
        assert_eq!(verdict(2, &room), Verdict::CountSlots(second));
        room.count(1, true);
        assert_eq!(verdict(2, &room), Verdict::Next);
        room.leave(0);
        assert_eq!(verdict(2, &room), Verdict::CountSlots(second));
    }

    #[test]
    fn the_interval_doubles_whenever_the_readers_that_blocked_a_writer_have_left() {
        let admissions = |have_left: bool| {
            let (mut oldest_since, mut times) = (0, Vec::new());
            for now in (0..400).step_by(5) {
                let [waited, held_for] = [now, now - oldest_since].map(Duration::from_secs);
                if is_deadlock_check_due(waited) && may_be_deadlock(waited, held_for) {
                    times.push(now);
                    oldest_since = if have_left { now } else { 0 };
                }
            }
            times
        };
        assert_eq!(admissions(false), [50, 100, 150, 200, 250, 300, 350]);
        assert_eq!(admissions(true), [50, 150, 350]);
    }
}
