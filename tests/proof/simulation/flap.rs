//! A stated limit of assumption A1: a lock can be granted twice if an address flaps between two
//! running servers while a gateway starts.
//!
//! Here, gateway 1 uses the old server of node `a`:
//!
//! ```text
//! Time  Address of a  Event
//! 1     new server    Gateway 2 starts, and quarantines the new server.
//! 2     old server    Gateway 1 checks the address, and sees no move.
//! 3                   Gateway 1 grants a lock on the old server and b.
//! 4     new server    The new server rejoins without that lease,
//!                     which is younger than its quarantine.
//! 5                   Before any repair, gateway 2 grants the lock
//!                     on the new server and c.
//! ```
//!
//! The random faults avoid these histories. They are scripts, because the seeds that find them
//! change with the timing of the engine.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::client::Client;
use super::world::World;
use super::{Summary, run_all};

const WINDOW: Duration = Duration::from_millis(100);
/// Gateways check an address every two windows.
const TWO_CHECKS: Duration = WINDOW.saturating_mul(4);

/// What happens after a new gateway has reached a moved address, and how soon.
#[derive(Clone, Copy, Debug)]
pub enum Flap {
    AddressReturns(Duration),
    AllGatewaysRestart(Duration),
}

pub async fn play(world: &Arc<World>, flap: Flap) {
    match flap {
        Flap::AddressReturns(after) => return_address(world, after).await,
        Flap::AllGatewaysRestart(after) => restart_all(world, after).await,
    }
}

async fn restart(world: &Arc<World>, index: usize) {
    world.gateways()[index].die();
    let next = world.start_gateway(false).await;
    world.gateways()[index] = next;
}

async fn restart_all(world: &Arc<World>, after: Duration) {
    let switch = || world.addresses[0].switch(Duration::ZERO);
    let gateway = |index: usize| Arc::clone(&world.gateways()[index]);

    // A new gateway begins the quarantine of the new server, which then rejoins. Unless the other
    // gateway sees that before its own restart, none retires the old server.
    switch();
    restart(world, 0).await;
    sleep(after).await;
    restart(world, 1).await;
    sleep(30 * WINDOW).await;

    // The address returns just while a gateway starts, so each gateway has its own first node.
    switch();
    restart(world, 1).await;
    switch();
    gateway(1).links[2].cut(true, true);
    Client::new(world, 1).try_to_hold(&gateway(1)).await;
    Client::new(world, 2).try_to_hold(&gateway(0)).await;
}

/// Moves the first address three times. After the first move, it stays for `stay`.
async fn return_address(world: &Arc<World>, stay: Duration) {
    let switch = || world.addresses[0].switch(Duration::ZERO);
    let gateway = |index: usize| Arc::clone(&world.gateways()[index]);

    // A new gateway begins the quarantine of the new server.
    switch();
    restart(world, 0).await;
    sleep(stay).await;
    switch();

    // Unless the other gateway has seen that, it grants a lease with the vote of the old server.
    sleep(10 * WINDOW).await;
    gateway(1).links[2].cut(true, true);
    Client::new(world, 1).try_to_hold(&gateway(1)).await;

    // The new server rejoins without that lease, which is younger than its quarantine. The gateway
    // that could repair the lease follows the address, and then crashes.
    switch();
    sleep(TWO_CHECKS).await;
    restart(world, 1).await;
    sleep(10 * WINDOW).await;
    Client::new(world, 2).try_to_hold(&gateway(0)).await;
}

fn run(flap: Flap) -> Summary {
    let summary = run_all(1, 40, |scenario| {
        scenario.let_an_address_move();
        scenario.faults.clear();
        (scenario.gateways, scenario.clients, scenario.skew_us) = (2, 0, 0);
        scenario.agreement.window = WINDOW;
        scenario.ttl_ms = 3000..3500;
        scenario.flap = Some(flap);
    });
    println!("{}", summary.line(&format!("{flap:?}")));
    summary
}

#[test]
fn a_move_that_only_a_new_gateway_sees_lets_a_lock_be_granted_twice() {
    for flap in [Flap::AddressReturns, Flap::AllGatewaysRestart] {
        let problems = run(flap(Duration::ZERO)).problems;
        assert!(problems.iter().any(|problem| problem.is_overlap));
        if let Some(problem) = problems.iter().find(|problem| !problem.is_overlap) {
            panic!("{problem}");
        }
    }
}

#[test]
fn the_same_moves_keep_every_promise_if_all_gateways_see_them() {
    for flap in [Flap::AddressReturns, Flap::AllGatewaysRestart] {
        let summary = run(flap(TWO_CHECKS));
        if let Some(problem) = summary.problems.first() {
            panic!("{problem}");
        }
        assert!(summary.seeds <= summary.followed);
    }
}
