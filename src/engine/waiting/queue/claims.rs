//! A bounded table of the peers' claims: for each lock, the oldest request in each gateway.
//!
//! Gateways before 0.4.0 make no claims. They announce that a request waits, but not when it
//! leaves. So their announcement delays nothing until it is the oldest at a release. It then counts
//! as a claim for just long enough to take the lock.

use std::time::Duration;

use tokio::time::Instant;

use crate::engine::MAX_GATEWAYS;
use crate::expiring_map::ExpiringMap;
use crate::protocol::LockKey;
use crate::protocol::delays::{ANNOUNCEMENT_LIFETIME, CLAIM_LIFETIME, OLD_GATEWAY_TIME, SLACK};
use crate::protocol::order::{Claim, Demand};

const MAX_BYTES: usize = 8 * 1024 * 1024;
/// The estimated memory for a lock in addition to its key, in bytes.
const OVERHEAD: usize = 256;

pub(super) struct Claims(ExpiringMap<LockKey, Vec<Entry>>);

struct Entry {
    gateway: u64,
    kind: Kind,
    since: Instant,
    received: Instant,
    expires: Instant,
    demand: Demand,
}

#[derive(PartialEq)]
enum Kind {
    Claim,
    Announcement,
}

impl Default for Claims {
    fn default() -> Self {
        Self(ExpiringMap::weighted(
            MAX_BYTES,
            ANNOUNCEMENT_LIFETIME,
            |key| key.as_str().len() + OVERHEAD,
        ))
    }
}

impl Claims {
    /// Returns the claims on a lock that have not expired.
    pub(super) fn on(&self, key: &LockKey) -> impl Iterator<Item = Claim> + Clone {
        self.0.get(key).into_iter().flatten().filter_map(|entry| {
            let now = Instant::now();
            (entry.kind == Kind::Claim && now < entry.expires).then(|| Claim {
                waited: now - entry.since,
                expires_in: entry.expires - now,
                silent_for: now - entry.received,
                demand: entry.demand,
            })
        })
    }

    /// Replaces the claim of a gateway, or removes it.
    pub(super) fn set(
        &mut self,
        key: LockKey,
        gateway: u64,
        waited: Option<Duration>,
        demand: Demand,
    ) {
        self.change(key, |entries, now| {
            entries.retain(|entry| entry.gateway != gateway);
            entries.extend(waited.map(|waited| Entry {
                gateway,
                kind: Kind::Claim,
                since: now.checked_sub(waited).unwrap_or(now),
                received: now,
                expires: now + CLAIM_LIFETIME,
                demand,
            }));
        });
    }

    /// Lets the present claims on a lock expire this `time` after their last report.
    pub(super) fn shorten(&mut self, key: LockKey, time: Duration) {
        self.change(key, |entries, _| {
            for entry in entries.iter_mut().filter(|entry| entry.kind == Kind::Claim) {
                entry.expires = entry.expires.min(entry.received + time);
            }
        });
    }

    /// Records that a request waits in an old gateway. It counts from the first announcement.
    pub(super) fn announce(&mut self, key: LockKey, gateway: u64) {
        self.change(key, |entries, now| {
            // Its claim stays, because it may have been refused by a try that gives way.
            let is_previous =
                |entry: &mut Entry| entry.gateway == gateway && entry.kind == Kind::Announcement;
            let previous = entries.extract_if(.., is_previous).next();
            entries.push(Entry {
                gateway,
                kind: Kind::Announcement,
                since: previous.map_or(now, |entry| entry.since),
                received: now,
                expires: now + ANNOUNCEMENT_LIFETIME,
                demand: Demand::ALL,
            });
        });
    }

    /// Leaves a released lock to the old gateways whose requests are the oldest. The first request
    /// of this gateway has `waited` for so long.
    pub(super) fn serve_old_gateways(&mut self, key: &LockKey, waited: Duration) {
        let mut entries = self.0.get(key).into_iter().flatten();
        if !entries.any(|entry| entry.kind == Kind::Announcement) {
            return;
        }
        let longest = self
            .on(key)
            .map(|claim| claim.waited)
            .fold(waited, Duration::max);
        // Only the gateway that is next can leave the lock to another. Otherwise two gateways could
        // each offer a turn that the other one takes, and start to count the wait anew.
        if longest > waited + SLACK {
            return;
        }
        self.change(key.clone(), |entries, now| {
            for entry in entries {
                if entry.kind == Kind::Announcement && now - entry.since > longest + SLACK {
                    (entry.kind, entry.expires) = (Kind::Claim, now + OLD_GATEWAY_TIME);
                }
            }
        });
    }

    fn change(&mut self, key: LockKey, change: impl FnOnce(&mut Vec<Entry>, Instant)) {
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
