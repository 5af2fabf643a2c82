//! Listing held locks, page by page.
//!
//! A held lock is on a majority of the nodes, so it is on at least one of any N-Q+1 nodes. These
//! are scanned one after the other. A scan finds only names; a majority of the nodes says whether a
//! lock is held. A lock that another gateway granted a moment before may be missing, because its
//! copy can reach a node after the scan.

use std::fmt;

use futures_util::future::join_all;

use super::Engine;
use super::operation::{self, vote};
use super::scan::MAX_SCANNED;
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
    /// The cursor of the next page. None after the last page.
    pub next: Option<String>,
}

/// Why there is no page.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    #[error("the cursor is not one of this service")]
    Cursor,
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

/// The number of empty pages in a row that are skipped within one request.
const MAX_SCANS: usize = 64;

/// Where a listing stands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Cursor {
    /// The node that is being scanned.
    node: usize,
    /// The nodes that were scanned to their end. The locks on them were on earlier pages.
    scanned: NodeSet,
    /// Where the scan of this node goes on.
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
                Cursor::default()
            }
        };
        if self.nodes.quorum().nodes() <= cursor.node {
            return Err(ListError::Cursor);
        }
        let mut count = limit;
        for _ in 0..MAX_SCANS {
            let (locks, next) = match self.scan(prefix, &cursor, count).await? {
                Some(mut page) => {
                    page.keys.retain(|key| prefix.matches(key));
                    let locks = self.held_locks(page.keys, cursor.scanned).await?;
                    let next = match page.next {
                        Some(position) => Some(Cursor { position, ..cursor }),
                        None => {
                            let scanned = cursor.scanned.union(NodeSet::of(cursor.node));
                            self.next_node(&cursor, scanned)?
                        }
                    };
                    (locks, next)
                }
                None => (Vec::new(), self.next_node(&cursor, cursor.scanned)?),
            };
            match next {
                Some(next) if locks.is_empty() => {
                    cursor = next;
                    // Few keys have this prefix, so the next scan can look at more of them.
                    count = MAX_SCANNED.min(4 * count);
                }
                next => {
                    self.watchers.feeds.listed(&locks);
                    let next = next.map(|next| next.to_string());
                    return Ok(LockPage { locks, next });
                }
            }
        }
        Ok(LockPage {
            locks: Vec::new(),
            next: Some(cursor.to_string()),
        })
    }

    /// Returns where the listing goes on after a node, or `None` if enough nodes were scanned.
    fn next_node(&self, cursor: &Cursor, scanned: NodeSet) -> Result<Option<Cursor>, ListError> {
        let quorum = self.nodes.quorum();
        let node = cursor.node + 1;
        if quorum.blocking() <= scanned.len() {
            Ok(None)
        } else if node < quorum.nodes() {
            Ok(Some(Cursor {
                node,
                scanned,
                position: String::new(),
            }))
        } else {
            Err(self.nodes.unavailable().into())
        }
    }

    /// Returns a page of the keys on one node, or `None` if the node does not answer.
    async fn scan(
        &self,
        prefix: &KeyPrefix,
        cursor: &Cursor,
        count: usize,
    ) -> Result<Option<Page>, ListError> {
        let command = Command::Scan {
            prefix: prefix.as_ref().to_owned(),
            cursor: cursor.position.clone(),
            limit: count,
            in_quarantine: false,
        };
        match operation::ask(&self.nodes, cursor.node, command).await {
            Ok(Reply::Page(page)) => Ok(Some(page)),
            // The node is up, but does not know the position.
            Err(Abstention::Failed(_)) if !cursor.position.is_empty() => Err(ListError::Cursor),
            _ => Ok(None),
        }
    }

    /// Returns the locks that are held, without those on the nodes that were `scanned` before.
    async fn held_locks(
        &self,
        mut keys: Vec<LockKey>,
        scanned: NodeSet,
    ) -> Result<Vec<(LockKey, LockStatus)>, QuorumError> {
        keys.sort_unstable();
        keys.dedup();
        let looks = keys.chunks(MAX_VIEWED).map(async |keys| {
            let unlisted = self.unlisted(keys.to_vec(), scanned).await;
            self.look_at(&unlisted).await
        });
        let mut locks = Vec::with_capacity(keys.len());
        for held in join_all(looks).await {
            locks.extend(held?);
        }
        Ok(locks)
    }

    /// Leaves out the locks on the nodes that were `scanned` before, which were on earlier pages. If
    /// one of these nodes does not answer, a lock may be listed twice.
    async fn unlisted(&self, mut keys: Vec<LockKey>, scanned: NodeSet) -> Vec<LockKey> {
        for node in scanned.iter() {
            if keys.is_empty() {
                break;
            }
            let has = Command::Has {
                keys: keys[..].into(),
            };
            let answer = vote!(operation::ask(&self.nodes, node, has).await, Has);
            let mut are_listed = answer.into_iter().flatten();
            keys.retain(|_| are_listed.next() != Some(true));
        }
        keys
    }

    /// Returns the locks that are held, in the view of a majority.
    async fn look_at(
        &self,
        mut keys: &[LockKey],
    ) -> Result<Vec<(LockKey, LockStatus)>, QuorumError> {
        let mut held = Vec::with_capacity(keys.len());
        while !keys.is_empty() {
            let look = |_| (InspectTally::new(&self.nodes.names), None);
            let mut looks: Vec<_> = keys.iter().map(look).collect();
            let count = move |node, answer: Answer<Vec<InspectVote>>| {
                let views: Vec<_> = match answer {
                    Ok(views) => views.into_iter().map(Ok).collect(),
                    Err(abstention) => vec![Err(abstention); looks.len()],
                };
                looks.truncate(views.len().max(1));
                for ((tally, status), view) in looks.iter_mut().zip(views) {
                    if status.is_none() {
                        *status = tally.vote(node, view);
                    }
                }
                let is_decided = looks.iter().all(|(_, status)| status.is_some());
                is_decided.then(|| std::mem::take(&mut looks))
            };
            let looks = self.view(keys, self.nodes.first_majority(), count).await;
            let (shown, rest) = keys.split_at(looks.len());
            for (key, (_, status)) in shown.iter().zip(looks) {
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
