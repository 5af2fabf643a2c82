//! Decides from the markers of all servers what a run of `redlockd reconfigure` has to do.
//!
//! A change is a two-phase commit. The run seals every old and new node, copies the locks, and then
//! commits the nodes one by one. The first commit decides: before it any run may undo the seals,
//! and after it any run finishes the commit. `docs/explain/protocol.md` has the rules.

mod early_gateway;
mod member;
mod plan;
#[cfg(test)]
mod properties;
mod refusal;
mod round;
mod source;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub(crate) use member::Member;
pub use member::Stored;
pub(crate) use plan::Plan;
pub(crate) use refusal::REPLACE_DEAD_NODE;
pub use refusal::Refusal;
pub use round::{Failure, Outcome};
pub(crate) use round::{Retry, Round};
pub(crate) use source::{EmbeddedUse, Location};

use super::Quorum;
use super::node::{Agreement, ClusterHash, Marker};

/// How old a seal must be before a run with the former settings undoes it. Until then, the run that
/// wrote it is probably still working.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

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
    /// The layout in the file of `--from`. If it has no names, the markers must tell the old nodes.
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
    /// No node has been used, and the settings are those of a first installation.
    NoOlderNodes,
    /// The settings are those of the first generation, and no majority of the nodes responds.
    Unreachable,
    /// Only `generation` differs, which tells gateways to distrust the data of the nodes.
    OnlyGeneration,
}

impl Request {
    /// Decides what to do. `members` are the servers that responded, and `silent` describes the
    /// first one that did not.
    ///
    /// Nodes that an [early gateway](Self::before_early_gateway) has quarantined count with their
    /// former markers, unless one of them has lost data.
    pub(crate) fn assess(
        &self,
        members: &[Member],
        silent: Option<Refusal>,
    ) -> Result<Step, Refusal> {
        let Some((former, seal_by_ms)) = self.before_early_gateway(members) else {
            return self.assess_markers(members, silent);
        };
        match self.assess_markers(&former, silent.clone()) {
            Ok(Step::Change(mut plan)) => {
                plan.seal_by_ms = Some(seal_by_ms);
                Ok(Step::Change(plan))
            }
            Err(Refusal::Empty { .. } | Refusal::NotVoting { .. }) => {
                self.assess_markers(members, silent)
            }
            other => other,
        }
    }

