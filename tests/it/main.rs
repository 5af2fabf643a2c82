//! The quick tests, which need only Redis. `tests/run` and plain `cargo test` run them.

#![allow(unreachable_pub, reason = "a test program exports nothing")]

#[path = "../support/mod.rs"]
mod support;

mod curl_lines;
mod documents;
mod engine;
mod harness;
mod http;
mod imports;
mod node_contract;
mod profiles;
mod program;
mod reference;
mod round_trips;
