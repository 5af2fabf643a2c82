//! The records that Redis and the embedded node store for a held lock, and their string format.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::millis;
use crate::protocol::{AttemptId, Ballot, Holder, HolderLabels, LeaseHash, Lifetime, LockKey};

/// One lease on one lock, as `BALLOT ATTEMPT LEASE LABELS`. The ballot and the attempt are 16
/// characters wide, and the hash of the lease id 32.
///
/// If the lease has a [`Lifetime`], a tab and its three numbers follow. In the record of a set,
/// each of its locks follows on a line of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockRecord {
    pub ballot: Ballot,
    /// The attempt that wrote the record. `None`, stored as a dash, means that the record is firm:
    /// no cancel removes it.
    pub attempt: Option<AttemptId>,
    pub lease: LeaseHash,
    pub labels: HolderLabels,
    pub lifetime: Lifetime,
    /// The locks of a set. Empty unless this is the record of a set.
    pub members: Arc<[LockKey]>,
}

/// One holder, stored as `EXPIRES SLOT` followed by its [`LockRecord`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HolderRecord {
    /// The expiry in milliseconds since 1970. As in Redis, the record is live up to and including
    /// that millisecond.
    pub expires_ms: u64,
    /// The slot number, or 0 for a lock.
    pub slot: u16,
    pub record: LockRecord,
}

impl LockRecord {
    /// Parses a record. Returns `None` if another program wrote it.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.split('\n');
        let mut fields = lines.next()?.splitn(4, ' ');
        let ballot = fields.next().filter(|field| field.len() == 16)?;
        let attempt = match fields.next()? {
            "-" => None,
            hex if hex.len() == 16 => Some(AttemptId(u64::from_str_radix(hex, 16).ok()?)),
            _ => return None,
        };
        let lease = LeaseHash::parse(fields.next()?)?;
        let rest = fields.next()?;
        let (labels, lifetime) = match rest.split_once('\t') {
            Some((labels, lifetime)) => (labels, parse_lifetime(lifetime)?),
            None => (rest, Lifetime::default()),
        };
        Some(Self {
            ballot: Ballot::from_micros(ballot.parse().ok()?),
            attempt,
            lease,
            labels: HolderLabels::parse(labels),
            lifetime,
            // `collect` would allocate even for an empty list.
            members: if text.contains('\n') {
                lines
                    .map(|name| LockKey::new(name).ok())
                    .collect::<Option<_>>()?
            } else {
                Arc::default()
            },
        })
    }

    /// Returns the holder as other callers see it. `left` is the time until the record expires, if
    /// it does.
    pub(crate) fn holder(&self, left: Option<Duration>) -> Holder {
        Holder {
            ballot: Some(self.ballot),
            lease: Some(self.lease),
            labels: self.labels.clone(),
            left,
            attempt: self.attempt,
            is_over: left.is_some_and(|left| self.lifetime.is_over(millis(left))),
            lock_delay_ms: u32::try_from(self.lifetime.delay_ms).unwrap_or(u32::MAX),
            ..Holder::default()
        }
    }
}

fn parse_lifetime(text: &str) -> Option<Lifetime> {
    let numbers = text.split(' ').map(|number| number.parse().ok());
    let [ends_ms, min_hold_until_ms, delay_ms] = numbers.collect::<Option<Vec<_>>>()?[..] else {
        return None;
    };
    Some(Lifetime {
        ends_ms,
        min_hold_until_ms,
        delay_ms,
    })
}

impl HolderRecord {
    /// Returns whether the lease has ended and only its `lock_delay` is left.
    pub(crate) fn is_over(&self, now_ms: u64) -> bool {
        self.record.lifetime.is_over(self.expires_ms - now_ms)
    }

    /// Returns the time until the lease ends, excluding its `lock_delay`.
    pub(crate) fn lease_left(&self, now_ms: u64) -> Duration {
        let left_ms = self.expires_ms - now_ms;
        Duration::from_millis(left_ms.saturating_sub(self.record.lifetime.delay_ms))
    }

    /// Returns the record made firm, so that no cancel removes it.
    pub(crate) fn firm(mut self) -> Self {
        self.record.attempt = None;
        self
    }

    /// Returns the holder of a shared lock as other callers see it.
    pub(crate) fn holder(&self, now_ms: u64) -> Holder {
        let left = Duration::from_millis(self.expires_ms - now_ms);
        Holder {
            is_shared: true,
            ..self.record.holder(Some(left))
        }
    }

    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.splitn(3, ' ');
        Some(Self {
            expires_ms: fields.next()?.parse().ok()?,
            slot: fields.next()?.parse().ok()?,
            record: LockRecord::parse(fields.next()?)?,
        })
    }
}

impl fmt::Display for LockRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016} ", self.ballot)?;
        match self.attempt {
            Some(attempt) => write!(f, "{attempt}")?,
            None => f.write_str("-")?,
        }
        write!(f, " {} {}", self.lease, self.labels)?;
        let lifetime = &self.lifetime;
        if *lifetime != Lifetime::default() {
            let (ends, min_hold) = (lifetime.ends_ms, lifetime.min_hold_until_ms);
            write!(f, "\t{ends} {min_hold} {}", lifetime.delay_ms)?;
        }
        self.members
            .iter()
            .try_for_each(|member| write!(f, "\n{member}"))
    }
}
