//! The outbox for this gateway's claims. A change that decides the order of a lock's waiters is
//! sent at once. It collects the others, so that a busy queue needs few messages. One message serves
//! many queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::{Event, Queue, State, WaitQueues};
use crate::engine::peers::wire::{Advance, ClaimReport};
use crate::protocol::LockKey;
use crate::protocol::delays::{REPEAT_CHANGE, REPORT_AGAIN, REPORT_CHANGE, SLACK};
use crate::protocol::order::Demand;

/// A claim of this gateway.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct OwnClaim {
    /// The arrival of the first request.
    pub since: Instant,
    pub demand: Demand,
    pub granted_at: Option<Instant>,
    pub is_reserved: bool,
}

impl OwnClaim {
    /// Returns the arrival of the oldest writer.
    fn writer_since(self) -> Option<Instant> {
        match self.demand {
            Demand::Exclusive(later) => Some(self.since + later),
            Demand::Shared | Demand::Slots(_) => None,
        }
    }
}

/// Returns the arrival of a claim's first request or oldest writer, if it is ahead of the same in
/// the `other` claim.
fn arrival_ahead(claim: Option<OwnClaim>, other: Option<OwnClaim>) -> Option<Instant> {
    let claim = claim?;
    if other.is_none_or(|other| claim.since < other.since) {
        return Some(claim.since);
    }
    let other = other.and_then(OwnClaim::writer_since);
    claim
        .writer_since()
        .filter(|since| other.is_none_or(|other| *since < other))
}

/// A claim that differs from the one that was sent.
struct Change {
    /// `None` withdraws the claim.
    claim: Option<OwnClaim>,
    /// Whether the request that has left the queue holds the lock exclusively.
    has_taken_lock: bool,
}

pub(super) struct ClaimOutbox {
    /// The last claim on each lock.
    sent: BTreeMap<LockKey, OwnClaim>,
    changes: BTreeMap<LockKey, Change>,
    /// When the last change of a lock's claim was sent, until it has been repeated.
    unrepeated: BTreeMap<LockKey, Instant>,
    send_at: Instant,
    repeat_at: Option<Instant>,
    renew_at: Instant,
    /// Notified when `send_at` becomes earlier.
    wake: Arc<Notify>,
}

impl Default for ClaimOutbox {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            sent: BTreeMap::new(),
            changes: BTreeMap::new(),
            unrepeated: BTreeMap::new(),
            send_at: now,
            repeat_at: None,
            renew_at: now,
            wake: Arc::default(),
        }
    }
}

impl ClaimOutbox {
    /// Schedules the report of a claim, if it has changed.
    fn schedule(&mut self, key: &LockKey, change: Change, is_next_here: bool) {
        let (sent, claim) = (self.sent.get(key).copied(), change.claim);
        if claim == sent {
            self.changes.remove(key);
            return;
        }
        self.changes.insert(key.clone(), change);
        // The peers wait for a request that has left.
        let has_yielded = arrival_ahead(sent, claim).is_some() && !is_next_here;
        // They report no release without a claim, or do not know of a request that their later ones
        // must wait for.
        let is_unknown = arrival_ahead(claim, sent)
            .is_some_and(|since| sent.is_none() || !is_for_slots(claim) || since.elapsed() > SLACK);
        let delay = if has_yielded || is_unknown {
            Duration::ZERO
        } else {
            REPORT_CHANGE
        };
        let send_at = Instant::now() + delay;
        if send_at < self.send_at {
            self.send_at = send_at;
            self.wake.notify_one();
        }
    }

