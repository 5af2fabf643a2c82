//! A row of the table: a change, the faults around it, and the expected result.

use std::fmt;

use super::world::{NEW, OLD};
use crate::model::changes::members;

/// The settings of a generation.
#[derive(Clone, Copy)]
pub struct Settings {
    pub list: u8,
    pub max_ttl: u8,
}

impl Settings {
    pub fn is_majority(self, nodes: u8) -> bool {
        (nodes & self.list).count_ones() > self.list.count_ones() / 2
    }
}

/// How the operator runs `redlockd reconfigure`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Invocation {
    /// With the new settings and `--from`. The run sees the nodes of both lists.
    WithFrom,
    /// With the new settings only. The run sees the new list.
    WithoutFrom,
    /// With the old settings. The run sees the old list, and replaces seals in the order of the
    /// commit.
    Rollback,
    /// A rollback that replaces seals in the order of names, after all earlier runs have died.
    LateRollback,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bug {
    /// The nodes that leave are not sealed.
    LeavingNotSealed,
    /// The order is: nodes that are added, stay, leave.
    AddedNodesFirst,
    /// A run uses the stamp of an earlier run.
    ReusesStamp,
    /// Replacing a seal saves that seal in `before`.
    OverwritesBefore,
    /// An undo leaves an added node without a marker, even if it was retired.
    UndoIgnoresBefore,
    /// A run does not verify seals and memories between its reads and its writes.
    TrustsReads,
    /// Records are compared with the new `max_ttl` only before the seal.
    ChecksLengthOnce,
    /// The merge keeps a lease live that any node has live.
    MinorityIsLive,
    /// The merge keeps only live leases.
    DropsEnded,
    /// The merge does not count a reservation for a lease.
    IgnoresReservations,
    /// A write does not delete what the merge has dropped.
    KeepsDropped,
    /// A commit writes the present run id of the server, and so hides a restart.
    CommitHidesRestart,
    /// A run may skip a node of its commit.
    CommitSkips,
    /// A run may undo after it has sent its first commit.
    UndoesAfterCommit,
    /// Any marker of the new generation counts as a commit, whatever its stamp.
    IgnoresStamp,
    /// A run that cannot establish the old list takes the seals back.
    UndoesWithoutOldList,
    /// A rollback replaces seals in the order of names, although their run may be alive.
    RollsBackByName,
    /// A rollback reads the first node before another run seals it, and the other nodes later.
    ReadsTornMarkers,
    /// A sealed node accepts releases even after it has been read.
    SealedNodeReleases,
    /// A run ends the quarantine of an early gateway on a node that had lost data.
    ResumesAfterLoss,
    /// A run looks past the marker of an early gateway although the node votes.
    ResumesAfterQuarantine,
    /// A run checks that quarantine only before its seals.
    ChecksQuarantineOnce,
    /// A waiting node keeps its own record live.
    GiveUpKeepsLive,
    /// A waiting node learns nothing.
    GiveUpDropsAll,
    /// A node accepts the write after its quarantine has ended.
    GiveUpWritesToVoter,
    /// A node accepts the write after its marker has changed.
    GiveUpIgnoresMarker,
}

#[derive(Clone)]
pub struct Scenario {
    /// The old and the new settings.
    pub settings: [Settings; 2],
    /// The runs, in the order in which they begin. A run that starts again from its assessment
    /// counts as another run, because it draws a new stamp and its last commit may still arrive.
    pub runs: &'static [Invocation],
    pub restarts: u8,
    /// The added nodes that an earlier change has retired.
    pub retired: u8,
    /// Whether the old gateways stop at the first commit, or when new gateways start early.
    pub stops_old_gateways: bool,
    /// Whether new gateways may start before a majority of their list is committed.
    pub starts_early: bool,
    pub gives_up: bool,
    pub bug: Option<Bug>,
    /// The property that must fail. Without one, all must hold.
    pub breaks: Option<&'static str>,
}

impl Scenario {
    /// Returns a change between two lists, in which each letter from `a` to `f` is a node.
    pub fn change(old: &str, new: &str, runs: &'static [Invocation]) -> Self {
        let settings = |names: &str| Settings {
            list: names.bytes().map(|name| 1u8 << (name - b'a')).sum(),
            max_ttl: 1,
        };
        Self {
            settings: [settings(old), settings(new)],
            runs,
            restarts: 0,
            retired: 0,
            stops_old_gateways: false,
            starts_early: false,
            gives_up: false,
            bug: None,
            breaks: None,
        }
    }

    pub fn max_ttl(mut self, old: u8, new: u8) -> Self {
        self.settings[OLD].max_ttl = old;
        self.settings[NEW].max_ttl = new;
        self
    }

    pub fn restarts(mut self, restarts: u8) -> Self {
        self.restarts = restarts;
        self
    }

    pub fn added_nodes_were_retired(mut self) -> Self {
        self.retired = self.settings[NEW].list & !self.settings[OLD].list;
        self
    }

    pub fn old_gateways_stop(mut self) -> Self {
        self.stops_old_gateways = true;
        self
    }

    pub fn new_gateways_start_early(mut self) -> Self {
        self.starts_early = true;
        self
    }

    pub fn breaks(mut self, property: &'static str) -> Self {
        self.breaks = Some(property);
        self
    }

    pub fn broken(mut self, bug: Bug, property: &'static str) -> Self {
        self.bug = Some(bug);
        self.breaks(property)
    }

    pub fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Returns the nodes of both lists.
    pub fn all(&self) -> u8 {
        self.settings[OLD].list | self.settings[NEW].list
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [old, new] = self.settings.map(|Settings { list, max_ttl }| {
            let names: String = members(list).map(|at| char::from(b"abcdef"[at])).collect();
            format!("{names} (max_ttl {max_ttl})")
        });
        if self.gives_up {
            write!(f, "{old} gives up leases")?;
        } else {
            write!(f, "{old} to {new} by {:?}", self.runs)?;
        }
        write!(f, ", restarts: {}", self.restarts)?;
        for (applies, condition) in [
            (self.retired != 0, "added nodes were retired"),
            (self.stops_old_gateways, "old gateways stop"),
            (self.starts_early, "new gateways start early"),
        ] {
            if applies {
                write!(f, ", {condition}")?;
            }
        }
        self.bug.map_or(Ok(()), |bug| write!(f, ", with {bug:?}"))
    }
}
