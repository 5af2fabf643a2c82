//! Reads locks, or lists the keys of held locks, on one node.

use std::ops::Bound;
use std::time::Duration;

use super::{Batch, Page, Record, State};
use crate::protocol::{InspectVote, LockKey, Metadata, SharedHolder};

/// The maximum number of shared holders for which an inspection includes metadata. With more,
/// reading the metadata could block a node for several milliseconds. The stored TTL is always included.
pub(crate) const SHOWN_METADATA: usize = 16;
/// The limit on shared holders in a view of several locks, which also keeps a node from blocking.
/// The view ends after the lock that reaches the limit.
pub const SHOWN_HOLDERS: usize = 100;

impl State {
    pub(super) fn inspect(&self, batch: &Batch, key: &LockKey) -> InspectVote {
        let now_ms = batch.now_ms();
        self.record(batch, key)
            .map_or(InspectVote::Free, |(record, expires_ms)| {
                let left = Duration::from_millis(expires_ms - now_ms);
                record.inspect(Some(left), now_ms)
            })
    }

    pub(super) fn view(&self, batch: &Batch, keys: &[LockKey]) -> Vec<InspectVote> {
        let mut holders = 0;
        let view = |key| {
            let vote = (holders < SHOWN_HOLDERS).then(|| self.inspect(batch, key))?;
            if let InspectVote::Shared { holders: more, .. } = &vote {
                holders += more.len();
            }
            Some(vote)
        };
        keys.iter().map_while(view).collect()
    }

    pub(super) fn has(&self, batch: &Batch, keys: &[LockKey]) -> Vec<bool> {
        let has_record = |key| self.record(batch, key).is_some();
        keys.iter().map(has_record).collect()
    }

    /// Lists the keys of locks and internal records under `prefix`, starting after the key
    /// `cursor`. Some of them may have expired.
    pub(super) fn scan(&self, prefix: &str, cursor: &str, limit: usize) -> Page {
        // A prefix need not be a valid key.
        let start = LockKey::stored(prefix.max(cursor)).map_or(Bound::Unbounded, Bound::Included);
        let mut keys: Vec<LockKey> = self
            .locks
            .range((start, Bound::Unbounded))
            .map(|(key, _)| key)
            .skip_while(|key| key.as_str() < prefix)
            .take_while(|key| key.as_str().starts_with(prefix))
            .filter(|key| cursor < key.as_str())
            .take(limit + 1)
            .cloned()
            .collect();
        let mut next = None;
        if keys.len() > limit {
            keys.truncate(limit);
            next = keys.last().map(|key| key.as_str().to_owned());
        }
        Page { keys, next }
    }
}

impl Record {
    /// Returns the view of this record for an inspection. `left` is the time until the record
    /// expires, if it does.
    pub fn inspect(&self, left: Option<Duration>, now_ms: u64) -> InspectVote {
        match self {
            Self::Exclusive(record) => InspectVote::Held {
                lease: Some(record.lease),
                holder: record.holder(left),
                members: record.members.clone(),
            },
            Self::Shared(shared) => {
                let live = shared
                    .holders
                    .values()
                    .filter(|holder| now_ms <= holder.expires_ms);
                let holders = live.map(|holder| SharedHolder {
                    lease: holder.record.lease,
                    slot: holder.slot,
                    holder: holder.holder(now_ms),
                });
                let mut holders: Vec<_> = holders.collect();
                if holders.len() > SHOWN_METADATA {
                    for shared in &mut holders {
                        let metadata = &mut shared.holder.labels.metadata;
                        let ttl = std::mem::take(metadata).ttl();
                        *metadata = ttl
                            .map(|ttl| Metadata::default().with_ttl(ttl))
                            .unwrap_or_default();
                    }
                }
                InspectVote::of_shared(shared.limit, holders)
            }
        }
    }
}
