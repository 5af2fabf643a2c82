//! Inspecting a lock: who holds it, according to a majority of the nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{
    Answer, Holder, LeaseHash, LockKey, Mode, NodeName, QuorumError, Slot, Slots, Vote, VoteLabel,
    Votes,
};

/// The state of a lock or a semaphore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LockStatus {
    Free,
    Held(Holder),
    /// The lock is shared by `holders`, which are sorted by slot and ballot. `limit` is the number
    /// of slots, or 0 for a lock.
    Shared {
        limit: u16,
        holders: Vec<SharedHolder>,
    },
    /// No majority agrees: callers compete, or a failed attempt has left a record on a few nodes.
    Contended,
}

impl LockStatus {
    pub(crate) fn into_holders(self) -> Vec<Holder> {
        match self {
            Self::Free | Self::Contended => Vec::new(),
            Self::Held(holder) => vec![holder],
            Self::Shared { holders, .. } => {
                holders.into_iter().map(|shared| shared.holder).collect()
            }
        }
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = &Holder> {
        let (exclusive, shared) = match self {
            Self::Free | Self::Contended => (None, &[][..]),
            Self::Held(holder) => (Some(holder), &[][..]),
            Self::Shared { holders, .. } => (None, &holders[..]),
        };
        exclusive
            .into_iter()
            .chain(shared.iter().map(|shared| &shared.holder))
    }

    /// Returns the holder whose lease lasts longest, which is the one that errors name.
    pub(crate) fn into_longest_holder(self) -> Option<Holder> {
        self.into_holders()
            .into_iter()
            .max_by_key(|holder| holder.left)
    }

    /// Returns the slots that are held.
    pub(crate) fn slots(&self) -> Slots {
        match self {
            Self::Shared { holders, .. } => holders.iter().map(|shared| shared.slot).collect(),
            Self::Free | Self::Held(_) | Self::Contended => Slots::default(),
        }
    }

    /// Returns the time until the first lease ends.
    pub(crate) fn first_end(&self) -> Option<Duration> {
        self.holders().filter_map(|holder| holder.left).min()
    }
}

/// A holder of a shared lock or of a semaphore slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharedHolder {
    /// Distinguishes holders. It is never shown to callers.
    pub(crate) lease: LeaseHash,
    /// The slot number, or 0 for a lock.
    pub slot: u16,
    pub holder: Holder,
}

/// A node's view of a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InspectVote {
    Free,
    Held {
        /// Distinguishes two holders with the same ballot. It is never shown to callers. `None` if
        /// another program wrote the record.
        lease: Option<LeaseHash>,
        holder: Holder,
        /// The locks of the set, if this is the record of a set.
        members: Arc<[LockKey]>,
    },
    /// `limit` is the number of slots, or 0 for a lock.
    Shared {
        limit: u16,
        holders: Vec<SharedHolder>,
    },
}

impl InspectVote {
    /// Returns the view of a shared record with these holders, or `Free` if there are none.
    pub(crate) fn of_shared(limit: u16, holders: Vec<SharedHolder>) -> Self {
        if holders.is_empty() {
            Self::Free
        } else {
            Self::Shared { limit, holders }
        }
    }

    /// Returns whether the lease is among the holders.
    pub(crate) fn names(&self, lease: LeaseHash) -> bool {
        match self {
            Self::Free => false,
            Self::Held { lease: holder, .. } => *holder == Some(lease),
            Self::Shared { holders, .. } => holders.iter().any(|holder| holder.lease == lease),
        }
    }

    /// Returns the holder with this lease.
    pub(crate) fn holder_of(&self, lease: LeaseHash) -> Option<&Holder> {
        let mut leases = self.leases().into_iter();
        leases.find_map(|(other, _, holder)| (other == lease).then_some(holder))
    }

    /// Returns the leases in this view. A lock that another program holds has none.
    pub fn leases(&self) -> Vec<(LeaseHash, Mode, &Holder)> {
        match self {
            Self::Free | Self::Held { lease: None, .. } => Vec::new(),
            Self::Held {
                lease: Some(lease),
                holder,
                ..
            } => vec![(*lease, Mode::Exclusive, holder)],
            Self::Shared { limit, holders } => {
                let mode = |slot| match slot {
                    0 => Mode::Shared,
                    number => Mode::Slot(Slot {
                        number,
                        limit: *limit,
                    }),
                };
                let leases = holders.iter();
                leases
                    .map(|shared| (shared.lease, mode(shared.slot), &shared.holder))
                    .collect()
            }
        }
    }

    /// Returns whether both views show the same exclusive holder, or a free lock.
    fn agrees_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Free, Self::Free) => true,
            (
                Self::Held {
                    lease: a,
                    holder: x,
                    ..
                },
                Self::Held {
                    lease: b,
                    holder: y,
                    ..
                },
            ) => a == b && x.ballot == y.ballot,
            _ => false,
        }
    }
}

