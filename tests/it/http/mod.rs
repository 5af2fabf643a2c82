//! The HTTP API, tested through the router of a complete gateway. One file per operation or topic.

mod acquire;
mod auth;
mod charsets;
mod clients;
mod extend;
mod guides;
mod heads;
mod inspect;
mod invalid;
mod keys;
mod lifetimes;
mod list;
mod metadata;
mod openapi;
mod operations;
mod problems;
mod release;
mod secrets;
mod together;

use crate::support::{HttpResponse, RedisServer, TestRouter, eventually_async};

/// Runs `check` on a gateway with an embedded node, then on one with three Redis nodes.
async fn on_both_kinds_of_nodes<F: Future<Output = ()>>(check: impl Fn(TestRouter) -> F) {
    check(TestRouter::embedded().await).await;
    let servers = RedisServer::start_all::<3>();
    check(TestRouter::redis(&servers).await).await;
}

/// Acquires a lease whose TTL is so short that attempts may time out on a busy machine.
///
/// `target` gets the number of the attempt, so that each can use a lock that no earlier one has
/// touched. Returns that number and the grant.
async fn short_lease(gateway: &TestRouter, target: impl Fn(u32) -> String) -> (u32, HttpResponse) {
    let mut attempt = 0;
    eventually_async("a short lease is granted", async || {
        attempt += 1;
        let response = gateway.post(&target(attempt)).send().await;
        (response.status == 200).then_some((attempt, response))
    })
    .await
}
