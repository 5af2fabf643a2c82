//! How long a contested lock stays idle when messages, nodes or gateways fail.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::network::Faults;
use super::{Asking, MS, SECOND, Zones, mean_idle};

const HEALTHY: Faults = Faults {
    lost: 0,
    late: 0,
    overtaken: 0,
};
const LOST: Faults = Faults { lost: 5, ..HEALTHY };
const LATE: Faults = Faults {
    late: 50,
    ..HEALTHY
};
const OVERTAKEN: Faults = Faults {
    overtaken: 5,
    ..HEALTHY
};

async fn start_with(faults: Faults) -> Zones {
    let zones = Zones::start(3, 1).await;
    *zones.network.faults.lock().unwrap() = faults;
    zones
}

#[tokio::test(start_paused = true)]
async fn a_busy_lock_stays_busy_although_messages_fail() {
    for (faults, job, most) in [
        (LOST, 0, 18),
        (LOST, 100, 90),
        (LATE, 0, 12),
        (OVERTAKEN, 0, 12),
    ] {
        let zones = start_with(faults).await;
        let visits = zones
            .contend(3, Asking::Waits, job * MS, (4 + job / 5) * SECOND)
            .await;
        let idle = mean_idle(&visits);
        assert!(idle < most * MS, "{idle:?} with {faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_brief_wait_whose_withdrawal_fails_hardly_delays_the_next_caller() {
    for faults in [LOST, LATE, OVERTAKEN] {
        let zones = start_with(faults).await;
        let mut delayed = 0;
        for round in 0..60 {
            let second = async {
                sleep(4 * MS).await;
                zones.visit(1, "k", Asking::Waits, MS).await
            };
            join(zones.visit(0, "k", Asking::Waits, 5 * MS), second).await;
            sleep(100 * MS).await;
            let asking = [Asking::Waits, Asking::OnlyTries][round % 2];
            let next = zones.visit(2, "k", asking, MS).await;
            delayed += u32::from(next.granted - next.arrived > 110 * MS);
            sleep(2 * SECOND).await;
        }
        // Faults can prolong a wait, and then hit both reports of its withdrawal.
        assert!(delayed <= 2, "{delayed} with {faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_is_killed_during_a_brief_wait_idles_the_lock_briefly() {
    let zones = Zones::start(3, 1).await;
    let held = zones.acquire(0, "k", Asking::Waits).await.unwrap();
    let killing = async {
        sleep(15 * MS).await;
        zones.gateways[1].is_alive.store(false, Ordering::Relaxed);
    };
    let waiting = timeout(16 * MS, zones.acquire(1, "k", Asking::Waits));
    assert!(join(waiting, killing).await.0.is_err());
    zones.release(0, held).await;
    let next = zones.visit(2, "k", Asking::Waits, MS).await;
    let waited = next.granted - next.arrived;
    assert!((50 * MS..110 * MS).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_later_caller_does_not_pass_a_waiter_whose_first_attempt_is_slow() {
    let zones = Zones::start(3, 1).await;
    for link in &zones.gateways[0].links[1..] {
        link.distance_ms.store(60, Ordering::Relaxed);
    }
    let later = async {
        sleep(35 * MS).await;
        zones.visit(1, "k", Asking::TriesFirst, MS).await
    };
    let (first, later) = join(zones.visit(0, "k", Asking::Waits, MS), later).await;
    assert!(first.granted < later.granted, "{first:?} {later:?}");
}

/// Cuts gateway 1 off from node 2, so that it needs both other nodes.
async fn start_without_spare_node() -> Zones {
    let zones = Zones::start(3, 1).await;
    zones.gateways[1].links[2]
        .is_cut
        .store(true, Ordering::Relaxed);
    sleep(2 * SECOND).await;
    zones
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_needs_a_node_whose_release_is_late_does_not_wait_for_its_poll() {
    for (late_ms, waits_before) in [(25, true), (200, true), (200, false)] {
        let zones = start_without_spare_node().await;
        let held = zones.acquire(0, "k", Asking::Waits).await.unwrap();
        let releasing = async {
            sleep(400 * MS).await;
            zones.gateways[0].links[1]
                .distance_ms
                .store(late_ms, Ordering::Relaxed);
            let released = Instant::now();
            zones.release(0, held).await;
            released
        };
        let waiting = async {
            sleep(if waits_before { 200 * MS } else { 420 * MS }).await;
            zones.visit(1, "k", Asking::Waits, MS).await
        };
        let (released, visit) = join(releasing, waiting).await;
        let (idle, late) = (visit.granted - released, Duration::from_millis(late_ms));
        assert!((late..3 * late + 70 * MS).contains(&idle), "{idle:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_behind_a_lease_that_it_sees_on_one_node_asks_ever_more_rarely() {
    let zones = start_without_spare_node().await;
    let cut = &zones.gateways[0].links[0].is_cut;
    cut.store(true, Ordering::Relaxed);
    zones.gateways[2].links[0]
        .is_cut
        .store(true, Ordering::Relaxed);
    sleep(2 * SECOND).await;
    zones.acquire(0, "k", Asking::Waits).await.unwrap();
    sleep(200 * MS).await;
    let before = zones.servers[1].node.acquires();
    let waiting = join_all([1, 1].map(|gateway| zones.acquire(gateway, "k", Asking::Waits)));
    assert!(timeout(2 * SECOND, waiting).await.is_err());
    assert!(zones.servers[1].node.acquires() - before <= 9);
}
