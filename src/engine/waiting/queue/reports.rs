//! The outbox for this gateway's claims. It collects changes, so that one message serves many
//! queues, and a busy queue needs few messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::{Event, Queue, State, WaitQueues};
use crate::nodes::ClaimReport;
use crate::protocol::LockKey;
use crate::protocol::order::SLACK;

/// The delay of a change for which no peer waits. Shorter waits are never reported.
const REPORT_CHANGE: Duration = Duration::from_millis(25);
/// How often all claims are renewed.
const REPORT_AGAIN: Duration = Duration::from_millis(500);

pub(super) struct Reports {
    /// The arrival of the request for which each lock was last claimed.
    sent: BTreeMap<LockKey, Instant>,
    /// The claims that differ from those that were sent. `None` withdraws one.
    changes: BTreeMap<LockKey, Option<Instant>>,
    send_at: Instant,
    renew_at: Instant,
    /// Notified when `send_at` becomes earlier.
    wake: Arc<Notify>,
}

impl Default for Reports {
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

impl Reports {
    /// Schedules the report of a claim for the request that arrived at `since`, if it has changed.
    fn schedule(&mut self, key: &LockKey, since: Option<Instant>, is_next_here: bool) {
        let sent = self.sent.get(key).copied();
        if since == sent {
            self.changes.remove(key);
            return;
        }
        self.changes.insert(key.clone(), since);
        // The peers wait for a request that has left, or do not know of a retry that is ahead.
        let has_yielded = sent.is_some() && !is_next_here;
        let is_retry = since
            .is_some_and(|since| since.elapsed() > SLACK && sent.is_none_or(|sent| since < sent));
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
        for (key, since) in std::mem::take(&mut self.changes) {
            let previous = match since {
                Some(since) => self.sent.insert(key.clone(), since),
                None => self.sent.remove(&key),
            };
            let has_advanced =
                previous.is_some_and(|previous| since.is_none_or(|since| since > previous));
            if !has_advanced {
                on_new(&key);
            }
            reports.push(ClaimReport {
                key,
                waited: since.map(|since| now - since),
                has_advanced,
            });
        }
        if self.renew_at <= now {
            self.renew_at = now + REPORT_AGAIN;
            reports.extend(self.sent.iter().map(|(key, since)| ClaimReport {
                key: key.clone(),
                waited: Some(now - *since),
                has_advanced: false,
            }));
        }
        self.send_at = self.renew_at;
        reports
    }
}

impl State {
    /// Schedules a report if the first request for a lock is no longer the one that was claimed.
    pub(super) fn update_claim(&mut self, key: &LockKey) {
        let since = self.queues.get(key).and_then(Queue::claim);
        let is_next_here = self.is_next_here(key);
        if let Some(reports) = &mut self.reports {
            reports.schedule(key, since, is_next_here);
        }
    }
}

impl WaitQueues {
    /// Waits for the next reports to the peers. Until the first call, the queues collect none.
    pub(crate) async fn next_reports(&self) -> Vec<ClaimReport> {
        loop {
            let (send_at, wake) = {
                let mut state = self.state.lock();
                let reports = state.reports.get_or_insert_default();
                if reports.send_at <= Instant::now() {
                    let mut claimed = Vec::new();
                    let due = reports.take(|key| claimed.push(key.clone()));
                    for key in claimed {
                        state.apply(&key, Event::Claimed);
                    }
                    return due;
                }
                (reports.send_at, Arc::clone(&reports.wake))
            };
            let _ = timeout_at(send_at, wake.notified()).await;
        }
    }
}
