//! Tests that need other programs: proxies, a database, HTTP clients, and everything that the
//! manual and the examples use. `tests/external/programs/run` installs them.

#![allow(unreachable_pub, reason = "a test program exports nothing")]

#[path = "../../support/mod.rs"]
mod support;

mod audit_recipes;
mod balancers;
mod documents;
mod fenced_write;
mod forced_release;
mod foreign_responses;
mod holders;
mod http_clients;
mod jobs;
mod late_writes;
mod limit_change;
mod production;
mod recipes;
mod rollout;
mod scale;
