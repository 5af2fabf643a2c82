//! `redlockd reconfigure` changes Redis nodes and their settings, and every lease is kept.

mod changes;
mod harness;
mod interruptions;
mod output;
mod refusals;
mod rivals;
mod surprises;
