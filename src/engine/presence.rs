//! Reads whether leases still exist, for a gateway that does not see all their requests.

use std::time::Duration;

use super::{Engine, LeaseKey};
use crate::protocol::{Ballot, InspectVote};

/// What the nodes say about one grant of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// Its record expires after this time, which includes any `lock_delay`.
    Held(Duration),
    /// No majority can have it.
    Gone,
    Unknown,
}

impl Engine {
    /// Returns the presence of each lease under its ballot.
    pub(crate) async fn presence(&self, leases: &[(LeaseKey, Ballot)]) -> Vec<Presence> {
        let keys: Vec<_> = leases.iter().map(|((key, _), _)| key.clone()).collect();
        let judge = |(((_, lease), ballot), views): (&(LeaseKey, Ballot), Vec<InspectVote>)| {
            let records = views.iter().flat_map(InspectVote::leases);
            let live = records.filter(|(of, _, holder)| {
                of == lease && holder.ballot == Some(*ballot) && !holder.is_over
            });
            let lefts: Vec<_> = live.filter_map(|(.., holder)| holder.left).collect();
            if views.len() - lefts.len() >= self.nodes.quorum().blocking() {
                return Presence::Gone;
            }
            let left = lefts.into_iter().max();
            left.map_or(Presence::Unknown, Presence::Held)
        };
        let views = self.all_views(&keys).await;
        leases.iter().zip(views).map(judge).collect()
    }
}
