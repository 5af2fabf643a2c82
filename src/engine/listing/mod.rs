//! Lists held locks, with pagination.
//!
//! A held lock is on a majority Q of the N nodes, so it is on at least one of any N-Q+1 nodes. That
//! many nodes are scanned, one after the other. A scan finds only keys; a majority of the nodes
//! then decides whether each lock is held. A listing of several pages may miss a lock that another
//! gateway granted a moment ago, because its copy can reach a node after the scan. A scan position
//! is valid only until its node restarts, so it carries [hashes of the epochs](EpochHashes).

mod epoch_hashes;

use std::collections::HashSet;
use std::sync::Arc;
use std::{fmt, iter};

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::sync::Semaphore;

use epoch_hashes::EpochHashes;

use super::healing::Replication;
use super::queue::WaitQueues;
use super::watching::Feeds;
use crate::cluster::Cluster;
use crate::cluster::operation::{self, vote};
use crate::cluster::scan::Density;
use crate::nodes::MAX_VIEWED;
use crate::protocol::node::{Command, Page, Reply};
use crate::protocol::{
    Abstention, Answer, Holder, InspectTally, InspectVote, KeyPrefix, LockKey, LockStatus, NodeSet,
    OwnerLabel, QuorumError,
};

/// A page of held locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockPage {
    /// Sorted by key within the page. Can be empty although more pages follow.
    pub locks: Vec<(LockKey, LockStatus)>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// Held locks, and their estimated size in JSON.
#[derive(Default)]
struct HeldLocks {
    locks: Vec<(LockKey, LockStatus)>,
    bytes: usize,
}

/// The page that a request is filling.
struct OpenPage {
    held: HeldLocks,
    /// The number of locks that the request has asked for.
    limit: usize,
    is_first: bool,
}

impl OpenPage {
    /// Returns whether the page is over half full, and these locks would exceed its limit.
    fn ends_before(&self, more: &HeldLocks) -> bool {
        let count = self.held.locks.len();
        self.limit / 2 < count && self.limit < count + more.locks.len()
    }

    /// Returns whether another round, from `next`, is likely to fit.
    fn has_room(&self, next: &Cursor) -> bool {
        let count = self.held.locks.len();
        // After one whole node, the others add few locks.
        let is_nearly_done = self.is_first && !next.scanned.is_empty();
        (count <= self.limit / 2 || (is_nearly_done && count < self.limit))
            && self.held.bytes <= MAX_PAGE_BYTES / 2
    }
}

/// The result of scanning a part of one node.
enum Part {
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

/// Maximum number of concurrent list requests. Each one asks the nodes about hundreds of locks.
const MAX_LISTINGS: usize = 2;
/// Maximum number of keys that one request examines. Its page is short or empty then.
const SCAN_BUDGET: usize = 64_000;
/// The same limit for a high-latency node, where each chunk costs a long round trip.
const HIGH_LATENCY_SCAN_BUDGET: usize = 16_000;
/// The number of matches wanted from one scan call. Redis may return a few more, which still fit in
/// one view.
const CHUNK_SIZE: usize = MAX_VIEWED - 6;
/// The number of chunks that are inspected concurrently.
const CONCURRENT_CHUNKS: usize = 4;
/// The limit on the estimated size of a page. Even if JSON escapes every character, the page stays
/// below the 2 MiB that clients may take as their limit.
const MAX_PAGE_BYTES: usize = 1024 * 1024;
/// The size of a lock, a holder or a waiter in JSON, without its key and labels.
const ENTRY_BYTES: usize = 160;

/// The pagination state of a listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Cursor {
    /// The node that is being scanned.
    node: usize,
    /// The nodes that have been scanned completely. Their locks were on earlier pages.
    scanned: NodeSet,
    /// The position at which the scan of `node` continues.
    position: String,
}

pub struct Lister {
    cluster: Arc<Cluster>,
    /// A list must find the leases that are not copied yet.
    replication: Arc<Replication>,
    /// Their waiters count towards the size of a page.
    queues: Arc<WaitQueues>,
    /// They report the expiry of listed leases.
    feeds: Arc<Feeds>,
    listings: Semaphore,
}