impl Vote for InspectVote {
    fn label(&self) -> VoteLabel {
        match self {
            Self::Free => VoteLabel::Free,
            Self::Held { .. } | Self::Shared { .. } => VoteLabel::Held,
        }
    }
}

/// Returns `holder`, as a live one if any of the `views` of its lease is. A node that has missed an
/// extension, or has learned the lease in its quarantine, takes a live lease for ended.
fn live_if_any<'a>(holder: &Holder, mut views: impl Iterator<Item = &'a Holder>) -> Holder {
    let view = views.find(|view| !view.is_over);
    Holder {
        is_over: view.is_none(),
        lock_delay_ms: view.map_or(holder.lock_delay_ms, |view| view.lock_delay_ms),
        ..holder.clone()
    }
}

/// Counts the nodes' views of one lock.
#[derive(Debug)]
pub(crate) struct InspectTally {
    votes: Votes<InspectVote>,
}

impl InspectTally {
    pub(crate) fn new(nodes: &Arc<[NodeName]>) -> Self {
        Self {
            votes: Votes::new(nodes),
        }
    }

    /// Counts a node's response, and returns the result once the votes decide.
    pub(crate) fn vote(
        &mut self,
        node: usize,
        answer: Answer<InspectVote>,
    ) -> Option<Result<LockStatus, QuorumError>> {
        self.votes.record(node, answer);
        if let Some(shared) = self.shared() {
            return Some(Ok(shared));
        }
        let quorum = self.votes.quorum();
        let pending = self.votes.pending();
        let count = |vote: &InspectVote| self.votes.count(|other| vote.agrees_with(other));
        let most = self.votes.cast().map(|vote| (vote, count(vote)));
        let most = most.max_by_key(|(_, agreed)| *agreed);
        let agreed = most.map_or(0, |(_, agreed)| agreed);
        if let Some((vote, _)) = most
            && agreed >= quorum.required()
        {
            return Some(Ok(self.status_of(vote)));
        }
        let may_agree = agreed + pending >= quorum.required() || self.may_be_shared();
        if pending > 0 && may_agree {
            return None;
        }
        if quorum.blocking() <= self.votes.abstained() {
            return Some(Err(self.votes.shortage(agreed)));
        }
        Some(Ok(LockStatus::Contended))
    }

    /// Returns the status that a majority agrees on. The remaining time is the time for which a
    /// majority still has the record.
    fn status_of(&self, agreed: &InspectVote) -> LockStatus {
        let mut holders: Vec<_> = self
            .votes
            .cast()
            .filter(|vote| vote.agrees_with(agreed))
            .filter_map(|vote| match vote {
                InspectVote::Held { holder, .. } => Some(holder),
                InspectVote::Free | InspectVote::Shared { .. } => None,
            })
            .collect();
        holders.sort_by_key(|holder| Reverse(holder.left));
        match holders.get(self.votes.quorum().required() - 1) {
            Some(holder) => LockStatus::Held(live_if_any(holder, holders.iter().copied())),
            None => LockStatus::Free,
        }
    }

    /// Returns the shared holders that a majority reports. Returns `None` if there are none, or if
    /// a pending response could still give another reported holder a majority.
    fn shared(&self) -> Option<LockStatus> {
        let required = self.votes.quorum().required();
        let mut named: BTreeMap<_, Vec<&SharedHolder>> = BTreeMap::new();
        for (limit, shared) in self.shared_holders() {
            let key = (shared.slot, shared.holder.ballot, shared.lease, limit);
            named.entry(key).or_default().push(shared);
        }
        let is_complete = named.values().all(|views| views.len() >= required);
        if !is_complete && self.votes.pending() > 0 {
            return None;
        }
        named.retain(|_, views| views.len() >= required);
        let limit = named.keys().next().map(|(.., limit)| *limit)?;
        let majority_view = |mut views: Vec<&SharedHolder>| {
            views.sort_by_key(|view| Reverse(view.holder.left));
            let view = views[required - 1];
            SharedHolder {
                holder: live_if_any(&view.holder, views.iter().map(|view| &view.holder)),
                ..*view
            }
        };
        let holders = named.into_values().map(majority_view).collect();
        Some(LockStatus::Shared { limit, holders })
    }

    fn may_be_shared(&self) -> bool {
        let free = self.votes.count(|vote| *vote == InspectVote::Free);
        self.shared_holders().next().is_some() && free < self.votes.quorum().required()
    }

