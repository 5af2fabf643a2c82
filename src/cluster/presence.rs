//! Reads whether leases still exist, for a gateway that does not see all their requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::Cluster;
use crate::protocol::{Ballot, InspectVote, LeaseHash, LockKey};

/// What the nodes say about one grant of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// Its record expires after this time, which includes any `lock_delay`.
    Held(Duration),
    /// No majority can have it.
    Gone,
    Unknown,
}

/// One grant of a lease. The same lease id can be granted again, under another ballot.
pub(crate) type GrantId = (LeaseHash, Ballot);

/// What the nodes say about all leases of one lock.
pub(crate) struct LockPresence {
    /// For each live grant, how many nodes have it, and the longest time that it has left.
    copies: HashMap<GrantId, (usize, Duration)>,
    replies: usize,
    /// So many nodes without a lease leave no majority with it.
    blocking: usize,
}

impl LockPresence {
    fn new(views: &[InspectVote], blocking: usize) -> Self {
        let mut copies = HashMap::<_, (usize, Duration)>::new();
        for (lease, _, holder) in views.iter().flat_map(InspectVote::leases) {
            if let (Some(ballot), Some(left), false) = (holder.ballot, holder.left, holder.is_over)
            {
                let (count, longest) = copies.entry((lease, ballot)).or_default();
                *count += 1;
                *longest = left.max(*longest);
            }
        }
        Self {
            copies,
            replies: views.len(),
            blocking,
        }
    }

    /// Returns the grants that any node has.
    pub(crate) fn grants(&self) -> impl ExactSizeIterator<Item = GrantId> {
        self.copies.keys().copied()
    }

    pub(crate) fn get(&self, grant: GrantId) -> Presence {
        match self.copies.get(&grant).copied().unwrap_or_default() {
            (count, _) if self.replies - count >= self.blocking => Presence::Gone,
            (0, _) => Presence::Unknown,
            (_, left) => Presence::Held(left),
        }
    }
}

impl Cluster {
    /// Reads the first locks of `keys` on all nodes: as many as fit into one reply, at least one.
    pub(crate) async fn read_presence(self: &Arc<Self>, keys: &[LockKey]) -> Vec<LockPresence> {
        let (views, blocking) = (self.first_views(keys).await, self.quorum().blocking());
        views
            .iter()
            .map(|views| LockPresence::new(views, blocking))
            .collect()
    }
}
