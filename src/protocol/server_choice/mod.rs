//! The state machine that decides which server a node is, for one gateway.
//!
//! A node has an address, and an address can lead to another server at any time, while connections
//! to the old one stay open. Only one of them may vote. The Redis driver and the simulation report
//! what they see, and do what this machine decides: adopt, refuse or retire a server.
//!
//! ```text
//!            handshake with A                 leave: retire A
//! Unknown ────────────────────▶ Adopted(A) ─────────────────────▶ Left
//!                                   │                               │
//!                                   │ A is silent, and a            │ handshake with B
//!                                   │ handshake with B: retire A    │
//!                                   ▼                               │
//!                               Adopted(B) ◀────────────────────────┘
//! ```
//!
//! A handshake takes several round trips, and many run at once. So it passes [`ServerChoice::admit`]
//! before it is sent, and [`ServerChoice::conclude`] after its response.

mod address_change;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

pub use address_change::AddressChange;

use super::node::{Epoch, HandshakeRefusal};

/// How long an address must lead to the restarted server of another node, which no gateway uses,
/// before this node takes it over. DNS responses are often cached for 30 s.
const ABANDONED_AFTER: Duration = Duration::from_secs(35);

/// What a gateway knows about the server of one node. Servers are identified by their run ids, so
/// a server that has restarted is another one.
#[derive(Debug, Default)]
pub struct ServerChoice {
    server: Server,
    epoch: KnownEpoch,
    /// The result of the last check of the address, while the gateway keeps the old server.
    address: Option<AddressChange>,
    /// The run id of the last server, if it did not write every change to disk.
    volatile: Option<String>,
    /// The restarted server of another node that the address leads to, and since when.
    abandoned: Option<(String, Duration)>,
}

#[derive(Debug, Default)]
enum Server {
    #[default]
    Unknown,
    Adopted(String),
    /// The gateway has left a server, and has no new one yet.
    Left,
}

#[derive(Debug, Default)]
enum KnownEpoch {
    /// No connection may be used before a new handshake.
    #[default]
    Invalid,
    /// The epoch of the last handshake on any connection.
    Valid(Arc<str>),
}

/// Whether a connection was opened for its handshake, and so shows where the address leads now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opened {
    Now,
    Earlier,
}

/// Whether a handshake may be sent to a server.
#[derive(Debug)]
pub enum Admission {
    Admit(Candidate),
    /// That depends on whether the adopted server still responds.
    PingAdopted(Rival),
    Refuse,
}

/// A server to which a handshake may be sent.
#[derive(Debug)]
pub struct Candidate {
    run_id: String,
    /// Whether the gateway had used another server when this one was admitted.
    is_successor: bool,
}

/// A server that a new connection has reached instead of the adopted one.
#[derive(Debug)]
pub struct Rival(Candidate);

/// The result of a ping on the open connection to the adopted server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ping {
    Answered,
    /// It timed out, or there is no such connection.
    Unanswered,
}

/// What follows from a successful handshake.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// The server votes for the node, possibly in place of another.
    Adopt(Option<Retire>),
    Refuse,
}

/// The order to stop using a server, and to retire it for all gateways.
#[derive(Debug, PartialEq, Eq)]
pub struct Retire {
    pub(crate) run_id: String,
}

/// What an idle connection needs before it carries votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    AsItIs,
    AfterHandshake,
    /// It leads to a former server.
    Never,
}

impl Rival {
    /// Admits the server unless the adopted one responds. While it does, only the check of the
    /// address may decide to leave it.
    pub fn after_ping(self, ping: Ping) -> Option<Candidate> {
        (ping == Ping::Unanswered).then_some(self.0)
    }
}

impl ServerChoice {
    /// Decides whether to send a handshake to the server that a connection has reached.
    pub fn admit(&self, run_id: &str, opened: Opened) -> Admission {
        let candidate = Candidate {
            run_id: run_id.to_owned(),
            is_successor: self.has_used_another(run_id),
        };
        if !candidate.is_successor {
            return Admission::Admit(candidate);
        }
        // An old connection leads to a server that the gateway has left. A handshake there would
        // take back its retirement.
        if opened == Opened::Earlier {
            return Admission::Refuse;
        }
        Admission::PingAdopted(Rival(candidate))
    }

