//! Lists held locks, with pagination.
//!
//! A held lock is on a majority Q of the N nodes, so it is on at least one of any N-Q+1 nodes. That
//! many nodes are scanned, one after the other. A scan finds only keys; a majority of the nodes
//! then decides whether each lock is held. A lock that another gateway granted a moment ago may be
//! missing, because its copy can reach a node after the scan. A scan position is valid only until
//! its node restarts, so it carries [stamps](Stamps).

use std::fmt;

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use super::Engine;
use super::operation::{self, vote};
use super::stamps::Stamps;
use crate::nodes::MAX_VIEWED;
use crate::protocol::node::{Command, Page, Reply};
use crate::protocol::{
    Abstention, Answer, InspectTally, InspectVote, KeyPrefix, LockKey, LockStatus, NodeSet,
    QuorumError,
};

/// A page of held locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockPage {
    /// Sorted by key within the page. Can be empty although more pages follow.
    pub locks: Vec<(LockKey, LockStatus)>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
}

type HeldLocks = Vec<(LockKey, LockStatus)>;

/// The error of a list request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    #[error("the cursor is not valid")]
    Cursor,
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

/// Maximum number of keys that one request scans without a match before it returns an empty page.
const SCAN_BUDGET: usize = 64_000;
/// The same limit for a high-latency node, where each chunk costs a long round trip.
const HIGH_LATENCY_SCAN_BUDGET: usize = 16_000;
/// The number of keys requested per scan call. Redis may return a few more, which still fit in one
/// view.
const CHUNK_SIZE: usize = MAX_VIEWED - 6;
/// The number of chunks that are inspected concurrently.
const CONCURRENT_CHUNKS: usize = 4;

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

