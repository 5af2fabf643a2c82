//! Finds the old list and settings of a change in the markers, and checks that its nodes are fit.

use std::cmp::Reverse;

use super::{Layout, Member, Refusal, Request};
use crate::protocol::node::Agreement;

/// The most nodes without a marker for which all subsets are tried as part of the old list.
const MAX_UNKNOWN: usize = 10;

/// A change that the markers allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub old: Agreement,
    pub old_layout: Layout,
    /// The new settings. They fold names if the old ones did.
    pub new: Agreement,
    /// For each member, whether it is on the old list.
    pub(crate) is_old: Vec<bool>,
    /// Whether every lock stays under the same key on the same servers.
    pub(crate) is_in_place: bool,
    /// If a gateway has started with the new settings, the time at which the first node votes for
    /// it. All nodes must be sealed before.
    pub(crate) seal_by_ms: Option<u64>,
}

impl Plan {
    /// Returns the agreement of the seals. A gateway that replaces a seal must wait for the longer
    /// `max_ttl`.
    pub(crate) fn sealed(&self) -> Agreement {
        self.new.stricter(&self.old)
    }

    /// Panics unless the plan is one that the seals and the copy can carry out safely.
    pub(super) fn assert_invariants(&self, members: &[Member]) {
        assert_eq!(self.is_old.len(), members.len());
        assert!(self.is_old.contains(&true), "no node has the locks");
        for (member, is_old) in members.iter().zip(&self.is_old) {
            let agreement = member.used_marker().map(|marker| marker.agreement);
            // The locks of an old node are read, and those of any other node are overwritten.
            assert_eq!(agreement, is_old.then_some(self.old), "{}", member.name());
            assert!(*is_old || member.new_name.is_some(), "{}", member.name());
            // Old gateways must be refused after the commit. The embedded node has only one.
            let is_superseded = self.old.generation < self.new.generation || member.is_embedded;
            assert!(!is_old || is_superseded, "{}", member.name());
        }
    }
}

impl Request {
    /// Finds the old list and the old settings whose hash is in the markers.
    pub(super) fn plan(&self, members: &[Member]) -> Option<Plan> {
        let mut candidates = self.old_agreements(members).into_iter();
        candidates.find_map(|old| self.plan_from(old, members))
    }

    fn plan_from(&self, old: Agreement, members: &[Member]) -> Option<Plan> {
        let plan = |old_layout: Layout, is_old: Vec<bool>, folds: bool| {
            let mut lists = members.iter().zip(&is_old);
            let is_in_place = lists.all(|(member, is_old)| *is_old && member.new_name.is_some())
                && old_layout.lock_prefix == self.layout.lock_prefix;
            let new = if folds {
                self.agreement.folded()
            } else {
                self.agreement
            };
            Plan {
                old,
                old_layout,
                new,
                is_old,
                is_in_place,
                seal_by_ms: None,
            }
        };
        if members.iter().any(|member| member.is_embedded) {
            let folds = true;
            let layout = Layout {
                names: Vec::new(),
                trusts_persistence: false,
                ..self.layout.clone()
            };
            return Some(plan(
                layout,
                members.iter().map(|member| member.is_embedded).collect(),
                folds,
            ));
        }
        // The file of `--from` lacks the old values that were set in the environment.
        let candidates = self.from.iter().chain([&self.layout]);
        let candidates = candidates.flat_map(|layout| [(layout, false), (layout, true)]);
        for names in self.old_lists(members) {
            for (candidate, trusts_persistence) in candidates.clone() {
                let layout = Layout {
                    names: names
                        .iter()
                        .flatten()
                        .map(|name| (*name).to_owned())
                        .collect(),
                    trusts_persistence,
                    ..candidate.clone()
                };
                let folds = layout.hash().with_folding() == old.cluster;
                if folds || layout.hash() == old.cluster {
                    return Some(plan(
                        layout,
                        names.iter().map(Option::is_some).collect(),
                        folds,
                    ));
                }
            }
        }
        None
    }

    /// Returns the lists that may be the old one, as the old name of each member. Unless `--from`
    /// names it, a node that has no marker may be an added one, or an old one that has lost its data. A
    /// sealed one is an added one, even if it has the name of a server that leaves.
    fn old_lists<'a>(&self, members: &'a [Member]) -> Vec<Vec<Option<&'a str>>> {
        if self.old_list().is_some() {
            return vec![
                members
                    .iter()
                    .map(|member| member.old_name.as_deref())
                    .collect(),
            ];
        }
        let marked = |member: &'a Member| Some(member.used_marker()?.node.as_str());
        let mut lists = vec![members.iter().map(marked).collect::<Vec<_>>()];
        let unknown = members
            .iter()
            .enumerate()
            .filter(|(_, member)| marked(member).is_none() && member.seal().is_none());
        for (index, member) in unknown.take(MAX_UNKNOWN) {
            for mut list in lists.clone() {
                list[index] = member.new_name.as_deref();
                lists.push(list);
            }
        }
        lists
    }

    /// Checks that every old node votes, and that no added node is in use.
    pub(super) fn check(&self, plan: &Plan, members: &[Member]) -> Result<(), Refusal> {
        for (member, is_old) in members.iter().zip(&plan.is_old) {
            let node = member.name().to_owned();
            if *is_old && member.used_marker().is_none() {
                return Err(Refusal::Empty { node });
            } else if *is_old {
                if let Some(reason) = member.why_not_voting(plan.old) {
                    return Err(Refusal::NotVoting { node, reason });
                }
            } else if !member.is_available(self.agreement.generation) {
                return Err(Refusal::InUse { node });
            }
        }
        let (old, new) = (&plan.old_layout.lock_prefix, &self.layout.lock_prefix);
        if old != new && (old.starts_with(new) || new.starts_with(old)) {
            let (old, new) = (old.clone(), new.clone());
            return Err(Refusal::Prefixes { old, new });
        }
        Ok(())
    }

    /// Returns the settings of the embedded node, or those of older generations, the latest first.
    pub(super) fn old_agreements(&self, members: &[Member]) -> Vec<Agreement> {
        if let Some(embedded) = members.iter().find(|member| member.is_embedded) {
            return Vec::from_iter(embedded.used_marker().map(|marker| marker.agreement));
        }
        let generation = self.agreement.generation;
        let markers = members
            .iter()
            .filter_map(|member| member.older_marker(generation));
        let mut agreements: Vec<_> = markers.map(|marker| marker.agreement).collect();
        agreements.sort_by_key(|old| Reverse(old.generation));
        agreements.dedup();
        agreements
    }
}
