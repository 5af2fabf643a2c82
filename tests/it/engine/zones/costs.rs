//! What contention costs while everything is healthy.

use std::assert_matches;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use redlockd::protocol::node::Command;
use tokio::time::{Instant, sleep};

use super::network::{BETWEEN_ZONES, SYNC};
use super::{Asking, MS, SECOND, TTL, Visit, Zones, lock_key, mean_idle, ttl};
use crate::engine::Fate;

/// The time of a write on a majority.
const WRITE: Duration = SYNC.saturating_add(BETWEEN_ZONES.saturating_mul(2));

/// Leaves out the first jobs, whose callers arrive at the same time, and the last ones.
fn steady(visits: &[Visit]) -> &[Visit] {
    let begin = visits[0].granted + 300 * MS;
    let last_early = visits.iter().rposition(|visit| visit.arrived < begin);
    &visits[last_early.unwrap() + 1..visits.len() - 3]
}

/// Returns the most acquires, releases and cancels that any node has received for a visit.
fn most_commands(zones: &Zones, visits: &[Visit]) -> [usize; 3] {
    let mut most = [0; 3];
    for commands in zones.commands() {
        for visit in visits {
            let mut counts = [0; 3];
            for command in &commands {
                match command {
                    Command::Acquire(acquire) if acquire.lease == visit.lease => counts[0] += 1,
                    Command::Release { lease, .. } if *lease == Some(visit.lease) => counts[1] += 1,
                    Command::Cancel { lease, .. } if *lease == visit.lease => counts[2] += 1,
                    _ => {}
                }
            }
            most = [0, 1, 2].map(|kind| most[kind].max(counts[kind]));
        }
    }
    most
}

