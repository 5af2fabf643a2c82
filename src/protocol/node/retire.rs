//! Stops a server from voting, because the address of its node now leads to another server.
//!
//! A retired server is taken again under another name, after its restart, or by a gateway that has
//! seen the address move to it.

use super::{Agreement, Change, Marker, Role, State};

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
        marker.node = Role::Retired(node).to_string();
        self.changes.insert(Change::Marker);
        true
    }
}
