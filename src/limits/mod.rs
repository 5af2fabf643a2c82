//! Limits on connections, on closing them, on waiters, and on the rate and concurrency of each caller.
//!
//! `ARCHITECTURE.md` lists all limits in the order in which a request meets them.

mod caller_id;
mod caller_limit;
mod close_budget;
mod connections;
mod keep_alive;
mod rate_limit;
mod waiters;

pub(crate) use caller_id::{CallerId, IdentitySource};
pub(crate) use caller_limit::{CallerLimit, FairShare, Work};
pub(crate) use close_budget::Refused;
pub use connections::TcpTimeout;
pub(crate) use connections::{ConnectionLimit, ConnectionPermit, Protection};
pub(crate) use keep_alive::KeepAlive;
pub(crate) use rate_limit::RateLimit;
pub(crate) use waiters::{CountedWaiter, WaiterLimit};
