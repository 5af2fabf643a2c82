//! The records that requests have met on the nodes. Callers cannot see them, but two stated limits
//! of the order depend on them: late releases, and the records of failed requests.

use std::time::Duration;

use redlockd::protocol::node::{Command, Reply, State};
use redlockd::protocol::{AcquireVote, Answer, InspectVote, LeaseHash};

/// A node has responded to a command while it had a record of `lease`.
#[derive(Clone, Copy)]
pub struct Sighting {
    pub time: Duration,
    pub lease: LeaseHash,
    pub effect: Effect,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Effect {
    /// The node has refused an attempt of this other lease.
    Refused(LeaseHash),
    /// A later attempt of the same lease has found the record.
    Adopted,
    Read,
}

/// Returns the records behind the response of a node.
pub fn sightings(
    state: &State,
    command: &Command,
    answer: &Answer<Reply>,
    time: Duration,
) -> Vec<Sighting> {
    let (leases, effect) = match (command, answer) {
        (Command::Acquire(acquire), Ok(Reply::Acquire(vote))) => match vote {
            AcquireVote::Mine { .. } => (vec![acquire.lease], Effect::Adopted),
            AcquireVote::Busy(holder) | AcquireVote::Taken { holder, .. }
                if !holder.is_hold_back() =>
            {
                // A vote names only one of several holders.
                let view = state
                    .lock(&acquire.key)
                    .map(|(record, _)| record.inspect(None, 0));
                let others = view.iter().flat_map(leases_in);
                (
                    others.chain(holder.lease).collect(),
                    Effect::Refused(acquire.lease),
                )
            }
            _ => return Vec::new(),
        },
        (_, Ok(Reply::Inspect(view))) => (leases_in(view), Effect::Read),
        _ => return Vec::new(),
    };
    let sighting = |lease| Sighting {
        time,
        lease,
        effect,
    };
    leases.into_iter().map(sighting).collect()
}

fn leases_in(view: &InspectVote) -> Vec<LeaseHash> {
    view.leases().iter().map(|(lease, ..)| *lease).collect()
}
