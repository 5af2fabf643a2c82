//! The outbox for this gateway's claims. It collects changes, so that one message serves many
//! queues, and a busy queue needs few messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::{Event, Queue, State, WaitQueues};
use crate::engine::peers::wire::ClaimReport;
use crate::protocol::LockKey;
use crate::protocol::delays::{REPORT_AGAIN, REPORT_CHANGE, SLACK};
use crate::protocol::order::Demand;

/// A claim of this gateway.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct OwnClaim {
    /// The arrival of the first request.
    pub since: Instant,
    pub demand: Demand,
    pub granted_at: Option<Instant>,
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

pub(super) struct ClaimOutbox {
    /// The last claim on each lock.
    sent: BTreeMap<LockKey, OwnClaim>,
    /// The claims that differ from those that were sent. `None` withdraws one.
    changes: BTreeMap<LockKey, Option<OwnClaim>>,
    send_at: Instant,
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
            send_at: now,
            renew_at: now,
            wake: Arc::default(),
        }
    }
}

impl ClaimOutbox {
    /// Schedules the report of a claim, if it has changed.
    fn schedule(&mut self, key: &LockKey, claim: Option<OwnClaim>, is_next_here: bool) {
        let sent = self.sent.get(key).copied();
        if claim == sent {
            self.changes.remove(key);
            return;
        }
        self.changes.insert(key.clone(), claim);
        // The peers wait for a request that has left, or do not know of a retry that is ahead.
        let has_yielded = arrival_ahead(sent, claim).is_some() && !is_next_here;
        let is_retry = arrival_ahead(claim, sent).is_some_and(|since| since.elapsed() > SLACK);
        let delay = if has_yielded || is_retry {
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
        for (key, claim) in std::mem::take(&mut self.changes) {
            let previous = match claim {
                Some(claim) => self.sent.insert(key.clone(), claim),
                None => self.sent.remove(&key),
            };
            if claim.is_some_and(|claim| previous.is_none_or(|old| claim.since < old.since)) {
                on_new(&key);
            }
            reports.push(ClaimReport {
                key,
                waited: claim.map(|claim| now - claim.since),
                has_advanced: arrival_ahead(previous, claim).is_some(),
                demand: claim.map_or(Demand::ALL, |claim| claim.demand),
                has_granted: claim.and_then(|claim| claim.granted_at)
                    > previous.and_then(|old| old.granted_at),
            });
        }
        if self.renew_at <= now {
            self.renew_at = now + REPORT_AGAIN;
            reports.extend(self.sent.iter().map(|(key, claim)| ClaimReport {
                key: key.clone(),
                waited: Some(now - claim.since),
                has_advanced: false,
                demand: claim.demand,
                has_granted: false,
            }));
        }
        self.send_at = self.renew_at;
        reports
    }
}

impl State {
    /// Schedules a report if the queue of a lock no longer matches its claim.
    pub(super) fn update_claim(&mut self, key: &LockKey) {
        let claim = self.queues.get(key).and_then(Queue::claim);
        let is_next_here = self.is_next_here(key);
        if let Some(outbox) = &mut self.outbox {
            outbox.schedule(key, claim, is_next_here);
        }
    }
}

impl WaitQueues {
    /// Waits for the next reports to the peers. Until the first call, the queues collect none.
    pub(crate) async fn next_reports(&self) -> Vec<ClaimReport> {
        loop {
            let (send_at, wake) = {
                let mut state = self.state.lock();
                let outbox = state.outbox.get_or_insert_default();
                if outbox.send_at <= Instant::now() {
                    let mut claimed = Vec::new();
                    let due = outbox.take(|key| claimed.push(key.clone()));
                    for key in claimed {
                        state.apply(&key, Event::Claimed);
                    }
                    return due;
                }
                (outbox.send_at, Arc::clone(&outbox.wake))
            };
            let _ = timeout_at(send_at, wake.notified()).await;
        }
    }
}