    /// Returns the reports that are due. Calls `on_new` with each lock whose claim is new or older.
    fn take(&mut self, mut on_new: impl FnMut(&LockKey)) -> Vec<ClaimReport> {
        let (now, mut reports) = (Instant::now(), Vec::new());
        for (key, change) in std::mem::take(&mut self.changes) {
            let claim = change.claim;
            let previous = match claim {
                Some(claim) => self.sent.insert(key.clone(), claim),
                None => self.sent.remove(&key),
            };
            if claim.is_some_and(|claim| previous.is_none_or(|old| claim.since < old.since)) {
                on_new(&key);
            }
            // A claim on slots changes too often to be repeated, but no renewal follows a withdrawal.
            if !is_for_slots(claim) {
                self.unrepeated.insert(key.clone(), now);
            }
            reports.push(ClaimReport {
                advance: match arrival_ahead(previous, claim) {
                    None => Advance::None,
                    Some(_) if change.has_taken_lock => Advance::TookLock,
                    Some(_) => Advance::Left,
                },
                has_granted: claim.and_then(|claim| claim.granted_at)
                    > previous.and_then(|old| old.granted_at),
                ..report(key, claim)
            });
        }
        if self.repeat_at.take_if(|time| *time <= now).is_some() {
            let due = (self.unrepeated).extract_if(.., |_, sent| now - *sent >= REPEAT_CHANGE);
            reports.extend(due.map(|(key, _)| {
                let claim = self.sent.get(&key).copied();
                report(key, claim)
            }));
        }
        if !self.unrepeated.is_empty() {
            self.repeat_at.get_or_insert(now + REPEAT_CHANGE);
        }
        if self.renew_at <= now {
            self.renew_at = now + REPORT_AGAIN;
            let claims = self.sent.iter();
            reports.extend(claims.map(|(key, claim)| report(key.clone(), Some(*claim))));
        }
        self.send_at = (self.repeat_at).map_or(self.renew_at, |time| time.min(self.renew_at));
        reports
    }
}

fn is_for_slots(claim: Option<OwnClaim>) -> bool {
    claim.is_some_and(|claim| matches!(claim.demand, Demand::Slots(_)))
}

/// Returns the report of a claim that has not changed.
fn report(key: LockKey, claim: Option<OwnClaim>) -> ClaimReport {
    let waited = claim.map(|claim| claim.since.elapsed());
    ClaimReport {
        key,
        waited,
        is_young: waited.is_some_and(|waited| waited < REPEAT_CHANGE) && !is_for_slots(claim),
        advance: Advance::None,
        demand: claim.map_or(Demand::ALL, |claim| claim.demand),
        has_granted: false,
        set: None,
    }
}

impl State {
    /// Schedules a report if the queue of a lock no longer matches its claim.
    pub(super) fn update_claim(&mut self, key: &LockKey, has_taken_lock: bool) {
        let claim = self.queues.get(key).and_then(Queue::claim);
        let is_next_here = self.is_next_here(key);
        if let Some(outbox) = &mut self.outbox {
            let change = Change {
                claim,
                has_taken_lock,
            };
            outbox.schedule(key, change, is_next_here);
        }
    }
}

impl WaitQueues {
    /// Waits until reports to the peers are due. Until the first call, the queues collect none.
    pub(super) async fn until_reports_are_due(&self) {
        loop {
            let (send_at, wake) = {
                let mut state = self.state.lock();
                let outbox = state.outbox.get_or_insert_default();
                (outbox.send_at, Arc::clone(&outbox.wake))
            };
            if send_at <= Instant::now() {
                return;
            }
            let _ = timeout_at(send_at, wake.notified()).await;
        }
    }

    /// Passes the reports that are due to `send`. No queue changes meanwhile, so the message about
    /// a later release cannot overtake them.
    pub(super) fn send_due_reports(&self, send: impl FnOnce(Vec<ClaimReport>)) {
        let mut state = self.state.lock();
        let is_due = |outbox: &&mut ClaimOutbox| outbox.send_at <= Instant::now();
        if let Some(outbox) = state.outbox.as_mut().filter(is_due) {
            let mut claimed = Vec::new();
            let mut reports = outbox.take(|key| claimed.push(key.clone()));
            for report in &mut reports {
                report.set = state.queues.get(&report.key).and_then(Queue::waiting_set);
            }
            send(reports);
            for key in claimed {
                state.apply(&key, Event::Claimed);
            }
        }
    }
}