impl Lister {
    pub(super) fn new(
        cluster: &Arc<Cluster>,
        replication: &Arc<Replication>,
        queues: &Arc<WaitQueues>,
        feeds: &Arc<Feeds>,
    ) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            replication: Arc::clone(replication),
            queues: Arc::clone(queues),
            feeds: Arc::clone(feeds),
            listings: Semaphore::new(MAX_LISTINGS),
        }
    }

    /// Returns a page with about `limit` held locks, or semaphores, and fewer if they are large.
    pub async fn list(
        &self,
        prefix: &KeyPrefix,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<LockPage, ListError> {
        let _permit = self.listings.acquire().await;
        let mut page = OpenPage {
            held: HeldLocks::default(),
            limit,
            is_first: cursor.is_none(),
        };
        let mut cursor = match cursor {
            Some(text) => Cursor::parse(text)?,
            None => {
                self.replication.send_all();
                self.begin_at(0, NodeSet::default())
            }
        };
        if self.cluster.quorum().nodes() <= cursor.node {
            return Err(ListError::Cursor);
        }
        let is_far = self.cluster.batchers[cursor.node].health.distance.is_far();
        let mut left = if is_far {
            HIGH_LATENCY_SCAN_BUDGET
        } else {
            SCAN_BUDGET
        };
        let mut wanted = limit;
        loop {
            let part = self.list_on_node(prefix, &cursor, wanted, &page, left);
            match part.await? {
                Part::TooLarge(_) if !page.held.locks.is_empty() => {
                    return Ok(self.page(page.held, Some(cursor)));
                }
                Part::Listed { held, .. } if page.ends_before(&held) => {
                    return Ok(self.page(page.held, Some(cursor)));
                }
                // A cursor cannot point into a chunk, so a smaller one is scanned instead.
                Part::TooLarge(room) => wanted = (wanted.min(room) / 2).max(1),
                Part::Listed {
                    held,
                    next,
                    examined,
                } => {
                    if next.as_ref().is_some_and(|next| next.node == cursor.node) {
                        left = left.saturating_sub(examined);
                    }
                    page.held.locks.extend(held.locks);
                    page.held.bytes += held.bytes;
                    match next {
                        Some(next) if page.has_room(&next) && left > 0 => {
                            cursor = next;
                            // Few of the next keys will add a lock, so that round scans more.
                            wanted = left.min(4 * wanted);
                        }
                        next => return Ok(self.page(page.held, next)),
                    }
                }
            }
        }
    }

    fn page(&self, held: HeldLocks, next: Option<Cursor>) -> LockPage {
        let mut locks = held.locks;
        locks.sort_by(|(one, _), (other, _)| one.cmp(other));
        locks.dedup_by(|(one, _), (other, _)| one == other);
        self.feeds.record_listed(&locks);
        let next = next.map(|next| next.to_string());
        LockPage { locks, next }
    }

    /// Scans one node until `wanted` keys have matched or it has examined `budget` keys. Stops
    /// earlier when the `page` would reach its limit, or is full.
    ///
    /// The keys are scanned in chunks, so that the node is never blocked for long, and so that the
    /// other nodes can inspect one chunk while it scans the next.
    async fn list_on_node(
        &self,
        prefix: &KeyPrefix,
        from: &Cursor,
        wanted: usize,
        page: &OpenPage,
        budget: usize,
    ) -> Result<Part, ListError> {
        // No chunk is smaller than this one, so it is listed whatever its size.
        let max_bytes = if wanted > 1 || !page.held.locks.is_empty() {
            MAX_PAGE_BYTES - page.held.bytes
        } else {
            usize::MAX
        };
        let on_page: &HashSet<_> = &page.held.locks.iter().map(|(key, _)| key).collect();
        let scan = |(cursor, mut density): (Option<Cursor>, Density)| async move {
            let goes_on = density.matched < wanted && density.examined < budget;
            let Some(cursor) = cursor.filter(|at| at.node == from.node && goes_on) else {
                return Ok(None);
            };
            let hashes = self.epoch_hashes(&cursor).split(&cursor.position).0;
            let count = density.count_for(CHUNK_SIZE.min(wanted - density.matched));
            let (mut keys, next) = self.scan(prefix, cursor, count).await?;
            density.record(count, keys.len());
            let rest = (next.clone(), density);
            let inspection = async move {
                // Only the first page knows exactly which locks have been listed.
                if page.is_first {
                    keys.retain(|key| !on_page.contains(key));
                } else {
                    keys = self.unlisted(keys, from, hashes).await;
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
            held.locks.extend(chunk.locks);
            held.bytes += chunk.bytes;
            (next, examined) = (after, density.examined);
        }
        Ok(Part::Listed {
            held,
            next,
            examined,
        })
    }

    /// Returns the cursor that follows the current node, or `None` if enough nodes were scanned.
    fn next_node(&self, cursor: &Cursor, scanned: NodeSet) -> Result<Option<Cursor>, ListError> {
        let quorum = self.cluster.quorum();
        let node = cursor.node + 1;
        if quorum.blocking() <= scanned.len() {
            Ok(None)
        } else if node < quorum.nodes() {
            Ok(Some(self.begin_at(node, scanned)))
        } else {
            Err(self.cluster.unavailable().into())
        }
    }

    /// Returns a cursor at the start of the next node to scan. Skips nodes that may still be
    /// missing leases, if enough others follow, because a lease that reaches a node after its scan
    /// would count as already listed.
    fn begin_at(&self, first: usize, scanned: NodeSet) -> Cursor {
        let batchers = self.cluster.batchers[first..].iter();
        let settled = batchers.filter(|batcher| batcher.health.status().is_settled());
        let settled: Vec<_> = settled.map(|batcher| batcher.index).collect();
        let are_enough = self.cluster.quorum().blocking() <= scanned.len() + settled.len();
        let mut cursor = Cursor {
            node: if are_enough { settled[0] } else { first },
            scanned,
            position: String::new(),
        };
        cursor.position = self.epoch_hashes(&cursor).join("");
        cursor
    }

    /// Returns the current hashes of the nodes in a cursor.
    fn epoch_hashes(&self, cursor: &Cursor) -> EpochHashes {
        let epoch = |node: usize| self.cluster.batchers[node].node().scan_epoch();
        EpochHashes::from_epochs(epoch(cursor.node), cursor.scanned.iter().filter_map(epoch))
    }

    /// Scans the next keys of a node, and returns them with the next cursor. A node that does not
    /// reply is skipped, and one that has restarted is scanned again from the start.
    async fn scan(
        &self,
        prefix: &KeyPrefix,
        cursor: Cursor,
        count: usize,
    ) -> Result<(Vec<LockKey>, Option<Cursor>), ListError> {
        let (hashes, position) = self.epoch_hashes(&cursor).split(&cursor.position);
        let command = Command::Scan {
            prefix: prefix.as_ref().to_owned(),
            cursor: position.clone(),
            limit: count,
            in_quarantine: false,
        };
        match operation::ask(&self.cluster, cursor.node, command).await {
            Ok(Reply::Page(Page { mut keys, next })) => {
                keys.retain(|key| prefix.matches(key));
                let now = self.epoch_hashes(&cursor);
                let next = match next {
                    _ if hashes.node != now.node => {
                        let position = EpochHashes {
                            node: now.node,
                            ..hashes
                        }
                        .join("");
                        return Ok((Vec::new(), Some(Cursor { position, ..cursor })));
                    }
                    Some(position) => {
                        let position = hashes.join(&position);
                        Some(Cursor { position, ..cursor })
                    }
                    None => {
                        // A restarted node may have locks that its scan did not list.
                        let is_trusted = hashes.scanned == now.scanned;
                        let scanned = cursor.scanned.union(NodeSet::of(cursor.node));
                        let next = self.next_node(&cursor, scanned)?;
                        next.map(|next| {
                            if is_trusted {
                                next
                            } else {
                                self.without_deduplication(next)
                            }
                        })
                    }
                };
                Ok((keys, next))
            }
            // The node is up, but rejects the position.
            Err(Abstention::Failed(_)) if !position.is_empty() => Err(ListError::Cursor),
            _ => Ok((Vec::new(), self.next_node(&cursor, cursor.scanned)?)),
        }
    }

    /// Gives a new cursor a mismatching hash for the scanned nodes. That turns off the filter in
    /// [`Self::unlisted`], so locks may be listed twice, but none is dropped.
    fn without_deduplication(&self, cursor: Cursor) -> Cursor {
        let hashes = self.epoch_hashes(&cursor);
        let scanned = hashes.scanned ^ 1;
        let position = EpochHashes { scanned, ..hashes }.join("");
        Cursor { position, ..cursor }
    }

    /// Filters out the locks that exist on previously scanned nodes, because they were on earlier
    /// pages. If one of those nodes does not reply or has restarted, a lock may be listed twice.
    async fn unlisted(
        &self,
        mut keys: Vec<LockKey>,
        from: &Cursor,
        hashes: EpochHashes,
    ) -> Vec<LockKey> {
        for node in from.scanned.iter() {
            let mut are_listed = Vec::with_capacity(keys.len());
            for part in keys.chunks(MAX_VIEWED) {
                let has = Command::Has { keys: part.into() };
                let answer = vote!(operation::ask(&self.cluster, node, has).await, Has);
                let known = answer.into_iter().flatten().chain(iter::repeat(false));
                are_listed.extend(known.take(part.len()));
            }
            if hashes.scanned != self.epoch_hashes(from).scanned {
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
                        held.bytes += self.listed_bytes(key, &status);
                        held.locks.push((key.clone(), status));
                    }
                }
            }
            keys = rest;
        }
        Ok(held)
    }

    /// Estimates the size of a lock in JSON, with its holders and its waiters in this gateway.
    fn listed_bytes(&self, key: &LockKey, status: &LockStatus) -> usize {
        let of_holder = |holder: &Holder| ENTRY_BYTES + holder.labels.bytes();
        let holders = match status {
            LockStatus::Free | LockStatus::Contended => 0,
            LockStatus::Held(holder) => of_holder(holder),
            LockStatus::Shared { holders, .. } => {
                holders.iter().map(|shared| of_holder(&shared.holder)).sum()
            }
        };
        let waiters = self.queues.waiters(key).len() * (ENTRY_BYTES + OwnerLabel::MAX_BYTES);
        ENTRY_BYTES + key.as_str().len() + holders + waiters
    }
}

