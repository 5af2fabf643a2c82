//! Under steady arrivals, a backlog drains.
//!
//! Workers that wait for their turn before they ask again cannot outrun a slow queue. These callers
//! keep arriving. Long jobs block the lock once, and it must then catch up with the arrivals.
//!
//! docs/how-to/sharing.md states these loads. `--nocapture` shows how long each took to drain.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::{StreamExt, stream};
use redlockd::protocol::Mode;
use tokio::time::{Instant, sleep_until};

use super::caller::{Caller, Route};
use super::core::Core;
use super::episodes::slots;
use super::properties::{WAKEUP, ensure};
use super::{Checked, MS, SECOND};

/// How long the lock is blocked.
const BLOCKED: Duration = Duration::from_secs(3);
/// There is a backlog while some caller has been waiting for longer than a [`WAKEUP`]. It has
/// drained once there has been none for this time.
const CALM: Duration = Duration::from_secs(2);

/// Callers that arrive at even intervals, each at a random gateway.
#[derive(Clone, Copy, Debug)]
struct Load {
    mode: Mode,
    gateways: usize,
    round_trip: Duration,
    job: Duration,
    interval: Duration,
}

impl Load {
    /// Returns the load that uses a lock, or all its slots, for this `percent` of the time. Each
    /// caller uses it for its job and one round trip.
    fn of(percent: u32, mode: Mode, gateways: usize, round_trip: Duration, job: Duration) -> Self {
        let interval = (job + round_trip) * 100 / (percent * u32::from(mode.limit().max(1)));
        Self {
            mode,
            gateways,
            round_trip,
            job,
            interval,
        }
    }
}

/// The backlog is larger than the 256 readers that a lock admits at once.
pub async fn a_backlog_of_readers_drains(core: &Core) -> Checked {
    for (gateways, round_trip_ms) in [(1, 6), (1, 40), (3, 6), (3, 40)] {
        let load = Load {
            mode: Mode::Shared,
            gateways,
            round_trip: round_trip_ms * MS,
            job: 100 * MS,
            interval: SECOND / 200,
        };
        drains(core, load, 2 * SECOND).await?;
    }
    Ok(())
}

pub async fn a_backlog_for_an_exclusive_lock_drains(core: &Core) -> Checked {
    for (gateways, round_trip_ms, percent) in [(1, 6, 80), (1, 40, 80), (3, 6, 60), (3, 40, 60)] {
        let load = Load::of(
            percent,
            Mode::Exclusive,
            gateways,
            round_trip_ms * MS,
            20 * MS,
        );
        drains(core, load, 20 * SECOND).await?;
    }
    Ok(())
}

pub async fn a_backlog_for_slots_drains(core: &Core) -> Checked {
    for (limit, gateways, round_trip_ms, percent, seconds) in [
        (4, 3, 6, 60, 12),
        (4, 3, 40, 35, 24),
        (8, 1, 6, 80, 24),
        (8, 1, 40, 80, 60),
        (8, 3, 6, 60, 12),
        (8, 3, 40, 35, 32),
        (40, 3, 40, 21, 14),
        (40, 3, 40, 35, 60),
    ] {
        let load = Load::of(
            percent,
            slots(limit),
            gateways,
            round_trip_ms * MS,
            100 * MS,
        );
        drains(core, load, seconds * SECOND).await?;
    }
    Ok(())
}

/// Blocks a lock under this load, and checks that the backlog is gone within `limit` afterwards.
async fn drains(core: &Core, load: Load, limit: Duration) -> Checked {
    // Without any distance, a round trip takes 4 ms on average.
    let distance = (load.round_trip - 4 * MS) / 2;
    core.heal(|_| distance.as_millis() as u64).await;
    let tries_first = core.pick(&[true, false]);
    let caller = |mode| {
        let route = Route::Gateway(core.below(load.gateways));
        let caller = Caller::new(core, "k")
            .in_mode(mode)
            .via(route)
            .like_a_client(true);
        if tries_first {
            caller
        } else {
            caller.without_try()
        }
    };

    let blockers = match load.mode {
        Mode::Slot(slot) => vec![load.mode; slot.limit.into()],
        Mode::Exclusive | Mode::Shared => vec![Mode::Exclusive],
    };
    let blockers = join_all(blockers.into_iter().map(|mode| caller(mode).acquire())).await;
    let blocking = join_all(blockers.into_iter().map(|held| held.keep_for(BLOCKED)));

    let unblocked = Instant::now() + BLOCKED;
    let arriving = arrive(load, || caller(load.mode), unblocked, limit);
    let (backlog_seen, _) = join(arriving, blocking).await;
    let took = backlog_seen - unblocked;
    let outcome = format!("backlog: {load:?}, with a try first: {tries_first}, lasts for {took:?}");
    println!("{outcome}");
    ensure(took <= limit, || outcome)
}

/// Lets callers arrive until the backlog has drained, or has outlasted the time at which the lock
/// is `unblocked` by `limit`. Returns when there last was a backlog.
async fn arrive<'a>(
    load: Load,
    caller: impl Fn() -> Caller<'a>,
    unblocked: Instant,
    limit: Duration,
) -> Instant {
    let began = Instant::now();
    let waiting = RefCell::new(BTreeSet::<Instant>::new());
    let mut backlog_seen = unblocked;
    let arrivals = stream::iter(0..).then(async |number| {
        let arrival = began + load.interval * number;
        sleep_until(arrival).await;
        arrival
    });
    let until_drained = arrivals.take_while(|&now| {
        if waiting
            .borrow()
            .first()
            .is_some_and(|oldest| now - *oldest > WAKEUP)
        {
            backlog_seen = backlog_seen.max(now);
        }
        ready(now < backlog_seen + CALM && backlog_seen <= unblocked + limit)
    });
    let visit = async |arrival| {
        waiting.borrow_mut().insert(arrival);
        let held = caller().acquire().await;
        waiting.borrow_mut().remove(&arrival);
        held.keep_for(load.job).await;
    };
    until_drained.for_each_concurrent(None, visit).await;
    backlog_seen
}
