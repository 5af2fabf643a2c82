//! Scans a part of one node for keys, and reads from a majority which of those locks are held.

use std::collections::HashSet;
use std::iter;
use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use super::cursor::Cursor;
use super::page::{HeldLocks, OpenPage};
use crate::cluster::Cluster;
use crate::cluster::operation::{self, vote};
use crate::cluster::scan::Density;
use crate::engine::queue::WaitQueues;
use crate::nodes::MAX_VIEWED;
use crate::protocol::node::{Command, Page, Reply};
use crate::protocol::{
    Abstention, Answer, InspectTally, InspectVote, KeyPrefix, LockKey, LockStatus, QuorumError,
};

/// The number of matches wanted from one scan call. Redis may return a few more, which still fit in
/// one view.
const CHUNK_SIZE: usize = MAX_VIEWED - 6;
/// The number of chunks that are inspected concurrently.
const CONCURRENT_CHUNKS: usize = 4;

/// The result of scanning a part of one node.
pub(super) enum Part {
    Listed {
        held: HeldLocks,
        next: Option<Cursor>,
        /// How many keys the node has examined.
        examined: usize,
    },
    /// The locks of the first chunk are too large for a page, which has room for about so many.
    TooLarge(usize),
}

/// The error of a list request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    #[error("the cursor is not valid")]
    Cursor,
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

pub(super) struct Scanner {
    pub cluster: Arc<Cluster>,
    /// Their waiters count towards the size of a page.
    pub queues: Arc<WaitQueues>,
}

impl Scanner {
    /// Scans one node until `wanted` keys have matched or it has examined `budget` keys. Stops
    /// earlier when the `page` would reach its limit, or is full.
    ///
    /// The keys are scanned in chunks, so that the node is never blocked for long, and so that the
    /// other nodes can inspect one chunk while it scans the next.
    pub(super) async fn scan_node(
        &self,
        prefix: &KeyPrefix,
        from: &Cursor,
        wanted: usize,
        page: &OpenPage,
        budget: usize,
    ) -> Result<Part, ListError> {
        let max_bytes = page.bytes_left(wanted);
        let on_page: &HashSet<_> = &page.held.locks.iter().map(|(key, _)| key).collect();
        let scan = |(cursor, mut density): (Option<Cursor>, Density)| async move {
            let goes_on = density.matched < wanted && density.examined < budget;
            let Some(cursor) = cursor.filter(|at| at.node == from.node && goes_on) else {
                return Ok(None);
            };
            let count = density.count_for(CHUNK_SIZE.min(wanted - density.matched));
            let (mut keys, next) = self.scan_chunk(prefix, cursor, count).await?;
            density.record(count, keys.len());
            let rest = (next.clone(), density);
            let inspection = async move {
                // Only the first page knows exactly which locks have been listed.
                if page.is_first {
                    keys.retain(|key| !on_page.contains(key));
                } else {
                    keys = self.unlisted(keys, from).await;
                }
                Ok((self.held_locks(&keys, max_bytes).await?, next, density))
            };
            Ok::<_, ListError>(Some((inspection.boxed(), rest)))
        };
        let (mut held, mut next, mut examined) = (HeldLocks::default(), Some(from.clone()), 0);
        let inspections = stream::try_unfold((next.clone(), Density::default()), scan).boxed();
        let mut inspections = inspections.try_buffered(CONCURRENT_CHUNKS);
        while page.held.locks.len() + held.locks.len() < page.limit
            && let Some((chunk, after, density)) = inspections.try_next().await?
        {
            if held.bytes + chunk.bytes > max_bytes {
                if examined == 0 {
                    return Ok(Part::TooLarge(chunk.locks.len()));
                }
                break;
            }
            held.append(chunk);
            (next, examined) = (after, density.examined);
        }
        Ok(Part::Listed {
            held,
            next,
            examined,
        })
    }

    /// Scans the next keys of a node, and returns them with the next cursor. A node that does not
    /// reply is skipped, and one that has restarted is scanned again from the start.
    async fn scan_chunk(
        &self,
        prefix: &KeyPrefix,
        cursor: Cursor,
        count: usize,
    ) -> Result<(Vec<LockKey>, Option<Cursor>), ListError> {
        let command = Command::Scan {
            prefix: prefix.as_ref().to_owned(),
            cursor: cursor.position.clone(),
            limit: count,
            in_quarantine: false,
        };
        match operation::ask(&self.cluster, cursor.node, command).await {
            Ok(Reply::Page(Page { mut keys, next })) => {
                if let Some(start) = cursor.after_restart(&self.cluster) {
                    return Ok((Vec::new(), Some(start)));
                }
                keys.retain(|key| prefix.matches(key));
                Ok((keys, cursor.advance(next, &self.cluster)?))
            }
            // The node is up, but rejects the position.
            Err(Abstention::Failed(_)) if !cursor.position.is_empty() => Err(ListError::Cursor),
            _ => Ok((Vec::new(), cursor.skip_node(&self.cluster)?)),
        }
    }

    /// Filters out the locks that exist on previously scanned nodes, because they were on earlier
    /// pages. If one of those nodes does not reply or has restarted, a lock may be listed twice.
    async fn unlisted(&self, mut keys: Vec<LockKey>, from: &Cursor) -> Vec<LockKey> {
        for node in from.scanned.iter() {
            let mut are_listed = Vec::with_capacity(keys.len());
            for part in keys.chunks(MAX_VIEWED) {
                let has = Command::Has { keys: part.into() };
                let answer = vote!(operation::ask(&self.cluster, node, has).await, Has);
                let known = answer.into_iter().flatten().chain(iter::repeat(false));
                are_listed.extend(known.take(part.len()));
            }
            if !from.has_listed_scanned(&self.cluster) {
                break;
            }
            let mut are_listed = are_listed.into_iter();
            keys.retain(|_| are_listed.next() != Some(true));
        }
        keys
    }

    /// Returns those of the locks that are held according to a majority. Stops early once they
    /// are larger than `max_bytes`.
    async fn held_locks(
        &self,
        mut keys: &[LockKey],
        max_bytes: usize,
    ) -> Result<HeldLocks, QuorumError> {
        let mut held = HeldLocks::default();
        while !keys.is_empty() && held.bytes <= max_bytes {
            let new_tally = |_| (InspectTally::new(&self.cluster.names), None);
            let mut tallies: Vec<_> = keys.iter().map(new_tally).collect();
            let count = move |node, answer: Answer<Vec<InspectVote>>| {
                let views: Vec<_> = match answer {
                    Ok(views) => views.into_iter().map(Ok).collect(),
                    Err(abstention) => vec![Err(abstention); tallies.len()],
                };
                tallies.truncate(views.len().max(1));
                for ((tally, status), view) in tallies.iter_mut().zip(views) {
                    if status.is_none() {
                        *status = tally.vote(node, view);
                    }
                }
                let is_decided = tallies.iter().all(|(_, status)| status.is_some());
                is_decided.then(|| std::mem::take(&mut tallies))
            };
            // Prefer the first nodes: they are the ones being scanned, so these keys are still in
            // their CPU caches.
            let tallies = self
                .cluster
                .view(keys, self.cluster.majority_from(0), count)
                .await;
            let (shown, rest) = keys.split_at(tallies.len());
            for (key, (_, status)) in shown.iter().zip(tallies) {
                match status.transpose()? {
                    None | Some(LockStatus::Free | LockStatus::Contended) => {}
                    Some(status) => {
                        held.push(key.clone(), status, self.queues.waiters(key).len());
                    }
                }
            }
            keys = rest;
        }
        Ok(held)
    }
}
