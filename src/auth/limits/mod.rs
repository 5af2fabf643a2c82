//! Limits for each caller: request rate, concurrent requests and connections.

mod caller_limit;
mod close_budget;
mod connections;
mod keep_alive;
mod rate_limit;

pub(crate) use caller_limit::Work;
pub use caller_limit::{CallerLimit, FairShare};
pub(crate) use close_budget::Refused;
pub(crate) use connections::Protection;
pub use connections::{ConnectionLimit, ConnectionPermit, Peer, TcpTimeout};
pub(crate) use keep_alive::KeepAlive;
pub use rate_limit::RateLimit;
