//! Lists held locks, page by page.
//!
//! A held lock is on a majority Q of the N nodes, so it is on at least one of any N-Q+1 nodes. That
//! many nodes are [scanned](scan), one after the other. A scan finds only keys; a majority of the
//! nodes then decides whether each lock is held. This file joins such scans until the [page] is
//! full, and a [cursor] says where the next one begins.

mod cursor;
mod epoch_hashes;
mod page;
mod scan;

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use cursor::Cursor;
use page::{HeldLocks, OpenPage};
pub(crate) use scan::ListError;
use scan::{Part, Scanner};

use super::healing::Replication;
use super::queue::WaitQueues;
use super::watching::Feeds;
use crate::cluster::Cluster;
use crate::protocol::{KeyPrefix, LockKey, LockStatus};

/// Maximum number of concurrent list requests. Each one asks the nodes about hundreds of locks.
const MAX_LISTINGS: usize = 2;
/// Maximum number of keys that one request examines. Its page is short or empty then.
const SCAN_BUDGET: usize = 64_000;
/// The same limit for a high-latency node, where each chunk costs a long round trip.
const HIGH_LATENCY_SCAN_BUDGET: usize = 16_000;

/// A page of held locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockPage {
    /// Sorted by key within the page. Can be empty although more pages follow.
    pub locks: Vec<(LockKey, LockStatus)>,
    /// The cursor of the next page, or `None` on the last page.
    pub next: Option<String>,
}

pub struct Lister {
    scanner: Scanner,
    /// A list must find the leases that are not copied yet.
    replication: Arc<Replication>,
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
            scanner: Scanner {
                cluster: Arc::clone(cluster),
                queues: Arc::clone(queues),
            },
            replication: Arc::clone(replication),
            feeds: Arc::clone(feeds),
            listings: Semaphore::new(MAX_LISTINGS),
        }
    }

    /// Returns a page with about `limit` held locks, or semaphores, and fewer if they are large.
    ///
    /// Later pages leave out the locks that a scanned node has, so a copy must not reach a node
    /// after its scan. If there are such pages, the listing therefore begins again once the copies
    /// of other gateways have arrived. Only a repair can come later, after a node has refused a copy.
    pub async fn list(
        &self,
        prefix: &KeyPrefix,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<LockPage, ListError> {
        let copies_arrive = Instant::now() + self.replication.copy_time();
        let page = self.list_at_once(prefix, cursor, limit).await?;
        let has_copies = self.scanner.cluster.quorum().nodes() > 1;
        if cursor.is_some() || page.next.is_none() || !has_copies {
            return Ok(page);
        }
        sleep_until(copies_arrive).await;
        self.list_at_once(prefix, None, limit).await
    }

    /// Works like [`Self::list`], but several pages can miss a lock that was just granted.
    pub(crate) async fn list_at_once(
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
        let cluster = &self.scanner.cluster;
        let cursor = match cursor {
            Some(text) => Cursor::parse(text, cluster).ok_or(ListError::Cursor)?,
            None => {
                self.replication.send_all();
                Cursor::first(cluster)
            }
        };
        let next = self.fill(&mut page, prefix, cursor).await?;
        let mut locks = page.held.locks;
        locks.sort_by(|(one, _), (other, _)| one.cmp(other));
        locks.dedup_by(|(one, _), (other, _)| one == other);
        self.feeds.record_listed(&locks);
        let next = next.map(|next| next.to_string());
        Ok(LockPage { locks, next })
    }

    /// Adds locks to the page until it is full, or the request has examined enough keys. Returns the
    /// cursor of the next page.
    async fn fill(
        &self,
        page: &mut OpenPage,
        prefix: &KeyPrefix,
        mut cursor: Cursor,
    ) -> Result<Option<Cursor>, ListError> {
        let health = &self.scanner.cluster.batchers[cursor.node].health;
        let mut budget = if health.distance.is_far() {
            HIGH_LATENCY_SCAN_BUDGET
        } else {
            SCAN_BUDGET
        };
        let mut wanted = page.limit;
        loop {
            let part = self
                .scanner
                .scan_node(prefix, &cursor, wanted, page, budget);
            match part.await? {
                Part::TooLarge(_) if !page.is_empty() => return Ok(Some(cursor)),
                Part::Listed { held, .. } if page.ends_before(&held) => return Ok(Some(cursor)),
                // A cursor cannot point into a chunk, so a smaller one is scanned instead.
                Part::TooLarge(room) => wanted = (wanted.min(room) / 2).max(1),
                Part::Listed {
                    held,
                    next,
                    examined,
                } => {
                    page.held.append(held);
                    let Some(next) = next else { return Ok(None) };
                    if next.node == cursor.node {
                        budget = budget.saturating_sub(examined);
                    }
                    if budget == 0 || !page.has_room(!next.scanned.is_empty()) {
                        return Ok(Some(next));
                    }
                    cursor = next;
                    // Few of the next keys will add a lock, so that round scans more.
                    wanted = budget.min(4 * wanted);
                }
            }
        }
    }
}
