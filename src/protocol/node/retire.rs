//! Stops a server from voting, because the address of its node now leads to another server.

use super::handshake::process;
use super::{Agreement, Change, Marker, State};

/// The prefix of the node name in the marker of a retired server. No valid node name contains a
/// space, so gateways of every version are refused.
pub(crate) const RETIRED: &str = "no longer ";

impl Marker {
    /// Returns the name under which a retired server has voted.
    pub(crate) fn former_node(&self) -> Option<&str> {
        self.node.strip_prefix(RETIRED)
    }

    /// Returns whether a gateway has written this marker since the server with `run_id` started.
    pub(crate) fn is_of_run(&self, run_id: &str) -> bool {
        process(&self.run_id) == process(run_id)
    }
}

impl State {
    /// Retires the server with `run_id` if it votes as `node` under `agreement`. Returns whether it
    /// did.
    pub fn retire(&mut self, node: &str, agreement: Agreement, run_id: &str) -> bool {
        let is_own = |marker: &&mut Marker| {
            marker.node == node && marker.agreement == agreement && marker.is_of_run(run_id)
        };
        let Some(marker) = self.marker.as_mut().filter(is_own) else {
            return false;
        };
        marker.node.insert_str(0, RETIRED);
        self.changes.insert(Change::Marker);
        true
    }
}
