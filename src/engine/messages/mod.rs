//! Messages between the gateways on the same nodes. Any of them may be lost, so exclusion never
//! depends on them.
//!
//! `peers` keeps a link through each node, sends what is urgent, and passes what arrives to the
//! queues and the watchers. `gossip` collects the rest, such as the ends of leases and the claims of
//! queues, and sends it in batches. `notices` keeps what operators tell the holders of a lock,
//! and `positions` the queue positions that could not be sent in an outage.

pub(super) mod gossip;
pub(super) mod notices;
pub(super) mod peers;
mod positions;