    /// Records the first response to a handshake, at the time `now` of a monotonic clock. Returns
    /// whether to repeat it with `reclaims`, which takes over a server that has another name.
    pub fn record_response(
        &mut self,
        candidate: &Candidate,
        refusal: Option<&HandshakeRefusal>,
        now: Duration,
    ) -> bool {
        let run_id = &candidate.run_id;
        let abandoned = self.abandoned.take().filter(|(known, _)| known == run_id);
        let Some(HandshakeRefusal::OtherNode(marker)) = refusal else {
            return false;
        };
        if marker.is_retired() {
            return candidate.is_successor;
        }
        if marker.is_of_run(run_id) {
            return false;
        }
        let since = abandoned.map_or(now, |(_, since)| since);
        self.abandoned = Some((run_id.clone(), since));
        now >= since + ABANDONED_AFTER
    }

    /// Records a successful handshake. `is_durable` is what its request said about the disk.
    pub fn conclude(
        &mut self,
        candidate: Candidate,
        epoch: &Epoch,
        is_durable: Option<bool>,
    ) -> Decision {
        let Candidate {
            run_id,
            is_successor,
        } = candidate;
        // If the durability is unknown, the last known one still applies.
        if let Some(is_durable) = is_durable {
            self.volatile = (!is_durable).then(|| run_id.clone());
        }
        // A late response must not bring back a server that the gateway has left meanwhile.
        if !is_successor && self.has_used_another(&run_id) {
            self.epoch = KnownEpoch::Invalid;
            return Decision::Refuse;
        }
        let retire = if self.is_adopted(&run_id) {
            None
        } else {
            self.leave()
        };
        self.server = Server::Adopted(run_id);
        self.epoch = KnownEpoch::Valid(Arc::clone(&epoch.text));
        Decision::Adopt(retire)
    }

    /// Leaves the adopted server, and invalidates the epoch. Returns the server to retire.
    #[must_use]
    pub fn leave(&mut self) -> Option<Retire> {
        self.epoch = KnownEpoch::Invalid;
        let Server::Adopted(run_id) = &self.server else {
            return None;
        };
        let run_id = run_id.clone();
        self.server = Server::Left;
        Some(Retire { run_id })
    }

    /// Records the result of a check of the address. A change that was followed is over.
    pub fn record_address(&mut self, change: Option<AddressChange>) {
        self.address = change.filter(|change| *change != AddressChange::Followed);
    }

    pub(crate) fn address_change(&self) -> Option<AddressChange> {
        self.address
    }

    /// Returns whether the adopted server must not vote, because another one votes under its name.
    pub fn is_suspended(&self) -> bool {
        self.address == Some(AddressChange::Suspended)
    }

    /// Decides about a connection whose last handshake was with this server, and gave this epoch.
    pub fn reuse(&self, run_id: &str, epoch: &Epoch) -> Reuse {
        if self.epoch() == Some(&epoch.text) {
            Reuse::AsItIs
        } else if self.is_adopted(run_id) {
            Reuse::AfterHandshake
        } else {
            Reuse::Never
        }
    }

    pub(crate) fn epoch(&self) -> Option<&Arc<str>> {
        match &self.epoch {
            KnownEpoch::Valid(epoch) => Some(epoch),
            KnownEpoch::Invalid => None,
        }
    }

    pub(crate) fn is_adopted(&self, run_id: &str) -> bool {
        matches!(&self.server, Server::Adopted(adopted) if adopted == run_id)
    }

    /// Returns whether this server follows one that did not write every change to disk. It may have
    /// lost locks in that restart, whatever its settings are now.
    pub(crate) fn follows_volatile_run(&self, run_id: &str) -> bool {
        self.volatile
            .as_ref()
            .is_some_and(|volatile| volatile != run_id)
    }

    fn has_used_another(&self, run_id: &str) -> bool {
        match &self.server {
            Server::Unknown => false,
            Server::Adopted(adopted) => adopted != run_id,
            Server::Left => true,
        }
    }
}
