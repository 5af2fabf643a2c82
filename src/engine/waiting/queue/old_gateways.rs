//! Turns for gateways before 0.4.0, which make no claims.
//!
//! They announce that a request waits, but not when it leaves. So their announcement delays nothing
//! until it is the oldest at a release. It then becomes a claim for just long enough to take the
//! lock.

use std::time::Duration;

use tokio::time::Instant;

use super::claims::{Entry, by_lock};
use super::{Queue, State, WaitQueues};
use crate::engine::MAX_GATEWAYS;
use crate::expiring_map::ExpiringMap;
use crate::protocol::LockKey;
use crate::protocol::delays::{ANNOUNCEMENT_LIFETIME, OLD_GATEWAY_TIME, SLACK};
use crate::protocol::order::Demand;

/// The announcements of old gateways, as the claims that they may become.
pub(super) struct Announcements(ExpiringMap<LockKey, Vec<Entry>>);

impl Default for Announcements {
    fn default() -> Self {
        Self(by_lock(ANNOUNCEMENT_LIFETIME))
    }
}

impl Announcements {
    /// Removes and returns the announcements for a lock that match and have not expired.
    fn take(&mut self, key: &LockKey, matches: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let mut entries = self.0.remove(key).unwrap_or_default();
        entries.retain(|entry| Instant::now() < entry.expires);
        let taken = entries.extract_if(.., |entry| matches(entry)).collect();
        if !entries.is_empty() {
            self.0.insert(key.clone(), entries);
        }
        taken
    }

    /// Removes the announcement of a gateway, and returns since when its request has waited.
    pub(super) fn remove(&mut self, key: &LockKey, gateway: u64) -> Option<Instant> {
        let entry = self.take(key, |entry| entry.gateway == gateway).pop()?;
        Some(entry.since)
    }
}

impl WaitQueues {
    /// Records that a request waits in an old gateway. It counts from the first announcement.
    pub(crate) fn note_old_gateway(&self, key: &LockKey, gateway: u64) {
        let (announcements, now) = (&mut self.state.lock().announcements, Instant::now());
        let since = announcements.remove(key, gateway).unwrap_or(now);
        let mut entries = announcements.0.remove(key).unwrap_or_default();
        entries.push(Entry {
            gateway,
            since,
            received: now,
            expires: now + ANNOUNCEMENT_LIFETIME,
            demand: Demand::ALL,
            granted: None,
        });
        entries.truncate(MAX_GATEWAYS);
        announcements.0.insert(key.clone(), entries);
    }
}

impl State {
    /// Leaves a released lock to the old gateways whose requests are the oldest.
    pub(super) fn serve_old_gateways(&mut self, key: &LockKey) {
        if self.announcements.0.get(key).is_none() {
            return;
        }
        let waited = self.queues.get(key).map(Queue::waited).unwrap_or_default();
        let claims = self.claims.on(key).map(|claim| claim.waited);
        let longest = claims.fold(waited, Duration::max);
        // Only the gateway that is next can leave the lock to another. Otherwise two gateways could
        // each offer a turn that the other one takes, and start to count the wait anew.
        if longest > waited + SLACK {
            return;
        }
        let now = Instant::now();
        let is_oldest = |entry: &Entry| now - entry.since > longest + SLACK;
        for entry in self.announcements.take(key, is_oldest) {
            let expires = now + OLD_GATEWAY_TIME;
            self.claims.add(key.clone(), Entry { expires, ..entry });
        }
    }
}
