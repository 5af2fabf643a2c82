//! Limits for each caller: request rate, concurrent requests and connections.

mod caller_limit;
mod connections;
mod rate_limit;

pub(crate) use caller_limit::Work;
pub use caller_limit::{CallerLimit, FairShare};
pub(crate) use connections::Protection;
pub use connections::{ConnectionLimit, ConnectionPermit, Peer, TcpTimeout};
pub use rate_limit::RateLimit;
