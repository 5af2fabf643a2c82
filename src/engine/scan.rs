//! Reads the names of all locks on a node, page by page.

use std::sync::Arc;

use futures_util::{Stream, stream};

use super::Engine;
use super::operation::{ask, vote};
use crate::protocol::node::Command;
use crate::protocol::{Abstention, Answer, LockKey};

/// How many keys a node goes through at a time, at most. It takes one to three milliseconds, in which
/// the node does nothing else.
const MAX_SCANNED: usize = 1000;

impl Engine {
    /// Returns the names on a node, also those of locks that have expired. One `in_quarantine` may
    /// have old data. Fails if the node restarts meanwhile, because it would leave out names.
    pub(super) fn pages(
        &self,
        node: usize,
        in_quarantine: bool,
    ) -> impl Stream<Item = Answer<Vec<LockKey>>> + use<> {
        let nodes = Arc::clone(&self.nodes);
        let epoch = nodes.batchers[node].node().scan_epoch();
        stream::try_unfold(Some(String::new()), move |next| {
            let (nodes, epoch) = (Arc::clone(&nodes), epoch.clone());
            async move {
                let Some(cursor) = next else {
                    return Ok(None);
                };
                let scan = Command::Scan {
                    prefix: String::new(),
                    cursor,
                    limit: MAX_SCANNED,
                    in_quarantine,
                };
                let page = vote!(ask(&nodes, node, scan).await, Page)?;
                if nodes.batchers[node].node().scan_epoch() != epoch {
                    return Err(Abstention::Epoch);
                }
                Ok(Some((page.keys, page.next)))
            }
        })
    }
}
