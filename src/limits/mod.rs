//! Limits on connections, on closing them, and on the rate and concurrency of each caller.
//!
//! `ARCHITECTURE.md` lists all limits in the order in which a request meets them.

mod caller_id;
mod caller_limit;
mod close_budget;
mod connections;
mod keep_alive;
mod rate_limit;

pub use caller_id::{CallerId, IdentitySource};
pub(crate) use caller_limit::Work;
pub use caller_limit::{CallerLimit, FairShare};
pub(crate) use close_budget::Refused;
pub(crate) use connections::Protection;
pub use connections::{ConnectionLimit, ConnectionPermit, TcpTimeout};
pub(crate) use keep_alive::KeepAlive;
pub use rate_limit::RateLimit;
