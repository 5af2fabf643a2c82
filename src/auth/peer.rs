//! What is known about a client before its first request.

use std::net::IpAddr;
use std::sync::Arc;

use super::ClientCertificate;
use crate::limits::{ConnectionPermit, TcpTimeout};

/// The client end of a connection. The server adds it to every request.
#[derive(Clone)]
pub struct Peer {
    /// The address of a load balancer or proxy, if there is one in between.
    pub address: IpAddr,
    pub certificate: Option<Arc<ClientCertificate>>,
    /// The connection's permit. `None` if the connection does not count towards a limit.
    pub permit: Option<Arc<ConnectionPermit>>,
    pub tcp_timeout: TcpTimeout,
}