impl Cursor {
    fn parse(text: &str) -> Result<Self, ListError> {
        let mut parts = text.splitn(3, '.');
        let mut part = || parts.next().ok_or(ListError::Cursor);
        let number = |text: &str| text.parse::<u32>().map_err(|_| ListError::Cursor);
        let node = number(part()?)?;
        let scanned = number(part()?)?;
        let position = part()?.to_owned();
        let are_earlier = scanned.checked_shr(node).unwrap_or_default() == 0;
        if !are_earlier {
            return Err(ListError::Cursor);
        }
        Ok(Self {
            node: node as usize,
            scanned: NodeSet::from_bits(scanned),
            position,
        })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.node, self.scanned.bits(), self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_can_be_parsed_again_and_others_are_refused() {
        let cursor = Cursor {
            node: 1,
            scanned: NodeSet::default(),
            position: "orders/4.2".into(),
        };
        assert_eq!(cursor.to_string(), "1.0.orders/4.2");
        assert_eq!(Cursor::parse("1.0.orders/4.2"), Ok(cursor));
        assert!(Cursor::parse("2.3.").is_ok());
        for bad in [
            "",
            "1",
            "1.2",
            "x.0.",
            "-1.0.",
            "0.1.",
            "1.2.",
            "0.4294967295.",
            "0.18446744073709551615.",
            "4294967296.0.",
        ] {
            assert_eq!(Cursor::parse(bad), Err(ListError::Cursor), "{bad:?}");
        }
    }
}
