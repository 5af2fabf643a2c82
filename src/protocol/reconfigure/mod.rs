//! Decides from the markers of all servers what a run of `redlockd reconfigure` has to do.
//!
//! A change is a two-phase commit. The run seals every old and new node, copies the locks, and then
//! commits the nodes one by one. The first commit decides: before it any run may undo the seals,
//! and after it any run finishes the commit. `docs/explain/protocol.md` has the rules.

mod member;
mod refusal;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::time::Duration;

pub(crate) use member::Member;
pub use member::Stored;
pub use refusal::Refusal;

use super::Quorum;
use super::node::{Agreement, ClusterHash, Marker};

/// How old a seal must be before a run with the former settings undoes it. Until then, the run that
/// wrote it is probably still working.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// The most nodes without a marker for which all subsets are tried as part of the old list.
const MAX_UNKNOWN: usize = 10;

/// The settings of which a marker has only the hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The names of the nodes. Empty for the embedded node.
    pub names: Vec<String>,
    pub lock_prefix: String,
    pub clock_jump_margin: Duration,
    pub trusts_persistence: bool,
}

impl Layout {
    /// Returns the hash for a cluster that does not fold names.
    pub fn hash(&self) -> ClusterHash {
        ClusterHash::of(self.names.iter().map(String::as_str), &self.lock_prefix)
            .with_margin(self.clock_jump_margin)
            .with_trust(self.trusts_persistence)
    }
}

/// The change that the operator asks for.
#[derive(Clone, Debug)]
pub struct Request {
    /// The new settings, without name folding.
    pub agreement: Agreement,
    pub layout: Layout,
    /// The old layout, if `--from` names Redis nodes.
    pub from: Option<Layout>,
}

/// What a run has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Nothing(Unchanged),
    /// Seal the nodes, copy the locks, and commit.
    Change(Box<Plan>),
    /// Commit the remaining seals of a run that has begun its commit.
    Finish {
        agreement: Agreement,
        stamp_ms: u64,
    },
    /// Undo the seals of another run, because its change is impossible for this reason, or else
    /// because it is no longer wanted.
    TakeBack(Option<Refusal>),
}

/// Why there is nothing to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unchanged {
    /// A majority has the new settings. It may be in quarantine for this long.
    Configured { quarantine: Duration },
    /// No node has an older generation.
    NoOlderNodes,
    /// Only `generation` differs, which tells gateways to distrust the data of the nodes.
    OnlyGeneration,
}

/// A change that the markers allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub old: Agreement,
    pub old_layout: Layout,
    /// The new settings. They fold names if the old ones did.
    pub new: Agreement,
    /// For each member, whether it is on the old list.
    pub(crate) is_old: Vec<bool>,
    /// Whether every lock stays under the same key on the same servers.
    pub(crate) is_in_place: bool,
}

impl Plan {
    /// Returns the agreement of the seals. A gateway that replaces a seal must wait for the longer
    /// `max_ttl`.
    pub(crate) fn sealed(&self) -> Agreement {
        self.new.stricter(&self.old)
    }
}

impl Request {
    /// Decides what to do. `members` are the servers that responded, and `silent` describes the
    /// first one that did not.
    pub(crate) fn assess(
        &self,
        members: &[Member],
        silent: Option<Refusal>,
    ) -> Result<Step, Refusal> {
        let is_sealed = members.iter().any(|member| member.seal().is_some());
        if !is_sealed && let Some(unchanged) = self.unchanged(members, silent.is_some())? {
            return Ok(Step::Nothing(unchanged));
        }
        silent.map_or(Ok(()), Err)?;
        if let Some(step) = self.earlier_run(members)? {
            return Ok(step);
        }
        let plan = match self.plan(members) {
            Some(plan) => plan,
            None if self.is_configured(members) => return Ok(Step::TakeBack(None)),
            // Nodes that this run does not know may have been retired. Undoing the seals would
            // then leave neither the old nor the new cluster.
            None => return Err(Refusal::UnknownSettings),
        };
        match self.check(&plan, members) {
            Ok(()) if !is_sealed && plan.is_in_place && self.has_same_settings(plan.old) => {
                Ok(Step::Nothing(Unchanged::OnlyGeneration))
            }
            Ok(()) => Ok(Step::Change(plan.into())),
            Err(_) if self.is_configured(members) => Ok(Step::TakeBack(None)),
            Err(refusal) if is_sealed => Ok(Step::TakeBack(Some(refusal))),
            Err(refusal) => Err(refusal),
        }
    }

    /// Returns why there is nothing to do on nodes without a seal. Needs only some of the nodes.
    fn unchanged(
        &self,
        members: &[Member],
        is_any_silent: bool,
    ) -> Result<Option<Unchanged>, Refusal> {
        let generation = self.agreement.generation;
        if self.is_configured(members) {
            let on_old_list = members.iter().filter(|member| member.old_name.is_some());
            let older = on_old_list.filter(|member| member.older_marker(generation).is_some());
            let from = self.from.as_ref().map(|from| Quorum::of(from.names.len()));
            if from.is_some_and(|from| older.count() >= from.required()) {
                return Err(Refusal::BothInUse);
            }
            let ours = self
                .new_markers(members)
                .filter(|(_, marker)| self.agreement.matches(marker.agreement));
            let mut lefts: Vec<_> = ours
                .map(|(member, marker)| marker.quarantine_left(member.stored.now_us))
                .collect();
            lefts.sort_unstable();
            let quarantine = lefts[self.required() - 1];
            return Ok(Some(Unchanged::Configured { quarantine }));
        }
        let generations = self
            .new_markers(members)
            .map(|(_, marker)| marker.agreement.generation);
        let not_older: Vec<_> = generations.filter(|found| generation <= *found).collect();
        if not_older.len() >= self.required() {
            let found = not_older.into_iter().max().unwrap_or(generation);
            return Err(Refusal::Generation { found, generation });
        }
        let has_embedded = members.iter().any(|member| member.is_embedded);
        Ok(match self.old_agreements(members).first().copied() {
            None if !is_any_silent || generation <= 1 && !has_embedded => {
                Some(Unchanged::NoOlderNodes)
            }
            Some(old) if self.from.is_none() && !has_embedded && self.has_same_settings(old) => {
                Some(Unchanged::OnlyGeneration)
            }
            _ => None,
        })
    }

