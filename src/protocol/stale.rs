//! Finds stale copies: records of a lease that has ended on a majority.
//!
//! A node that missed a release keeps its copy until the TTL is over, which may take days. Meanwhile
//! it refuses that lock, and a node that rejoins learns the copy from it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Ballot, InspectVote, LeaseHash, Quorum, may_be_repaired};

/// Returns the leases that some `views` of one lock have, and so many lack that no majority can have
/// them. Each comes with its newest ballot. Skips placeholders, and leases that are too recent.
pub(crate) fn stale_leases(
    views: &[InspectVote],
    quorum: Quorum,
    now_us: u64,
    window: Duration,
) -> BTreeMap<LeaseHash, Ballot> {
    let mut leases = BTreeMap::<_, Ballot>::new();
    for (lease, _, holder) in views.iter().flat_map(InspectVote::leases) {
        let newest = leases.entry(lease).or_default();
        *newest = holder.ballot.unwrap_or_default().max(*newest);
    }
    leases.retain(|lease, ballot| {
        let lacking = views.iter().filter(|view| view.lacks(*lease));
        *lease != LeaseHash::PLACEHOLDER
            && may_be_repaired(*ballot, now_us, window)
            && lacking.count() >= quorum.blocking()
    });
    leases
}

impl InspectVote {
    /// Returns whether the node has nothing that keeps the lock for this lease. The placeholder of a
    /// node that has learned conflicting leases may stand for any of them.
    pub(crate) fn lacks(&self, lease: LeaseHash) -> bool {
        let is_learned_placeholder = matches!(
            self,
            Self::Held { lease: Some(LeaseHash::PLACEHOLDER), holder, .. } if holder.is_over
        );
        !self.names(lease) && !is_learned_placeholder
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Holder;

    /// Each letter is a node's view: a lease, `.` for none, `r` for a learned placeholder, and `m`
    /// for that of a `min_hold`.
    fn stale(nodes: usize, views: &str, now_us: u64) -> String {
        let view = |name: char| {
            let lease = match name {
                '.' => return InspectVote::Free,
                'r' | 'm' => LeaseHash::PLACEHOLDER,
                _ => LeaseHash::parse(&name.to_string().repeat(32)).unwrap(),
            };
            let holder = Holder {
                ballot: Some(Ballot::from_micros(1)),
                is_over: name == 'r',
                ..Holder::default()
            };
            InspectVote::Held {
                lease: Some(lease),
                holder,
                members: [].into(),
            }
        };
        let views: Vec<_> = views.chars().map(view).collect();
        let leases = stale_leases(&views, Quorum::of(nodes), now_us, Duration::from_micros(1));
        leases
            .keys()
            .map(|lease| lease.to_string().remove(0))
            .collect()
    }

    #[test]
    fn a_lease_is_stale_only_if_no_majority_can_have_it() {
        for (nodes, views, expected) in [
            (3, "a..", "a"),
            (3, "abb", "a"),
            (3, "amm", "a"),
            (5, "aa...", "a"),
            (3, "aa.", ""),
            (3, "a.", ""),
            (3, "ar.", ""),
            (3, "m..", ""),
            (5, "aa..", ""),
        ] {
            assert_eq!(stale(nodes, views, 6), expected, "{views}");
        }
        assert_eq!(stale(3, "a..", 5), "");
    }
}
