//! Addresses, settings and servers change around running gateways, and no lock is granted twice.

mod addresses;
pub mod cluster;
mod from_embedded;
mod generations;
mod quarantine;
mod restarts;
mod unfit_servers;
