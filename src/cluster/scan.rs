//! Scans the keys of all locks on a node, page by page.

use std::sync::Arc;

use futures_util::{Stream, stream};

use super::Cluster;
use super::operation::{ask, vote};
use crate::protocol::node::Command;
use crate::protocol::{Abstention, Answer, LockKey};

/// The number of lock keys that a page should have.
const PAGE_SIZE: usize = 1000;
/// Maximum number of keys that a node examines in one call. That blocks it for about 5 ms.
const MAX_EXAMINED: usize = 4000;

/// How many of the keys that a scan has examined were a match. Few are under a narrow prefix, and
/// in a database that other programs use too.
#[derive(Clone, Copy, Default)]
pub(crate) struct Density {
    pub examined: usize,
    pub matched: usize,
}

impl Density {
    /// Returns how many keys the next call should examine to find about `wanted` matches.
    pub(crate) fn count_for(self, wanted: usize) -> usize {
        let keys_per_match = (self.examined / (self.matched + 1)).max(1);
        (wanted * keys_per_match).min(MAX_EXAMINED)
    }

    pub(crate) fn record(&mut self, examined: usize, matched: usize) {
        self.examined += examined;
        self.matched += matched;
    }
}

impl Cluster {
    /// Streams the lock keys on a node, including those of expired locks. A node that is
    /// `in_quarantine` may have stale data. Fails if the node restarts during the scan, because
    /// keys would be skipped.
    pub(crate) fn pages(
        self: &Arc<Self>,
        node: usize,
        in_quarantine: bool,
    ) -> impl Stream<Item = Answer<Vec<LockKey>>> + use<> {
        let cluster = Arc::clone(self);
        let epoch = cluster.batchers[node].node().scan_epoch();
        let start = (Some(String::new()), Density::default());
        stream::try_unfold(start, move |(next, mut density)| {
            let (cluster, epoch) = (Arc::clone(&cluster), epoch.clone());
            async move {
                let Some(cursor) = next else {
                    return Ok(None);
                };
                let limit = density.count_for(PAGE_SIZE);
                let scan = Command::Scan {
                    prefix: String::new(),
                    cursor,
                    limit,
                    in_quarantine,
                };
                let page = vote!(ask(&cluster, node, scan).await, Page)?;
                if cluster.batchers[node].node().scan_epoch() != epoch {
                    return Err(Abstention::Epoch);
                }
                density.record(limit, page.keys.len());
                Ok(Some((page.keys, (page.next, density))))
            }
        })
    }
}
