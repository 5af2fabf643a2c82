//! Addresses, settings and servers change around running gateways, and no lock is granted twice.

mod addresses;
mod advice;
mod from_embedded;
mod generations;
mod give_up;
mod long_leases;
mod moving_embedded;
mod quarantine;
mod reconfigure;
mod restarts;
mod same_generation;
mod second_service;
mod slips;
mod unfit_servers;
