//! Items that are public only for tests. They may change or disappear in any release.

pub use crate::protocol::node::disk::{Certified, DiskEvidence, DiskMark, Witness};
use crate::protocol::node::{HandshakeRefusal, HandshakeRequest, State};

/// Performs a handshake as a gateway does with a Redis server.
pub fn handshake(
    state: &mut State,
    now_us: u64,
    request: &HandshakeRequest,
    disk: &DiskEvidence,
) -> Result<Certified, HandshakeRefusal> {
    state.handshake_with(now_us, request, disk)
}
