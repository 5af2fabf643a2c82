//! Background work that brings every node up to date, although operations wait only for a majority.
//!
//! After a grant, `replicate` copies the lease to the nodes that were not asked. A release or a
//! cancel that a node has missed is [retried](crate::cluster::retry) by the cluster itself.
//!
//! A node that has lost its data learns from `rejoin` which locks are held, so that it can vote
//! again. A `sweep` then compares it with the others, as it does a node that was cut off. It calls
//! `repair` for each lease that is missing, and `prune` for each that has ended. A lease that a
//! voting node has refused gets there through a `repair_queue`.

pub(super) mod lead_backoff;
mod prune;
pub(super) mod rejoin;
pub(super) mod repair;
pub(super) mod repair_queue;
pub(super) mod replicate;
pub(super) mod sweep;
