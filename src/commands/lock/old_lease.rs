//! Recognises the lease that a sidecar held before it was restarted.
//!
//! The old lease shows the sidecar's own name and metadata, but so does that of a live leader with
//! the same options. Only a renewal tells them apart. The holder's TTL is unknown, so a renewal
//! shows only as an expiry that has moved between two reads.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use redlockd_client::{Holder, State, Status};
use tokio::time::Instant;

/// How far an expiry must move to count as a renewal. Two reads may reach different nodes, on which
/// the same lease ends at slightly different times.
const RENEWAL_MARGIN: Duration = Duration::from_secs(1);

/// What a sidecar knows about a lease from before its start.
pub(super) enum OldLease {
    /// No read has shown yet who holds the lock. An old lease would have these labels.
    Unknown {
        owner: Option<String>,
        metadata: BTreeMap<String, String>,
    },
    /// The first read has found a lease with the sidecar's labels, and no renewal was seen since.
    Suspected {
        fencing_token: u64,
        /// The latest time at which the lease ends without a renewal.
        expires_by: Instant,
    },
    /// There was no such lease, or it has ended or been renewed.
    RuledOut,
}

impl OldLease {
    /// Records a read of the lock, which took place at some moment of `read`. Returns whether the
    /// holder in `status` is taken for the old lease.
    pub(super) fn observe(&mut self, status: &Status, read: Range<Instant>) -> bool {
        if status.state == State::Contended {
            return false;
        }
        let suspected = status
            .holders
            .first()
            .and_then(|holder| self.suspect(holder, read));
        *self = suspected.unwrap_or(Self::RuledOut);
        matches!(self, Self::Suspected { .. })
    }

    /// Returns the next state if `holder` may be the old lease.
    fn suspect(&self, holder: &Holder, read: Range<Instant>) -> Option<Self> {
        let (token, left) = (holder.fencing_token?, holder.expires_in?);
        let expires_by = match self {
            Self::Unknown { owner, metadata } => {
                let has_own_labels = holder.owner == *owner && holder.metadata == *metadata;
                has_own_labels.then_some(read.end + left)
            }
            Self::Suspected {
                fencing_token,
                expires_by,
            } => {
                let is_renewed = read.start + left > *expires_by + RENEWAL_MARGIN;
                (token == *fencing_token && !is_renewed).then_some(*expires_by)
            }
            Self::RuledOut => None,
        }?;
        Some(Self::Suspected {
            fencing_token: token,
            expires_by,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a lock that is held with the labels of the sidecar in [`verdicts`].
    fn held(fencing_token: u64, expires_in_ms: u64) -> Value {
        let holder = json!({
            "owner": "web-0",
            "metadata": { "address": "10.0.0.1" },
            "fencing_token": fencing_token,
            "expires_in_ms": expires_in_ms,
        });
        json!({ "key": "leader", "state": "held", "holder": holder })
    }

    /// Returns the verdict on each read. A read has its period in milliseconds, and its result.
    fn verdicts<const N: usize>(reads: [(Range<u64>, Value); N]) -> [bool; N] {
        let mut old_lease = OldLease::Unknown {
            owner: Some("web-0".into()),
            metadata: [("address".into(), "10.0.0.1".into())].into(),
        };
        let started = Instant::now();
        let at = |millis| started + Duration::from_millis(millis);
        reads.map(|(read, lock)| {
            let status = Status::try_from(lock).unwrap();
            old_lease.observe(&status, at(read.start)..at(read.end))
        })
    }

    #[test]
    fn a_lease_is_suspected_until_it_is_renewed_whatever_its_ttl() {
        for ttl in [3000, 300_000] {
            let reads = [
                (0..0, held(7, ttl)),
                (1000..1000, held(7, ttl - 1000)),
                (2000..2000, held(7, ttl)),
                (3000..3000, held(7, ttl - 1000)),
            ];
            assert_eq!(verdicts(reads), [true, true, false, false]);
        }
    }

    #[test]
    fn small_renewals_add_up() {
        let reads = [0, 600, 1200].map(|at| (at..at, held(7, 2000)));
        assert_eq!(verdicts(reads), [true, true, false]);
    }

    #[test]
    fn slow_reads_and_nodes_that_differ_are_no_renewal() {
        let reads = [
            (0..2000, held(7, 8000)),
            (3000..5000, held(7, 7000)),
            (6000..6000, held(7, 4500)),
        ];
        assert_eq!(verdicts(reads), [true; 3]);
    }

    #[test]
    fn another_name_or_other_metadata_is_never_suspected() {
        for (label, value) in [
            ("owner", json!("web-1")),
            ("metadata", json!({ "address": "10.0.0.2" })),
            ("metadata", json!({})),
        ] {
            let mut lock = held(7, 9000);
            lock["holder"][label] = value;
            assert_eq!(verdicts([(0..0, lock)]), [false]);
        }
    }

    #[test]
    fn a_lease_that_began_after_the_first_read_is_never_suspected() {
        let free = json!({ "key": "leader", "state": "free" });
        let after_free = [(0..0, free), (1..1, held(8, 9000))];
        assert_eq!(verdicts(after_free), [false, false]);
        let after_old_lease = [(0..0, held(7, 9000)), (1..1, held(8, 2000))];
        assert_eq!(verdicts(after_old_lease), [true, false]);
    }

    #[test]
    fn a_contended_lock_rules_nothing_out() {
        let contended = json!({ "key": "leader", "state": "contended" });
        let reads = [(0..0, contended), (1..1, held(7, 9000))];
        assert_eq!(verdicts(reads), [false, true]);
    }
}
