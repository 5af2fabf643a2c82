//! What operators do to the nodes without a gateway: initialize a new cluster, and change one.

pub mod init;
pub mod reconfigure;
