//! The calls with which `redlockd reconfigure` and `redlockd init --give-up-leases` read and
//! change a server directly, without a handshake.

use async_trait::async_trait;

use super::Fault;
use crate::protocol::node::Marker;
use crate::protocol::reconfigure::Stored;
use crate::protocol::{LockCopy, LockKey};

/// A connection to one server. It ends with the server process, and never reconnects by itself.
#[async_trait]
pub trait Maintenance: Send + Sync + 'static {
    /// Opens the connection, or replaces it by a new one.
    async fn connect(&self) -> Result<(), Fault>;

    /// Checks that the server executes every command that a gateway with this prefix needs.
    async fn rehearse(&self, _lock_prefix: &str) -> Result<(), Fault> {
        Ok(())
    }

    /// Reads the state of the node. Fails if the server is unfit to be one.
    async fn status(&self) -> Result<ServerStatus, Fault>;

    /// Reads a page of the locks. The first page has no cursor.
    async fn copies(&self, lock_prefix: &str, cursor: Option<&str>) -> Result<Copies, Fault>;

    /// Runs [`State::overwrite`](crate::protocol::node::State::overwrite) on the node.
    async fn overwrite(
        &self,
        expected: &Marker,
        lock_prefix: &str,
        locks: &[LockCopy],
    ) -> Result<Overwritten, Fault>;

    /// Runs [`State::switch`](crate::protocol::node::State::switch) on the node.
    async fn switch(
        &self,
        expected: Option<&Marker>,
        marker: Option<&Marker>,
        before: Option<&Marker>,
    ) -> Result<bool, Fault>;
}

/// The result of [`Maintenance::status`].
#[derive(Clone, Debug)]
pub struct ServerStatus {
    /// Identifies the server process. With the database, it identifies the node.
    pub run_id: String,
    pub database: i64,
    pub stored: Stored,
}

/// A page of the locks of a node.
#[derive(Debug, Default)]
pub struct Copies {
    pub locks: Vec<LockCopy>,
    /// A lock that another program holds, if the page has any.
    pub foreign: Option<LockKey>,
    /// The cursor of the next page, unless this is the last one.
    pub next: Option<String>,
    /// The node's clock when it read the page.
    pub now_us: u64,
}

/// The result of [`Maintenance::overwrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overwritten {
    All,
    /// Some locks were skipped, because another program wrote their keys.
    ExceptForeign,
    /// The node has another marker, or may vote.
    Refused,
}
