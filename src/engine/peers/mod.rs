//! Messages between the gateways on the same nodes. Any of them may be lost, so exclusion never
//! depends on them: a waiter that misses a release finds the lock at its next periodic attempt.
//!
//! [`wire`] defines the messages, and [`links`] carries them through the nodes. [`outbox`] sends what
//! is urgent, if the [`interests`] of a peer call for it. [`gossip`] collects the rest for batches.
//! Nothing here knows the queues or the watchers: the [`inbox`](super::inbox) delivers to them.

mod gossip;
mod interests;
mod links;
mod outbox;
pub(super) mod wire;

pub(crate) use gossip::{Gossip, LeaseListener};
pub(super) use links::{Echo, REOPEN_AFTER};
pub(crate) use outbox::{CLOCK_ERROR_US, Peers};

/// Maximum number of peers whose reports are kept.
pub(super) const MAX_GATEWAYS: usize = 64;