    /// Returns what the seals of an earlier run call for, unless this run may replace them.
    fn earlier_run(&self, members: &[Member]) -> Result<Option<Step>, Refusal> {
        let ours = self.agreement;
        let seals = || {
            members
                .iter()
                .filter_map(|member| Some((member, member.seal()?)))
        };
        let other_change = |(member, seal): (&Member, &Marker)| Refusal::OtherChange {
            node: member.name().to_owned(),
            generation: seal.agreement.generation,
        };
        for (member, seal) in seals() {
            let Some(committed) = members.iter().find_map(|other| other.commit_of(seal)) else {
                continue;
            };
            if !ours.matches(committed.agreement) {
                return Err(other_change((member, seal)));
            }
            let (agreement, stamp_ms) = (committed.agreement, seal.ready_at_ms);
            return Ok(Some(Step::Finish {
                agreement,
                stamp_ms,
            }));
        }
        let is_for_us = |seal: &Marker| ours.stricter(&seal.agreement).matches(seal.agreement);
        let Some(other) = seals().find(|(_, seal)| !is_for_us(seal)) else {
            return Ok(None);
        };
        let had_ours = |member: &Member| {
            member
                .unsealed()
                .is_some_and(|of| ours.matches(of.agreement))
        };
        let mut on_list = seals().filter(|(member, _)| member.new_name.is_some());
        if !on_list.all(|(member, _)| had_ours(member)) {
            return Err(other_change(other));
        }
        let age_ms =
            |(member, seal): (&Member, &Marker)| member.now_ms().saturating_sub(seal.ready_at_ms);
        let age = Duration::from_millis(seals().map(age_ms).min().unwrap_or_default());
        match ABANDONED_AFTER.checked_sub(age) {
            Some(wait) => Err(Refusal::MayBeRunning { wait }),
            None => Ok(Some(Step::TakeBack(None))),
        }
    }

    /// Finds the old list and the old settings whose hash is in the markers.
    fn plan(&self, members: &[Member]) -> Option<Plan> {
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
            }
        };
        if members.iter().any(|member| member.is_embedded) {
            let layout = Layout {
                names: Vec::new(),
                trusts_persistence: false,
                ..self.layout.clone()
            };
            return Some(plan(
                layout,
                members.iter().map(|member| member.is_embedded).collect(),
                true,
            ));
        }
        for names in self.old_lists(members) {
            for trusts_persistence in [false, true] {
                let layout = Layout {
                    names: names
                        .iter()
                        .flatten()
                        .map(|name| (*name).to_owned())
                        .collect(),
                    trusts_persistence,
                    ..self.from.as_ref().unwrap_or(&self.layout).clone()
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

    /// Returns the lists that may be the old one, as the old name of each member. Without `--from`,
    /// a node that has no marker may be an added one, or an old one that has lost its data. A
    /// sealed one is an added one, even if it has the name of a server that leaves.
    fn old_lists<'a>(&self, members: &'a [Member]) -> Vec<Vec<Option<&'a str>>> {
        if self.from.is_some() {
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
    fn check(&self, plan: &Plan, members: &[Member]) -> Result<(), Refusal> {
        for (member, is_old) in members.iter().zip(&plan.is_old) {
            let node = member.name().to_owned();
            if *is_old {
                let reason = member.why_not_voting(plan.old);
                reason.map_or(Ok(()), |reason| Err(Refusal::NotVoting { node, reason }))?;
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
    fn old_agreements(&self, members: &[Member]) -> Vec<Agreement> {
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

    /// Returns whether a majority of the new list has the new settings.
    fn is_configured(&self, members: &[Member]) -> bool {
        let markers = self.new_markers(members);
        markers
            .filter(|(_, marker)| self.agreement.matches(marker.agreement))
            .count()
            >= self.required()
    }

    /// Iterates over the nodes of the new list that are neither sealed nor retired.
    fn new_markers<'a>(
        &self,
        members: &'a [Member],
    ) -> impl Iterator<Item = (&'a Member, &'a Marker)> {
        let on_list = members.iter().filter(|member| member.new_name.is_some());
        let markers = on_list.filter_map(|member| Some((member, member.stored.marker.as_ref()?)));
        markers.filter(|(_, marker)| marker.is_voter())
    }

    fn has_same_settings(&self, old: Agreement) -> bool {
        let generation = old.generation;
        Agreement {
            generation,
            ..self.agreement
        }
        .matches(old)
    }

    fn required(&self) -> usize {
        Quorum::of(self.layout.names.len()).required()
    }
}
