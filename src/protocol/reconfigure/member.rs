//! A server on the old or the new list of nodes, and the markers that a change gives it.

use crate::protocol::node::{Agreement, Marker, Role, Takeover};

/// The order in which nodes are sealed and committed. The new list then gets a majority only after
/// the old one has lost its own for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CommitOrder {
    Leaves,
    Stays,
    IsAdded,
}

/// What a server stores about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub marker: Option<Marker>,
    /// The marker that a seal has replaced. It means nothing without a seal.
    pub before: Option<Marker>,
    pub takeover: Option<Takeover>,
    /// Identifies the run of the server. If it differs from the run id in the marker, the server
    /// may have lost data.
    pub memory: String,
    pub now_us: u64,
    pub high_water_us: u64,
}

impl Stored {
    /// Returns whether the server has lost nothing since its marker was written.
    pub(crate) fn is_intact(&self) -> bool {
        let marker = self.marker.as_ref();
        marker.is_some_and(|marker| marker.has_same_data(&self.memory))
    }
}

/// A server that has responded.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    /// Its name in the file of `--from`, or that of the embedded node.
    pub old_name: Option<String>,
    pub new_name: Option<String>,
    pub is_embedded: bool,
    pub stored: Stored,
}

impl Member {
    pub(crate) fn name(&self) -> &str {
        let name = self.new_name.as_ref().or(self.old_name.as_ref());
        name.expect("a member is on one of the lists")
    }

    /// Returns the key that orders seals and commits.
    ///
    /// A seal has the position that its run gave the node, so that a run with other settings undoes
    /// it in the same order.
    pub(crate) fn order(&self) -> (CommitOrder, String) {
        let role = self.seal().map_or(self.role_in_seal(), Marker::role);
        let (order, name) = match role {
            Role::SealedToLeave(name) | Role::Retired(name) => (CommitOrder::Leaves, name),
            Role::Sealed(name) | Role::Voter(name) => match self.used_marker() {
                Some(_) => (CommitOrder::Stays, name),
                None => (CommitOrder::IsAdded, name),
            },
        };
        (order, name.to_owned())
    }

    fn role_in_seal(&self) -> Role<'_> {
        match &self.new_name {
            Some(name) => Role::Sealed(name),
            None => Role::SealedToLeave(self.name()),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.stored.now_us / 1000
    }

    pub(crate) fn seal(&self) -> Option<&Marker> {
        self.stored
            .marker
            .as_ref()
            .filter(|marker| marker.is_sealed())
    }

    /// Returns the marker that the node has without its seal. A node that has never voted counts as
    /// having none.
    pub(crate) fn unsealed(&self) -> Option<&Marker> {
        match self.seal() {
            Some(_) => self.stored.before.as_ref(),
            None => self
                .stored
                .marker
                .as_ref()
                .filter(|marker| !marker.is_unused(self.now_ms())),
        }
    }

    /// Returns the [unsealed](Self::unsealed) marker, unless the node is retired.
    pub(crate) fn used_marker(&self) -> Option<&Marker> {
        self.unsealed().filter(|marker| !marker.is_retired())
    }

    /// Returns the [used](Self::used_marker) marker, if it is older than `generation`.
    pub(crate) fn older_marker(&self, generation: u64) -> Option<&Marker> {
        self.used_marker()
            .filter(|marker| marker.agreement.generation < generation)
    }

    /// Returns the node's marker if the run that wrote `seal` has committed it.
    pub(super) fn commit_of(&self, seal: &Marker) -> Option<&Marker> {
        self.stored
            .marker
            .as_ref()
            .filter(|marker| marker.commits(seal))
    }

    /// Returns why a used node, without its seal, does not vote under the `old` settings.
    pub(super) fn why_not_voting(&self, old: Agreement) -> Option<&'static str> {
        let marker = self.used_marker()?;
        let is_renamed = self
            .old_name
            .as_ref()
            .is_some_and(|name| *name != marker.node);
        if marker.agreement != old || is_renamed {
            Some("it has another name, other settings or another generation")
        } else if self.now_ms() < marker.ready_at_ms {
            Some("it is in quarantine")
        } else if !self.stored.is_intact() {
            Some("it has restarted or lost data")
        } else {
            None
        }
    }

    /// Returns whether the server can be added to a list of this generation. A gateway that has
    /// begun a quarantine in the same generation would acknowledge releases before the copy.
    pub(super) fn is_available(&self, generation: u64) -> bool {
        let is_awaited =
            |marker: &Marker| marker.is_voter() && generation <= marker.agreement.generation;
        self.used_marker().is_none() && !self.stored.marker.as_ref().is_some_and(is_awaited)
    }

    /// Returns the seal of a run for this node. An old node keeps its run id, so that a gateway
    /// notices a loss of data at any time before or after the commit.
    pub(crate) fn sealed(&self, agreement: Agreement, stamp_ms: u64) -> Marker {
        let used = self
            .stored
            .marker
            .as_ref()
            .filter(|_| self.used_marker().is_some());
        Marker {
            agreement,
            node: self.role_in_seal().to_string(),
            run_id: used
                .map_or(&self.stored.memory, |marker| &marker.run_id)
                .clone(),
            ready_at_ms: stamp_ms,
            durable: used.is_some_and(|marker| marker.durable),
            is_new: false,
        }
    }

    /// Returns the marker that commits `seal`. A node that leaves is retired.
    pub(crate) fn committed(&self, seal: &Marker, agreement: Agreement) -> Marker {
        let retired = || Role::Retired(self.name()).to_string();
        Marker {
            agreement,
            node: self.new_name.clone().unwrap_or_else(retired),
            ..seal.clone()
        }
    }
}