    /// The first row that applies decides. The rows above the first gap need only some nodes.
    ///
    /// | Seals | Other markers | Result |
    /// |---|---|---|
    /// | none | A majority has the new settings, and a majority of `--from` the old | refuse |
    /// | none | A majority has the new settings | nothing |
    /// | none | A majority has other settings, and no older generation | refuse |
    /// | none | Any, and this is the first generation | [`Self::without_older_nodes`] |
    /// | | | |
    /// | any | A node is silent | refuse |
    /// | some | One has committed their stamp, or they are for other settings | [`Self::earlier_run`] |
    /// | none | None has an older generation | [`Self::without_older_nodes`] |
    /// | none | Only `generation` differs, and a node is empty | refuse |
    /// | none | Only `generation` differs | nothing |
    /// | any | The old list is known, and all nodes are fit | change |
    /// | some | The new settings are in use already | take back |
    /// | any | The old list is unknown | refuse |
    /// | some | A node is unfit | take back |
    /// | none | A node is unfit | refuse |
    fn assess_markers(&self, members: &[Member], silent: Option<Refusal>) -> Result<Step, Refusal> {
        let generation = self.agreement.generation;
        let is_sealed = members.iter().any(|member| member.seal().is_some());
        let quarantine = self.quarantine_if_configured(members);
        let old = self.old_agreements(members).first().copied();

        if !is_sealed && quarantine.is_some() && self.is_old_list_in_use(members) {
            return Err(Refusal::BothInUse);
        }
        if !is_sealed && let Some(quarantine) = quarantine {
            return Ok(Step::Nothing(Unchanged::Configured { quarantine }));
        }
        if !is_sealed && let Some(found) = self.generation_in_the_way(members) {
            return Err(Refusal::Generation { found, generation });
        }
        if !is_sealed && self.is_first_generation(members) && members.len() < self.required() {
            return Ok(Step::Nothing(Unchanged::Unreachable));
        }
        if !is_sealed && self.is_first_generation(members) {
            return self.without_older_nodes(members).map(Step::Nothing);
        }

        if let Some(refusal) = silent {
            return Err(refusal);
        }
        if let Some(step) = self.earlier_run(members)? {
            return Ok(step);
        }
        if !is_sealed && old.is_none() {
            return self.without_older_nodes(members).map(Step::Nothing);
        }
        if !is_sealed && old.is_some_and(|old| self.is_only_generation(old, members)) {
            let empty = members.iter().find(|member| member.used_marker().is_none());
            let node = empty.map(|member| member.name().to_owned());
            let nothing = Step::Nothing(Unchanged::OnlyGeneration);
            return node.map_or(Ok(nothing), |node| Err(Refusal::Empty { node }));
        }
        let plan = self.plan(members);
        let checked = plan.map(|plan| self.check(&plan, members).map(|()| plan));
        let is_in_use = quarantine.is_some()
            || members
                .iter()
                .any(|member| member.seal().is_some() && self.has_ours_unsealed(member));
        match checked {
            Some(Ok(plan)) => {
                plan.assert_invariants(members);
                Ok(Step::Change(plan.into()))
            }
            _ if is_in_use => Ok(Step::TakeBack(None)),
            // Nodes that this run does not know may have been retired. Undoing the seals would
            // then leave neither the old nor the new cluster.
            None => Err(Refusal::UnknownSettings),
            Some(Err(refusal)) if is_sealed => Ok(Step::TakeBack(Some(refusal))),
            Some(Err(refusal)) => Err(refusal),
        }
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
        let mut on_list = seals().filter(|(member, _)| member.new_name.is_some());
        if !on_list.all(|(member, _)| self.has_ours_unsealed(member)) {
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

    /// Returns the time until a majority of the new list votes, if a majority has the new settings.
    fn quarantine_if_configured(&self, members: &[Member]) -> Option<Duration> {
        let mut lefts: Vec<_> = self
            .new_markers(members)
            .filter(|(_, marker)| self.agreement.matches(marker.agreement))
            .map(|(member, marker)| marker.quarantine_left(member.stored.now_us))
            .collect();
        lefts.sort_unstable();
        lefts.get(self.required() - 1).copied()
    }

    /// Returns whether a majority of the nodes in `--from` has an older generation.
    fn is_old_list_in_use(&self, members: &[Member]) -> bool {
        let on_list = members.iter().filter(|member| member.old_name.is_some());
        let older = on_list.filter_map(|member| member.older_marker(self.agreement.generation));
        self.old_list()
            .is_some_and(|old| older.count() >= Quorum::of(old.len()).required())
    }

    /// Returns the generation of a majority of either list, if the new one is not higher.
    fn generation_in_the_way(&self, members: &[Member]) -> Option<u64> {
        let of_majority = |markers: Vec<&Marker>, nodes: usize| {
            let generations = markers.iter().map(|marker| marker.agreement.generation);
            let not_older = generations.filter(|found| self.agreement.generation <= *found);
            let is_majority = not_older.clone().count() >= Quorum::of(nodes).required();
            not_older.max().filter(|_| is_majority)
        };
        let new = self.new_markers(members).map(|(_, marker)| marker);
        let old = members.iter().filter(|member| member.old_name.is_some());
        of_majority(new.collect(), self.layout.names.len()).or_else(|| {
            let markers = old.filter_map(Member::used_marker).collect();
            of_majority(markers, self.old_list()?.len())
        })
    }

    /// Returns whether nothing suggests that these settings have a predecessor.
    fn is_first_generation(&self, members: &[Member]) -> bool {
        let has_embedded = members.iter().any(|member| member.is_embedded);
        self.agreement.generation <= 1 && self.from.is_none() && !has_embedded
    }

    /// Decides about nodes of which most are empty, and none is sealed or of an older generation.
    fn without_older_nodes(&self, members: &[Member]) -> Result<Unchanged, Refusal> {
        let generation = self.agreement.generation;
        match members.iter().find_map(Member::used_marker) {
            // The other nodes have lost their data.
            Some(marker) if self.agreement.matches(marker.agreement) => {
                let quarantine = self.agreement.quarantine();
                Ok(Unchanged::Configured { quarantine })
            }
            Some(marker) => {
                let found = marker.agreement.generation;
                Err(Refusal::Generation { found, generation })
            }
            None if self.is_first_generation(members) => Ok(Unchanged::NoOlderNodes),
            None => Err(Refusal::NoOldNodes),
        }
    }

    /// Returns whether the `old` settings are the new ones on the same servers.
    fn is_only_generation(&self, old: Agreement, members: &[Member]) -> bool {
        let stays = |member: &Member| {
            member.new_name.is_some() && member.old_name.is_some() == self.old_list().is_some()
        };
        self.agreement.matches_but_for_generation(old) && members.iter().all(stays)
    }

    fn has_ours_unsealed(&self, member: &Member) -> bool {
        let marker = member.unsealed();
        marker.is_some_and(|marker| self.agreement.matches(marker.agreement))
    }

    /// Returns the names of the nodes in `--from`, if it has any.
    fn old_list(&self) -> Option<&[String]> {
        let names = &self.from.as_ref()?.names;
        (!names.is_empty()).then_some(names)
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

    fn required(&self) -> usize {
        Quorum::of(self.layout.names.len()).required()
    }
}
