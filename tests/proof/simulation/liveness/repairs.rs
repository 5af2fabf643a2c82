//! A lease that is renewed reaches every healthy node within a bounded time, however busy its lock
//! is. These runs have the default clock window and TTL, so their limits are those of the manual.
//!
//! The time counts from the grant, from a node's return or from its loss of data. If the lease's
//! gateway dies, it counts from the next renewal. The runs cover locks, sets, readers and slots,
//! idle and among 150 other requests a second.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::repeat;
use redlockd::protocol::Mode;
use tokio::time::sleep;

use super::super::scenario::Scenario;
use super::super::server::Data;
use super::super::{chosen_seeds, run_all};
use super::caller::{Caller, Held, Route};
use super::core::Core;
use super::episodes::slots;
use super::properties::ensure;
use super::{Checked, Episode, MS, SECOND};

pub const TTL: Duration = Duration::from_secs(30);
pub const RENEW_EVERY: Duration = Duration::from_secs(10);
/// The time that a lease may need, from its grant or from the return of a node.
pub const LIMIT: Duration = Duration::from_secs(12);
/// The number of long leases on a lock that can have several.
const HOLDERS: u16 = 8;
/// Each test runs for one in this many seeds.
const SHARE: u64 = 1000;

/// The long leases of one lock, and the short requests of other callers.
#[derive(Clone, Copy)]
struct Load {
    keys: &'static str,
    mode: Mode,
    /// The modes of the short requests. Without any, the lock is idle.
    others: &'static [fn(Mode) -> Mode],
}

const IDLE: &[fn(Mode) -> Mode] = &[];
const ALIKE: &[fn(Mode) -> Mode] = &[|mode| mode];
const MIXED: &[fn(Mode) -> Mode] = &[|_| Mode::Shared, |_| Mode::Exclusive];

/// Why a node may lack a lease.
#[derive(Clone, Copy, Debug)]
enum Cause {
    /// Other callers compete with the grant.
    Grant,
    /// The lease is granted while the node is cut off.
    Outage,
    DataLoss,
    /// The gateway that would repair the lease dies after the grant.
    FailedGateway,
}

async fn leases_reach_every_node(core: &Core, load: Load) -> Checked {
    let distance_ms = core.pick(&[0, 1, 2]);
    core.heal(|_| distance_ms).await;
    for server in &core.world.servers {
        server.stop_recording_sightings();
    }
    for cause in [
        Cause::Grant,
        Cause::Outage,
        Cause::DataLoss,
        Cause::FailedGateway,
    ] {
        let keys = load.keys.replace('*', &format!("{cause:?}"));
        let checked = tokio::select! {
            biased;
            checked = hold_through(core, &keys, load.mode, cause) => checked,
            () = compete(core, &keys, load), if !load.others.is_empty() => unreachable!(),
        };
        checked.map_err(|violation| format!("repairs: {cause:?}: {violation}"))?;
    }
    Ok(())
}

/// Sends 150 requests a second for ever, and releases each grant at once.
async fn compete(core: &Core, keys: &str, load: Load) {
    let arrivals = repeat(()).then(|()| sleep(core.below(14) as u32 * MS));
    let request = async |()| {
        let caller = Caller::new(core, keys).in_mode(core.pick(load.others)(load.mode));
        let caller = caller.via(Route::Gateway(core.living_gateway()));
        caller.try_job(&[Duration::ZERO], MS).await;
    };
    arrivals.for_each_concurrent(None, request).await;
}