    /// Iterates over the shared holders in all views, each with the number of slots.
    fn shared_holders(&self) -> impl Iterator<Item = (u16, &SharedHolder)> {
        let shared = self.votes.cast().filter_map(|vote| match vote {
            InspectVote::Shared { limit, holders } => Some((*limit, holders)),
            InspectVote::Free | InspectVote::Held { .. } => None,
        });
        shared.flat_map(|(limit, holders)| holders.iter().map(move |holder| (limit, holder)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::quorum::tests::{labels, nodes};
    use crate::protocol::{Abstention, Ballot};

    fn lease(name: &str) -> LeaseHash {
        LeaseHash::parse(&name.repeat(32)).unwrap()
    }

    fn holder(token: u64, left_s: u64) -> Holder {
        Holder {
            ballot: Some(Ballot::from_micros(token)),
            left: Some(Duration::from_secs(left_s)),
            ..Holder::default()
        }
    }

    fn held(name: &str, token: u64, left_s: u64) -> Answer<InspectVote> {
        Ok(InspectVote::Held {
            lease: Some(lease(name)),
            holder: holder(token, left_s),
            members: [].into(),
        })
    }

    fn shared(holders: &[(&str, u64)]) -> Answer<InspectVote> {
        let shared = |(name, left_s): &(&str, u64)| SharedHolder {
            lease: lease(name),
            slot: 0,
            holder: holder(7, *left_s),
        };
        let holders = holders.iter().map(shared).collect();
        Ok(InspectVote::of_shared(0, holders))
    }

    fn free() -> Answer<InspectVote> {
        Ok(InspectVote::Free)
    }

    /// Returns the result after nodes 0, 1, 2 and so on have responded. Only the last response may
    /// decide.
    fn after(count: usize, answers: Vec<Answer<InspectVote>>) -> Result<LockStatus, QuorumError> {
        let mut tally = InspectTally::new(&nodes(count));
        let mut result = None;
        for (node, answer) in answers.into_iter().enumerate() {
            assert_eq!(result, None, "before node {node}");
            result = tally.vote(node, answer);
        }
        result.expect("the answers decide")
    }

    #[test]
    fn a_lease_has_ended_only_if_no_node_of_the_majority_has_it_live() {
        let view = |left_s, is_over| {
            Ok(InspectVote::Held {
                lease: Some(lease("a")),
                holder: Holder {
                    is_over,
                    ..holder(7, left_s)
                },
                members: [].into(),
            })
        };
        for is_over in [false, true] {
            let status = after(3, vec![view(5, true), view(9, is_over)]).unwrap();
            assert_eq!(status.into_holders()[0].is_over, is_over);
        }
    }

    #[test]
    fn a_majority_of_equal_views_decides() {
        assert_eq!(after(3, vec![free(), free()]), Ok(LockStatus::Free));
        let status = after(3, vec![held("a", 7, 3), free(), held("a", 7, 9)]);
        assert_eq!(status, Ok(LockStatus::Held(holder(7, 3))));
    }

    #[test]
    fn two_leases_with_the_same_ballot_are_two_holders() {
        let (a, b) = (held("a", 7, 3), held("b", 7, 3));
        let status = after(5, vec![a.clone(), b.clone(), a, b, free()]);
        assert_eq!(status, Ok(LockStatus::Contended));
    }

    #[test]
    fn a_shared_holder_is_one_that_a_majority_names() {
        let names = |result| match result {
            Ok(LockStatus::Shared { holders, .. }) => holders
                .iter()
                .map(|shared| {
                    let left = shared.holder.left.unwrap();
                    format!("{} {}s", &shared.lease.to_string()[..1], left.as_secs())
                })
                .collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        };
        let both = vec![shared(&[("a", 5), ("b", 9)]), shared(&[("b", 8), ("a", 6)])];
        assert_eq!(names(after(3, both)), ["a 5s", "b 8s"]);
        // After two responses, the third node could still report b.
        let one = vec![shared(&[("a", 5), ("b", 9)]), shared(&[("a", 6)]), free()];
        assert_eq!(names(after(3, one)), ["a 5s"]);
        let none = after(3, vec![shared(&[("a", 5)]), free(), free()]);
        assert_eq!(none, Ok(LockStatus::Free));
        let different = vec![shared(&[("a", 5)]), shared(&[("b", 5)]), free()];
        assert_eq!(after(3, different), Ok(LockStatus::Contended));
        assert_eq!(shared(&[]), free());
    }

    #[test]
    fn a_view_names_its_holders() {
        let names = |view: Answer<InspectVote>, name| view.unwrap().names(lease(name));
        assert!(names(held("a", 7, 3), "a") && !names(held("a", 7, 3), "b"));
        let both = shared(&[("a", 5), ("b", 9)]);
        assert!(names(both.clone(), "b") && !names(both, "c") && !names(free(), "a"));
    }

    #[test]
    fn too_few_views_decide_nothing() {
        let gone = || Err(Abstention::Unreachable);
        let error = after(3, vec![gone(), gone()]).unwrap_err();
        assert_eq!(error.code().as_str(), "no_quorum");
        assert_eq!(labels(&error), ["unreachable", "unreachable", "pending"]);
    }
}