impl Engine {
    /// Returns a page with about `limit` held locks, or semaphores.
    pub async fn list(
        &self,
        prefix: &KeyPrefix,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<LockPage, ListError> {
        let _permit = self.listings.acquire().await;
        let mut cursor = match cursor {
            Some(text) => Cursor::parse(text)?,
            None => {
                self.replication.send_all();
                self.begin_at(0, NodeSet::default())
            }
        };
        if self.nodes.quorum().nodes() <= cursor.node {
            return Err(ListError::Cursor);
        }
        let is_far = self.nodes.batchers[cursor.node].health.distance.is_far();
        let mut left = if is_far {
            HIGH_LATENCY_SCAN_BUDGET
        } else {
            SCAN_BUDGET
        };
        let mut count = limit;
        loop {
            let (locks, next) = self.list_on_node(prefix, &cursor, count, limit).await?;
            if next.as_ref().is_some_and(|next| next.node == cursor.node) {
                left = left.saturating_sub(count);
            }
            match next {
                Some(next) if locks.is_empty() && left > 0 => {
                    cursor = next;
                    // The page is still empty, so the next round scans more keys.
                    count = left.min(4 * count);
                }
                next => {
                    self.watchers.feeds.listed(&locks);
                    let next = next.map(|next| next.to_string());
                    return Ok(LockPage { locks, next });
                }
            }
        }
    }

    /// Scans up to `count` keys of one node, and stops after `limit` held locks. Returns these
    /// locks and the next cursor.
    ///
    /// The keys are scanned in chunks, so that the node is never blocked for long, and so that the
    /// other nodes can inspect one chunk while it scans the next.
    async fn list_on_node(
        &self,
        prefix: &KeyPrefix,
        from: &Cursor,
        count: usize,
        limit: usize,
    ) -> Result<(HeldLocks, Option<Cursor>), ListError> {
        let scan = |(cursor, left): (Option<Cursor>, usize)| async move {
            let Some(cursor) = cursor.filter(|at| at.node == from.node && left > 0) else {
                return Ok(None);
            };
            let stamps = self.stamps(&cursor).split(&cursor.position).0;
            let (keys, next) = self.scan(prefix, cursor, left.min(CHUNK_SIZE)).await?;
            let rest = (next.clone(), left.saturating_sub(CHUNK_SIZE));
            let inspection = async move {
                let keys = self.unlisted(keys, from, stamps).await;
                Ok((self.held_locks(&keys).await?, next))
            };
            Ok::<_, ListError>(Some((inspection.boxed(), rest)))
        };
        let mut next = Some(from.clone());
        let inspections = stream::try_unfold((next.clone(), count), scan).boxed();
        let mut inspections = inspections.try_buffered(CONCURRENT_CHUNKS);
        let mut locks = HeldLocks::new();
        while locks.len() < limit
            && let Some((held, after)) = inspections.try_next().await?
        {
            locks.extend(held);
            next = after;
        }
        locks.sort_by(|(one, _), (other, _)| one.cmp(other));
        locks.dedup_by(|(one, _), (other, _)| one == other);
        Ok((locks, next))
    }

    /// Returns the cursor that follows the current node, or `None` if enough nodes were scanned.
    fn next_node(&self, cursor: &Cursor, scanned: NodeSet) -> Result<Option<Cursor>, ListError> {
        let quorum = self.nodes.quorum();
        let node = cursor.node + 1;
        if quorum.blocking() <= scanned.len() {
            Ok(None)
        } else if node < quorum.nodes() {
            Ok(Some(self.begin_at(node, scanned)))
        } else {
            Err(self.nodes.unavailable().into())
        }
    }

    /// Returns a cursor at the start of the next node to scan. Skips nodes that may still be
    /// missing leases, if enough others follow, because a lease that reaches a node after its scan
    /// would count as already listed.
    fn begin_at(&self, first: usize, scanned: NodeSet) -> Cursor {
        let batchers = self.nodes.batchers[first..].iter();
        let settled = batchers.filter(|batcher| batcher.health.status().is_settled());
        let settled: Vec<_> = settled.map(|batcher| batcher.index).collect();
        let are_enough = self.nodes.quorum().blocking() <= scanned.len() + settled.len();
        let mut cursor = Cursor {
            node: if are_enough { settled[0] } else { first },
            scanned,
            position: String::new(),
        };
        cursor.position = self.stamps(&cursor).join("");
        cursor
    }

    /// Returns the current stamps of the nodes in a cursor.
    fn stamps(&self, cursor: &Cursor) -> Stamps {
        let epoch = |node: usize| self.nodes.batchers[node].node().scan_epoch();
        Stamps::of(epoch(cursor.node), cursor.scanned.iter().filter_map(epoch))
    }

    /// Scans the next keys of a node, and returns them with the next cursor. A node that does not
    /// reply is skipped, and one that has restarted is scanned again from the start.
    async fn scan(
        &self,
        prefix: &KeyPrefix,
        cursor: Cursor,
        count: usize,
    ) -> Result<(Vec<LockKey>, Option<Cursor>), ListError> {
        let (stamps, position) = self.stamps(&cursor).split(&cursor.position);
        let command = Command::Scan {
            prefix: prefix.as_ref().to_owned(),
            cursor: position.clone(),
            limit: count,
            in_quarantine: false,
        };
        match operation::ask(&self.nodes, cursor.node, command).await {
            Ok(Reply::Page(Page { mut keys, next })) => {
                keys.retain(|key| prefix.matches(key));
                let now = self.stamps(&cursor);
                let next = match next {
                    _ if stamps.node != now.node => {
                        let position = Stamps {
                            node: now.node,
                            ..stamps
                        }
                        .join("");
                        return Ok((Vec::new(), Some(Cursor { position, ..cursor })));
                    }
                    Some(position) => {
                        let position = stamps.join(&position);
                        Some(Cursor { position, ..cursor })
                    }
                    None => {
                        // A restarted node may have locks that its scan did not list.
                        let is_trusted = stamps.scanned == now.scanned;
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

    /// Gives a new cursor a mismatching stamp for the scanned nodes. That turns off the filter in
    /// [`Self::unlisted`], so locks may be listed twice, but none is dropped.
    fn without_deduplication(&self, cursor: Cursor) -> Cursor {
        let stamps = self.stamps(&cursor);
        let scanned = stamps.scanned ^ 1;
        let position = Stamps { scanned, ..stamps }.join("");
        Cursor { position, ..cursor }
    }

    /// Filters out the locks that exist on previously scanned nodes, because they were on earlier
    /// pages. If one of those nodes does not reply or has restarted, a lock may be listed twice.
    async fn unlisted(
        &self,
        mut keys: Vec<LockKey>,
        from: &Cursor,
        stamps: Stamps,
    ) -> Vec<LockKey> {
        for node in from.scanned.iter() {
            if keys.is_empty() {
                break;
            }
            let has = Command::Has {
                keys: keys[..].into(),
            };
            let answer = vote!(operation::ask(&self.nodes, node, has).await, Has);
            if stamps.scanned != self.stamps(from).scanned {
                break;
            }
            let mut are_listed = answer.into_iter().flatten();
            keys.retain(|_| are_listed.next() != Some(true));
        }
        keys
    }

    /// Returns those of the locks that are held according to a majority.
    async fn held_locks(&self, mut keys: &[LockKey]) -> Result<HeldLocks, QuorumError> {
        let mut held = Vec::with_capacity(keys.len());
        while !keys.is_empty() {
            let new_tally = |_| (InspectTally::new(&self.nodes.names), None);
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
            let tallies = self.view(keys, self.nodes.majority_from(0), count).await;
            let (shown, rest) = keys.split_at(tallies.len());
            for (key, (_, status)) in shown.iter().zip(tallies) {
                match status.transpose()? {
                    None | Some(LockStatus::Free | LockStatus::Contended) => {}
                    Some(status) => held.push((key.clone(), status)),
                }
            }
            keys = rest;
        }
        Ok(held)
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
