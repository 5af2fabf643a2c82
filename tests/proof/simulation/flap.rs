//! A stated limit of assumption A1: a lock can be granted twice if an address flaps between two
//! running servers while a gateway starts.
//!
//! The random faults avoid this history. It is a script, because the seeds that find it change with
//! the timing of the engine.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::client::Client;
use super::world::World;
use super::{Summary, run_all};

const WINDOW: Duration = Duration::from_millis(100);
/// Gateways check an address every two windows.
const TWO_CHECKS: Duration = WINDOW.saturating_mul(4);

/// Moves the first address three times. After the first move, it stays for `stay`.
pub async fn play(world: &Arc<World>, stay: Duration) {
    let switch = || world.addresses[0].switch(Duration::ZERO);
    let gateway = |index: usize| Arc::clone(&world.gateways()[index]);
    let restart = async |index: usize| {
        gateway(index).die();
        let next = world.start_gateway(false).await;
        world.gateways()[index] = next;
    };

    // A new gateway begins the quarantine of the new server.
    switch();
    restart(0).await;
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
    restart(1).await;
    sleep(10 * WINDOW).await;
    Client::new(world, 2).try_to_hold(&gateway(0)).await;
}

fn run(stay: Duration) -> Summary {
    let summary = run_all(1, 40, |scenario| {
        scenario.let_an_address_move();
        scenario.faults.clear();
        (scenario.gateways, scenario.clients, scenario.skew_us) = (2, 0, 0);
        scenario.agreement.window = WINDOW;
        scenario.ttl_ms = 3000..3500;
        scenario.flap = Some(stay);
    });
    println!("{}", summary.line(&format!("a flap of {stay:?}")));
    summary
}

#[test]
fn a_move_that_only_a_new_gateway_sees_lets_a_lock_be_granted_twice() {
    let problems = run(Duration::ZERO).problems;
    assert!(problems.iter().any(|problem| problem.is_overlap));
    if let Some(problem) = problems.iter().find(|problem| !problem.is_overlap) {
        panic!("{problem}");
    }
}

#[test]
fn the_same_moves_keep_every_promise_if_all_gateways_see_them() {
    let summary = run(TWO_CHECKS);
    if let Some(problem) = summary.problems.first() {
        panic!("{problem}");
    }
    assert!(summary.seeds <= summary.followed);
}
