//! Rolling restarts, as the manual describes them, with the default clock window and TTL.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use redlockd::protocol::Mode;
use tokio::time::sleep;

use super::super::server::Data;
use super::caller::{Caller, Held, Route};
use super::core::Core;
use super::episodes::slots;
use super::properties::ensure;
use super::repairs::{LIMIT, RENEW_EVERY, TTL, run};
use super::{Checked, MS, SECOND};

/// Acquires a lock, a set, two readers and two slots, each so many `times`.
async fn hold_every_kind(core: &Core, times: usize) -> Vec<Held<'_>> {
    let kinds = [
        ("lock/*", Mode::Exclusive),
        ("a/*,b/*", Mode::Exclusive),
        ("read/*", Mode::Shared),
        ("read/*", Mode::Shared),
        ("slots/*", slots(2)),
        ("slots/*", slots(2)),
    ];
    let mut leases = Vec::new();
    for (number, (keys, mode)) in (0..times).flat_map(|number| kinds.map(|kind| (number, kind))) {
        let caller = Caller::new(core, &keys.replace('*', &number.to_string()));
        leases.push(caller.in_mode(mode).acquire().await);
    }
    leases
}

/// Renews each lease at its own times, through any gateway, while `work` runs.
async fn renew_during(
    core: &Core,
    leases: &[Held<'_>],
    every: Duration,
    work: impl Future<Output = Checked>,
) -> Checked {
    let renew = async |lease: &Held| -> Checked {
        sleep(every * core.below(1000) as u32 / 1000).await;
        loop {
            let began = core.now();
            // A renewal that meets the start of a failure is retried, as by our clients.
            while let Err(error) = lease.renew_via(core.living_gateway()).await {
                ensure(core.now() - began < 3 * SECOND, || {
                    format!("restarts: a lease cannot be renewed: {error}")
                })?;
                sleep(500 * MS).await;
            }
            sleep(every).await;
        }
    };
    tokio::select! {
        biased;
        checked = work => checked,
        failed = try_join_all(leases.iter().map(renew)) => failed.map(drop),
    }
}

async fn settle(core: &Core) -> Checked {
    let began = core.now();
    while !core.is_settled() {
        ensure(core.now() - began < LIMIT, || {
            format!("restarts: the nodes are not settled after {LIMIT:?}")
        })?;
        sleep(20 * MS).await;
    }
    Ok(())
}

/// Keeps a node down for this time, and then waits until all are settled.
async fn restart(core: &Core, node: usize, downtime: Duration) -> Checked {
    let server = &core.world.servers[node];
    server.die();
    sleep(downtime).await;
    server.come_back(Data::All);
    settle(core).await
}

/// Restarts three nodes in turn, for a tenth of the TTL up to twice the TTL.
async fn nodes_restart_in_turn(core: &Core) -> Checked {
    let distance_ms = core.pick(&[0, 1, 2]);
    core.heal(|_| distance_ms).await;
    let leases = hold_every_kind(core, 2).await;
    let servers = &core.world.servers;
    let rolling = async {
        sleep(LIMIT).await;
        for node in 0..3 {
            let tenths = core.pick(&[1, 3, 5, 6, 7, 8, 9, 10, 12, 20]);
            restart(core, node, TTL * tenths / 10).await?;
        }
        // No copy may expire before its next renewal.
        for _ in 0..2 * RENEW_EVERY.as_secs() {
            let is_everywhere = |lease: &Held| servers.iter().all(|server| lease.is_on(server));
            ensure(leases.iter().all(is_everywhere), || {
                "restarts: a settled node lacks a lease".into()
            })?;
            sleep(SECOND).await;
        }
        Ok(())
    };
    renew_during(core, &leases, RENEW_EVERY, rolling).await
}

/// A node misses the last renewals of leases whose holders then fail.
async fn a_repair_lengthens_no_lease(core: &Core) -> Checked {
    core.heal(|_| 1).await;
    let leases = hold_every_kind(core, 1).await;
    sleep(LIMIT).await;
    let (servers, node) = (&core.world.servers, core.below(3));
    servers[node].die();
    sleep(3 * SECOND).await;
    let renewals = leases
        .iter()
        .map(|lease| lease.renew_via(core.some_gateway()));
    try_join_all(renewals)
        .await
        .map_err(|error| error.to_string())?;
    let ends = core.now() + TTL;
    restart(core, node, SECOND).await?;
    sleep(ends - SECOND - core.now()).await;
    let is_everywhere = |lease: &Held| servers.iter().all(|server| lease.is_on(server));
    ensure(leases.iter().all(is_everywhere), || {
        "restarts: a copy ends early".into()
    })?;
    // The clocks of the servers differ in speed by up to 1 %.
    sleep(SECOND + TTL / 50).await;
    let is_anywhere = |lease: &Held| servers.iter().any(|server| lease.is_partly_on(server));
    ensure(!leases.iter().any(is_anywhere), || {
        "restarts: a repair has lengthened a lease".into()
    })
}

/// A node is cut off between two renewals, so its sweep meets renewals in flight, but no short copy.
async fn healthy_copies_are_left_alone(core: &Core) -> Checked {
    core.heal(|_| 0).await;
    let leases = hold_every_kind(core, 20).await;
    // One gateway is near the node, so its commands overtake those of the others.
    let node = core.below(3);
    for gateway in &core.gateways[1..] {
        gateway.links[node].distance_ms.store(20, Ordering::Relaxed);
    }
    renew_during(core, &leases, RENEW_EVERY, async {
        sleep(2 * LIMIT).await;
        Ok(())
    })
    .await?;
    sleep(SECOND).await;
    let cut =
        |is_cut| (core.gateways.iter()).for_each(|gateway| gateway.links[node].cut(is_cut, is_cut));
    cut(true);
    while core.is_settled() {
        sleep(20 * MS).await;
    }
    cut(false);
    let lacks_node = |index| core.gateway(index).engine.cluster.voting() < core.world.servers.len();
    while (0..core.gateways.len()).any(lacks_node) {
        sleep(20 * MS).await;
    }
    let restored = || {
        core.gateways[0]
            .engine
            .cluster
            .metrics
            .leases_restored
            .get()
    };
    let before = restored();
    renew_during(core, &leases, core.pick(&[1, 3, 10]) * SECOND, async {
        settle(core).await?;
        sleep(LIMIT).await;
        Ok(())
    })
    .await?;
    ensure(restored() == before, || {
        format!(
            "restarts: {} healthy leases were repaired",
            restored() - before
        )
    })
}

/// The gateways restart in turn, while callers wait behind a load balancer.
async fn gateways_restart_in_turn(core: &Core) -> Checked {
    core.heal(|_| 1).await;
    let (keys, mode) = core.pick(&[
        ("a", Mode::Exclusive),
        ("a,b", Mode::Exclusive),
        ("a", slots(1)),
    ]);
    let caller = || Caller::new(core, keys).in_mode(mode).via(Route::Balancer);
    let holder = [caller().acquire().await];
    let rolling = async {
        sleep(4 * SECOND).await;
        let downtime = core.pick(&[0, 3, 8]) * SECOND;
        for index in 0..core.gateways.len() {
            core.restart_gateway(index, downtime).await;
        }
        // A request that a dead gateway has taken lasts for up to 5 s.
        sleep(7 * SECOND).await;
        Ok(())
    };
    let holding = async {
        let checked = renew_during(core, &holder, RENEW_EVERY, rolling).await;
        let [held] = holder;
        held.keep_for(Duration::ZERO).await;
        checked
    };
    let wait = |number: u32| {
        let caller = caller().reporting_its_wait();
        caller.visit(number * 400 * MS, 10 * MS)
    };
    let (checked, visits) = tokio::join!(biased; holding, join_all((0..8).map(wait)));
    checked?;
    // A waiter is still passed if the lock is released between two of its requests.
    let passed = visits.iter().enumerate().filter(|(number, visit)| {
        let mut later = visits[number + 1..].iter();
        later.any(|later| later.granted < visit.granted && !visit.has_gap_near(later.granted))
    });
    let passed = passed.count();
    ensure(passed == 0, || {
        format!("restarts: {passed} waiters were passed")
    })
}

macro_rules! tests {
    ($($name:ident: $episode:ident, $share:literal;)*) => {$(
        #[test]
        fn $name() {
            run(stringify!($name), $share, |core| Box::pin($episode(core)));
        }
    )*};
}

tests! {
    a_rolling_restart_of_the_nodes_costs_no_lease: nodes_restart_in_turn, 200;
    a_short_copy_is_repaired_and_ends_with_its_lease: a_repair_lengthens_no_lease, 500;
    renewals_and_a_distant_node_cause_no_repairs: healthy_copies_are_left_alone, 500;
    a_rolling_restart_of_the_gateways_costs_no_position: gateways_restart_in_turn, 200;
}
