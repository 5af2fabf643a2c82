//! Fault injection during a run, and recovery at the end.
//!
//! Servers crash and return empty, with old data or complete. They are flushed, paused and cut off,
//! and their clocks jump. Messages are lost, duplicated and delayed. Gateways and clients die.
//! In separate runs, all clocks step, or gateways sleep.
//!
//! In separate runs, durable servers restart from backups. Unless clocks jump or an address moves,
//! no run may report an intact disk as old.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redlockd::nodes::{Addresses, PROBE_INTERVAL};
use tokio::time::sleep;

use super::scenario::Fault;
use super::server::{Data, Server};
use super::world::World;

/// Injects faults until the run is over, then repairs them all.
pub async fn inject(world: Arc<World>) {
    let mut running = Vec::new();
    while !world.is_over() && !world.scenario.faults.is_empty() {
        let every_ms = world.scenario.fault_every.as_millis() as u64;
        let wait = Duration::from_millis(1 + world.chance().below(2 * every_ms));
        sleep(wait).await;
        let fault = world.chance().pick(&world.scenario.faults);
        world.history().add_faults(1);
        running.push(tokio::spawn(happen(Arc::clone(&world), fault)));
    }
    for fault in running {
        fault.await.unwrap();
    }
}

async fn happen(world: Arc<World>, fault: Fault) {
    let index = world.chance().below(world.servers.len() as u64) as usize;
    let server = Arc::clone(&world.servers[index]);
    let longest_ms = world.scenario.agreement.quarantine().as_millis() as u64;
    let some_time = Duration::from_millis(1 + world.chance().below(longest_ms));
    match fault {
        Fault::CrashEmpty | Fault::CrashOld | Fault::Flush if !world.may_lose_data(index) => {}
        Fault::CrashEmpty if !server.is_durable() => crash(&server, some_time, Data::None).await,
        Fault::CrashOld if !server.is_durable() => {
            server.save();
            sleep(some_time).await;
            crash(&server, some_time / 4, Data::Old).await;
        }
        Fault::CrashDurable if server.is_durable() => crash(&server, some_time, Data::All).await,
        Fault::CrashEmpty | Fault::CrashOld | Fault::CrashDurable => {}
        Fault::Restore => {
            let servers = world.servers[index..].iter();
            join_all(servers.map(|server| restore(server))).await;
        }
        Fault::Flush => server.flush(),
        Fault::Pause => server.pause(some_time),
        Fault::Cut => {
            let gateway = world.some_gateway();
            let ways = world
                .chance()
                .pick(&[(true, false), (false, true), (true, true)]);
            let link = &gateway.links[index % gateway.links.len()];
            link.cut(ways.0, ways.1);
            sleep(some_time).await;
            link.cut(false, false);
        }
        Fault::GatewayCrash => {
            let which = world.chance().below(world.scenario.gateways as u64) as usize;
            if world.scenario.faults.contains(&Fault::Move) && is_last_witness(&world, which) {
                return;
            }
            world.gateways()[which].die();
            // The new gateway may be the first to reach a new server. Assumption A1 requires that
            // the others see this, so the address must not move back before their next check.
            // The module `flap` shows what happens otherwise.
            world.addresses[0].hold();
            let next = world.start_gateway(false).await;
            world.addresses[0].hold();
            world.gateways()[which] = next;
        }
        Fault::Move => world.addresses[0].switch(seen_after(&world)),
        Fault::Step => {
            let step = world.scenario.agreement.quarantine() + some_time + 2 * LONGEST_DELAY;
            world
                .servers
                .iter()
                .for_each(|server| server.step_clock(step));
        }
        Fault::GatewaySleep => suspend(&world, 4 * some_time).await,
        Fault::Jump => jump(&world, some_time).await,
    }
}

/// Returns the time after which every gateway has seen that an address has moved.
fn seen_after(world: &World) -> Duration {
    2 * Addresses::check_interval(&world.scenario.agreement)
}

/// Returns whether all other gateways are new. Assumption A1 requires that one which knew the old
/// server sees a move. Otherwise that server is never retired, and votes if the address returns.
fn is_last_witness(world: &World, which: usize) -> bool {
    let mut others = world.gateways().clone();
    others.remove(which);
    others
        .iter()
        .all(|other| !other.is_alive() || other.started.elapsed() < seen_after(world))
}

async fn crash(server: &Server, down_for: Duration, with: Data) {
    if server.start().is_none() {
        return;
    }
    server.die();
    sleep(down_for).await;
    server.come_back(with);
}

/// Takes a backup, and restores it once every gateway has probed the server again.
async fn restore(server: &Server) {
    let (start, Some(backup)) = (server.start(), server.backup()) else {
        return;
    };
    sleep(3 * PROBE_INTERVAL).await;
    if server.start() == start {
        server.restore(backup);
    }
}

/// Suspends the machine of a gateway, which neither sends nor receives meanwhile.
async fn suspend(world: &World, time: Duration) {
    let gateway = world.some_gateway();
    if gateway.machine.suspend(time) {
        gateway.links.iter().for_each(|link| link.cut(true, true));
        sleep(time).await;
        gateway.links.iter().for_each(|link| link.cut(false, false));
    }
}

/// A gateway measures a step only to within the round trips before and after it.
const LONGEST_DELAY: Duration = Duration::from_millis(500);

/// The largest clock jump. It is longer than any lease.
pub const FURTHEST_JUMP: Duration = Duration::from_secs(5);

/// Makes a clock jump and corrects it later. Only the clocks of a minority of servers jump.
async fn jump(world: &World, until_it_is_set_right: Duration) {
    let jumpers = (world.servers.len() - 1) / 2;
    let jumper = world.chance().below(jumpers as u64) as usize;
    let server = &world.servers[world.fragile.unwrap_or(jumper)];
    let window_us = world.scenario.agreement.window.as_micros() as u64;
    // The smallest jumps stay within the window.
    let furthest_us =
        world
            .chance()
            .pick(&[window_us, 4 * window_us, FURTHEST_JUMP.as_micros() as u64]);
    let to_us = world.chance().below(2 * furthest_us + 1) as i64 - furthest_us as i64;
    server.set_clock(to_us);
    sleep(until_it_is_set_right).await;
    server.set_clock(0);
}
