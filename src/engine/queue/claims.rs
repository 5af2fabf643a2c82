//! A bounded table of the peers' claims: for each lock, the oldest request in each gateway.

use std::time::Duration;

use tokio::time::Instant;

use crate::engine::peers::MAX_GATEWAYS;
use crate::engine::peers::wire::ClaimReport;
use crate::protocol::LockKey;
use crate::protocol::delays::{CLAIM_LIFETIME, OVERDUE, YOUNG_CLAIM_LIFETIME};
use crate::protocol::order::{Claim, Demand};
use crate::protocol::reservation::WaitingSet;
use crate::util::expiring_map::ExpiringMap;

const MAX_BYTES: usize = 8 * 1024 * 1024;
/// The estimated memory for a lock in addition to its key, in bytes.
const OVERHEAD: usize = 256;

pub(super) struct Claims(ExpiringMap<LockKey, Vec<ReceivedClaim>>);

struct ReceivedClaim {
    gateway: u64,
    since: Instant,
    received: Instant,
    expires: Instant,
    demand: Demand,
    /// When the gateway last reported a grant.
    granted: Option<Instant>,
    set: Option<WaitingSet>,
}

impl Default for Claims {
    fn default() -> Self {
        let size = |key: &LockKey| key.as_str().len() + OVERHEAD;
        Self(ExpiringMap::weighted(MAX_BYTES, CLAIM_LIFETIME, size))
    }
}

impl Claims {
    /// Returns the claims on a lock that have not expired.
    pub(super) fn on(&self, key: &LockKey) -> impl Iterator<Item = Claim> + Clone {
        self.0.get(key).into_iter().flatten().filter_map(|entry| {
            let now = Instant::now();
            (now < entry.expires).then(|| Claim {
                waited: now - entry.since,
                expires_in: entry.expires - now,
                silent_for: now - entry.received,
                demand: entry.demand,
                granted_ago: entry.granted.map(|granted| now - granted),
            })
        })
    }

    /// Returns the sets that have reserved a lock, unless the claim of their gateway is overdue.
    pub(super) fn waiting_sets(&self, key: &LockKey) -> impl Iterator<Item = WaitingSet> {
        self.0.get(key).into_iter().flatten().filter_map(|entry| {
            let mut set = entry.set.clone()?;
            let silent_for = entry.received.elapsed();
            set.waited += silent_for;
            (silent_for < OVERDUE).then_some(set)
        })
    }

    /// Replaces the claim of a gateway, or removes it.
    pub(super) fn set(&mut self, gateway: u64, report: &ClaimReport) {
        let lifetime = if report.is_young {
            YOUNG_CLAIM_LIFETIME
        } else {
            CLAIM_LIFETIME
        };
        self.change(report.key.clone(), |entries, now| {
            let previous = entries.extract_if(.., |entry| entry.gateway == gateway);
            let granted = previous.filter_map(|entry| entry.granted).max();
            entries.extend(report.waited.map(|waited| ReceivedClaim {
                gateway,
                since: now.checked_sub(waited).unwrap_or(now),
                received: now,
                expires: now + lifetime,
                demand: report.demand,
                granted: report.has_granted.then_some(now).or(granted),
                set: report.set.clone(),
            }));
        });
    }

    /// Lets the present claims on a lock expire this `time` after their last report.
    pub(super) fn shorten(&mut self, key: LockKey, time: Duration) {
        self.change(key, |entries, _| {
            for entry in entries {
                entry.expires = entry.expires.min(entry.received + time);
            }
        });
    }

    fn change(&mut self, key: LockKey, change: impl FnOnce(&mut Vec<ReceivedClaim>, Instant)) {
        let now = Instant::now();
        let mut entries = self.0.remove(&key).unwrap_or_default();
        entries.retain(|entry| now < entry.expires);
        change(&mut entries, now);
        entries.truncate(MAX_GATEWAYS);
        if !entries.is_empty() {
            self.0.insert(key, entries);
        }
    }
}