async fn hold_through(core: &Core, keys: &str, mode: Mode, cause: Cause) -> Checked {
    let node = core.below(core.world.servers.len());
    let cut = |is_cut| {
        for gateway in &core.gateways {
            gateway.links[node].cut(is_cut, is_cut);
        }
    };
    if let Cause::Outage = cause {
        cut(true);
        sleep(3 * SECOND).await;
    }
    let count = if mode == Mode::Exclusive { 1 } else { HOLDERS };
    let leases = join_all((0..count).map(async |_| {
        sleep(core.below(200) as u32 * MS).await;
        Caller::new(core, keys).in_mode(mode).acquire().await
    }))
    .await;
    let mut limit = LIMIT;
    match cause {
        Cause::Grant => {}
        Cause::Outage => cut(false),
        Cause::DataLoss => {
            until_on_every_node(core, &leases, limit).await?;
            core.world.servers[node].come_back(Data::None);
        }
        Cause::FailedGateway => {
            core.gateways[0].die();
            limit += RENEW_EVERY;
        }
    }
    until_on_every_node(core, &leases, limit).await
}

/// Renews the leases until every node has them, and the gateways report the nodes as settled.
async fn until_on_every_node(core: &Core, leases: &[Held<'_>], limit: Duration) -> Checked {
    let servers = &core.world.servers;
    let is_missing = |lease: &&Held| !servers.iter().all(|server| lease.is_on(server));
    let (began, mut renewed) = (core.now(), core.now());
    loop {
        let missing = leases.iter().filter(is_missing).count();
        let is_settled = core.is_settled();
        if missing == 0 && is_settled {
            return Ok(());
        }
        ensure(core.now() - began < limit, || {
            format!("{missing} leases lack a node after {limit:?}, settled: {is_settled}")
        })?;
        if core.now() - renewed >= RENEW_EVERY {
            renewed = core.now();
            for lease in leases {
                let extended = lease.renew_via(core.living_gateway()).await;
                extended.map_err(|error| format!("a renewal failed: {error}"))?;
            }
        }
        sleep(100 * MS).await;
    }
}

/// Runs an episode with the default window and TTL, for one in `share` of the seeds.
pub fn run(name: &str, share: u64, episode: Episode) {
    let (first, seeds) = chosen_seeds();
    let summary = run_all(first, seeds.div_ceil(share), |scenario: &mut Scenario| {
        scenario.end_with(episode);
        scenario.agreement.window = 500 * MS;
        scenario.agreement.max_ttl = TTL;
        scenario.clock_jump_margin = Duration::ZERO;
        scenario.clients = 0;
        scenario.faults.clear();
    });
    let (seeds, problems) = (summary.seeds, summary.problems);
    println!(
        "repairs: {name}: {seeds} seeds, {} leases restored, {} violations",
        summary.restored,
        problems.len()
    );
    let first: Vec<_> = problems.iter().take(5).map(ToString::to_string).collect();
    assert!(first.is_empty(), "{}", first.join("\n"));
}

/// Declares a test for each load. A `*` in the keys stands for the cause.
macro_rules! tests {
    ($($name:ident: $keys:literal, $mode:expr, $others:expr;)*) => {$(
        #[test]
        fn $name() {
            run(stringify!($name), SHARE, |core| {
                let load = Load { keys: $keys, mode: $mode, others: $others };
                Box::pin(leases_reach_every_node(core, load))
            });
        }
    )*};
}

tests! {
    an_idle_lock_reaches_every_node: "*", Mode::Exclusive, IDLE;
    an_idle_set_reaches_every_node: "*/a,*/b", Mode::Exclusive, IDLE;
    idle_readers_reach_every_node: "*", Mode::Shared, IDLE;
    idle_slots_reach_every_node: "*", slots(HOLDERS), IDLE;
    a_lock_among_refused_writers_reaches_every_node: "*", Mode::Exclusive, ALIKE;
    a_lock_among_refused_readers_and_writers_reaches_every_node: "*", Mode::Exclusive, MIXED;
    a_set_among_refused_sets_reaches_every_node: "*/a,*/b", Mode::Exclusive, ALIKE;
    readers_among_short_readers_reach_every_node: "*", Mode::Shared, ALIKE;
    readers_among_readers_and_refused_writers_reach_every_node: "*", Mode::Shared, MIXED;
    slots_among_short_slots_reach_every_node: "*", slots(4 * HOLDERS), ALIKE;
    slots_of_a_full_semaphore_reach_every_node: "*", slots(HOLDERS), ALIKE;
}