#[tokio::test(start_paused = true)]
async fn a_lock_passes_to_the_next_waiter_with_one_release_one_acquire_and_no_cancel() {
    for (callers, job) in [(2, 0), (3, 0), (3, 10), (12, 0)] {
        let zones = Zones::start(3, 1).await;
        let visits = zones
            .contend(callers, Asking::Waits, job * MS, SECOND)
            .await;
        let most = most_commands(&zones, steady(&visits));
        assert_eq!(most, [1, 1, 0], "{callers} callers, jobs of {job} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn during_a_long_job_the_next_waiter_is_refused_only_once() {
    let zones = Zones::start(3, 1).await;
    let visits = zones.contend(3, Asking::Waits, 200 * MS, 4 * SECOND).await;
    assert_eq!(most_commands(&zones, steady(&visits)), [2, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_in_another_gateway_gets_the_lock_when_the_next_lease_expires() {
    let zones = Zones::start(3, 1).await;
    let first = zones.visit(0, "k", Asking::Waits, 300 * MS);
    let abandoning = async {
        sleep(100 * MS).await;
        zones.acquire(1, "k", Asking::Waits).await.unwrap();
        Instant::now()
    };
    let last = async {
        sleep(200 * MS).await;
        zones.visit(2, "k", Asking::Waits, MS).await
    };
    let (_, abandoned, last) = tokio::join!(first, abandoning, last);
    assert!(last.granted - abandoned < TTL + 4 * WRITE);
}

/// The releaser's node syncs the release and then the acquire, and its reply crosses a zone.
#[tokio::test(start_paused = true)]
async fn a_lock_passes_between_gateways_in_two_syncs_and_one_hop() {
    for (callers, job) in [(2, 0), (3, 0), (3, 10)] {
        let zones = Zones::start(3, 1).await;
        let visits = zones
            .contend(callers, Asking::Waits, job * MS, 3 * SECOND)
            .await;
        let idle = mean_idle(steady(&visits));
        assert_eq!(idle, 2 * SYNC + BETWEEN_ZONES, "{callers} callers");
    }
}

/// The report of a grant takes longer than the job, so the next waiter tries as soon as it has that.
#[tokio::test(start_paused = true)]
async fn a_distant_waiter_does_not_wait_for_the_report_that_a_short_job_has_ended() {
    let zones = Zones::start(3, 1).await;
    for link in zones.gateways.iter().flat_map(|gateway| &gateway.links) {
        link.distance_ms.store(20, Ordering::Relaxed);
    }
    sleep(60 * SECOND).await;
    let visits = zones.contend(6, Asking::Waits, 20 * MS, 10 * SECOND).await;
    let idle = mean_idle(steady(&visits));
    // Behind that report, the lock would be idle for 63 ms.
    assert!(idle < 55 * MS, "{idle:?}");
}

/// No gateway has the claim of the last waiter when the release begins.
#[tokio::test(start_paused = true)]
async fn a_release_that_crosses_a_claim_is_announced_by_any_gateway() {
    for releaser in [0, 1] {
        let zones = Zones::start(3, 1).await;
        let first = zones.visit(0, "k", Asking::Waits, 300 * MS);
        let second = async {
            sleep(100 * MS).await;
            let held = zones.acquire(1, "k", Asking::Waits).await.unwrap();
            sleep(10 * MS).await;
            let released = Instant::now();
            zones.release(releaser, held).await;
            released
        };
        let last = async {
            sleep(305 * MS).await;
            zones.gateways[2]
                .loses_messages
                .store(true, Ordering::Relaxed);
            zones.visit(2, "k", Asking::Waits, MS).await
        };
        let (_, released, last) = tokio::join!(first, second, last);
        assert!(last.granted - released < 2 * WRITE, "{releaser}");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_try_first_keep_a_lock_as_busy() {
    for (gateways, callers, job) in [(3, 2, 0), (3, 3, 0), (3, 3, 10), (1, 2, 0)] {
        let zones = Zones::start(gateways, 1).await;
        let visits = zones
            .contend(callers, Asking::TriesFirst, job * MS, 2 * SECOND)
            .await;
        let visits = steady(&visits);
        assert!(mean_idle(visits) < 8 * MS, "{:?}", mean_idle(visits));
        let longest = visits
            .iter()
            .map(|visit| visit.granted - visit.arrived)
            .max();
        assert!(
            longest < Some((callers as u32 + 2) * (job + 8) * MS),
            "{longest:?}, {gateways} gateways, {callers} callers"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_that_arrive_a_few_milliseconds_apart_are_served_in_order() {
    for seed in 0..5 {
        let zones = Zones::start(3, seed).await;
        let line = (0..12).map(async |number| {
            sleep(5 * MS * number).await;
            let gateway = zones.network.below(3) as usize;
            zones.visit(gateway, "k", Asking::Waits, 15 * MS).await
        });
        let visits = join_all(line).await;
        assert!(visits.is_sorted_by_key(|visit| visit.granted), "{seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn of_twenty_simultaneous_tries_one_wins_without_a_second_attempt() {
    let zones = Zones::start(3, 1).await;
    for round in 0..9 {
        let (key, began) = (format!("cron-{round}"), Instant::now());
        let try_once = async |caller: usize| {
            let held = zones.acquire(caller % 3, &key, Asking::OnlyTries).await;
            held.ok().map(|_| began.elapsed())
        };
        let winners: Vec<_> = join_all((0..20).map(try_once))
            .await
            .into_iter()
            .flatten()
            .collect();
        assert_matches!(winners[..], [took] if took <= 3 * WRITE, "{winners:?}");
        sleep(370 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn twenty_simultaneous_waiters_keep_the_lock_busy() {
    for (gateways, job) in [(3, 5), (3, 100), (9, 5)] {
        let zones = Zones::start(gateways, 1).await;
        let visit = |caller: usize| zones.visit(caller % gateways, "cron", Asking::Waits, job * MS);
        let mut visits = join_all((0..20).map(visit)).await;
        visits.sort_by_key(|visit| visit.granted);
        let idle = mean_idle(&visits);
        assert!(idle < 2 * SYNC + WRITE, "{idle:?} with {gateways} gateways");
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_does_not_wait_for_the_reply_to_the_batch_in_flight() {
    let zones = Zones::start(3, 1).await;
    let later = async {
        sleep(2 * MS).await;
        zones.visit(0, "later", Asking::OnlyTries, 20 * MS).await
    };
    let (first, later) = join(zones.visit(0, "first", Asking::OnlyTries, 20 * MS), later).await;
    assert_eq!(later.granted - first.granted, SYNC);
}

#[tokio::test(start_paused = true)]
async fn the_messages_for_a_grant_do_not_grow_with_the_gateways() {
    for (gateways, callers, most) in [(1, 2, 0.5), (3, 3, 4.5), (9, 9, 5.5), (9, 27, 3.0)] {
        let zones = Zones::start(gateways, 1).await;
        let before: u64 = zones.messages().iter().sum();
        let visits = zones
            .contend(callers, Asking::Waits, Duration::ZERO, 2 * SECOND)
            .await;
        let messages = zones.messages().iter().sum::<u64>() - before;
        let per_grant = messages as f64 / visits.len() as f64;
        assert!(per_grant <= most, "{per_grant} with {gateways} gateways");
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_contested_locks_lose_no_message_and_delay_no_renewal() {
    for distance_ms in [1, 10] {
        let zones = Zones::start(3, 1).await;
        for link in zones.gateways.iter().flat_map(|gateway| &gateway.links) {
            link.distance_ms.store(distance_ms, Ordering::Relaxed);
        }
        sleep(10 * SECOND).await;
        let held = zones.acquire(0, "renewed", Asking::Waits).await.unwrap();
        let keys: Vec<_> = (0..1000).map(|number| format!("k{number}")).collect();
        let callers = (0..3000).map(async |caller| {
            sleep(zones.network.below(200) * MS).await;
            zones
                .visit(caller % 3, &keys[caller / 3], Asking::Waits, 100 * MS)
                .await
        });
        let renewing = async {
            let (engine, locks) = (&zones.gateways[0].engine, lock_key(held.key).into());
            for _ in 0..10 {
                sleep(50 * MS).await;
                let began = Instant::now();
                engine
                    .extend(&locks, &held.lease, ttl(TTL), None)
                    .await
                    .unwrap();
                assert!(began.elapsed() < 3 * (SYNC + 2 * distance_ms as u32 * MS));
            }
        };
        join(join_all(callers), renewing).await;
        sleep(2 * SECOND).await;
        let metrics = zones
            .gateways
            .iter()
            .map(|gateway| &gateway.engine.cluster.metrics);
        let sent: u64 = metrics
            .map(|metrics| metrics.peer_messages_sent.get())
            .sum();
        assert_eq!(
            sent,
            zones.messages().iter().sum::<u64>(),
            "{distance_ms} ms"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn messages_stay_on_their_link_until_another_is_clearly_nearer() {
    let zones = Zones::start(1, 1).await;
    let carriers_at = async |distances_ms: [u64; 3]| {
        for (link, distance_ms) in zones.gateways[0].links.iter().zip(distances_ms) {
            link.distance_ms.store(distance_ms, Ordering::Relaxed);
        }
        // The estimates of the distances and latencies grow slowly.
        sleep(60 * SECOND).await;
        zones.contend(2, Asking::Waits, 60 * MS, 3 * SECOND).await;
        let before = zones.messages();
        zones.contend(2, Asking::Waits, 60 * MS, SECOND).await;
        [0, 1, 2].map(|node| zones.messages()[node] > before[node])
    };
    assert_eq!(carriers_at([6, 3, 6]).await, [false, true, false]);
    assert_eq!(carriers_at([6, 6, 6]).await, [false, true, false]);
    assert_eq!(carriers_at([5, 6, 5]).await, [false, true, false]);
    assert_eq!(carriers_at([6, 6, 3]).await, [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn messages_leave_a_node_only_if_it_is_clearly_slow_and_return_only_if_it_is_not() {
    let zones = Zones::start(1, 1).await;
    // A node counts as slow from four times the latency of the others, so from about 15 ms.
    for (late_ms, is_carrier) in [(17, true), (60, false), (18, false), (0, true)] {
        zones.servers[0].node.always(Fate::Late(late_ms * MS));
        zones.contend(2, Asking::Waits, 100 * MS, 4 * SECOND).await;
        let before = zones.messages()[0];
        zones.contend(2, Asking::Waits, 100 * MS, SECOND).await;
        assert_eq!(zones.messages()[0] > before, is_carrier, "{late_ms} ms");
    }
}
