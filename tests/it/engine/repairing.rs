//! Repairs on busy locks: they get past the ballots of other callers, and delay them little.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redlockd::engine::Engine;
use redlockd::protocol::node::{Acquire, Agreement, Command, Reply};
use redlockd::protocol::{
    AcquireRequest, AcquireVote, Ballot, Holder, LeaseHash, Mode, PrepareVote, RestoreVote, Slot,
};
use tokio::time::{Instant, sleep};

use super::fake_node::{FakeNode, Fate};
use super::sweeping::cluster;
use super::{LOCK, MS, TestCluster, request, set_fate, wait_until};
use crate::support::{agreement, lease_id, lock_key};

const SECOND: Duration = Duration::from_secs(1);
const SLOT: Mode = Mode::Slot(Slot {
    number: 1,
    limit: 100,
});
const MODES: [Mode; 3] = [Mode::Exclusive, Mode::Shared, SLOT];
/// The node that needs the repair.
const LACKING: usize = 2;
const REFUSES_COPIES: Fate = Fate::SaysTo(
    |command| matches!(command, Command::Restore { .. }),
    Reply::Restore(RestoreVote::Refused),
);

fn slot_request() -> AcquireRequest {
    AcquireRequest {
        mode: SLOT,
        ..request(LOCK, None)
    }
}

fn release(lease: &str, up_to: Ballot) -> Command {
    Command::Release {
        key: lock_key(LOCK),
        lease: Some(lease_id(lease).hash()),
        members: [].into(),
        up_to,
    }
}

fn last_acquire(node: &FakeNode) -> Acquire {
    match node.commands().pop() {
        Some(Command::Acquire(acquire)) => acquire,
        other => panic!("the last command is {other:?}"),
    }
}

impl TestCluster<3> {
    /// Returns the ballots of the copies that the lacking node was sent.
    fn copies(&self) -> Vec<Ballot> {
        let ballot = |command| match command {
            Command::Restore { ballot, .. } => Some(ballot),
            _ => None,
        };
        let commands = self.nodes[LACKING].commands();
        commands.into_iter().filter_map(ballot).collect()
    }

    fn restored(&self) -> u64 {
        self.engine.cluster.metrics.leases_restored.get()
    }

    /// Lets the releases of other callers raise the fence of the lacking node, several times in
    /// each round trip.
    fn keep_busy(&self) {
        set_fate(&self.nodes, Fate::Late(5 * MS));
        let node = Arc::clone(&self.nodes[LACKING]);
        tokio::spawn(async move {
            loop {
                node.execute(&release("short", node.ahead(Duration::ZERO)))
                    .unwrap();
                sleep(2 * MS).await;
            }
        });
    }

    async fn grant_during_outage(&self, mode: Mode) {
        let grant = async { self.acquire_in(mode).await.keep() };
        self.cut_off(LACKING, grant).await;
    }

    /// Grants a lease, and takes it from one node without the gateway's knowledge. `replace` turns
    /// the lease's acquire, with a new ballot, into the record that the node gets instead.
    async fn grant_with_gap(&self, mode: Mode, replace: fn(Acquire) -> Option<Acquire>) {
        self.acquire_in(mode).await.keep();
        let node = &self.nodes[LACKING];
        let mut acquire = last_acquire(node);
        node.execute(&release("long", acquire.ballot)).unwrap();
        acquire.ballot = node.ahead(MS);
        if let Some(other) = replace(acquire) {
            let vote = node.execute(&Command::Acquire(other));
            assert_eq!(vote, Ok(Reply::Acquire(AcquireVote::Accepted)));
        }
        // The records become old enough for a repair, and the release mark expires.
        sleep(4 * SECOND).await;
    }

    /// Keeps taking slots through a gateway. Returns by how much the token of an unrelated lock was
    /// ahead of the clock at most.
    async fn longest_lead(&self, gateway: &Arc<Engine>, unrelated: &str) -> Duration {
        let first_repair = gateway.cluster.settings.agreement.vote_lifetime();
        let (ends, mut longest_us) = (Instant::now() + first_repair + 2 * SECOND, 0);
        while Instant::now() < ends {
            drop(gateway.acquire(slot_request()).await);
            let now_us = self.clock.estimate_us();
            let key = format!("{unrelated}/{now_us}");
            let lease = gateway.acquire(request(&key, None)).await.unwrap();
            longest_us = longest_us.max(lease.grant.fencing_token.get() - now_us);
            sleep(5 * MS).await;
        }
        Duration::from_millis(longest_us / 1000)
    }
}

#[tokio::test(start_paused = true)]
async fn the_slots_of_one_semaphore_are_repaired_with_one_ballot() {
    let cluster = cluster().await;
    let grants = async {
        for _ in 0..40 {
            cluster.acquire_and_keep(slot_request()).await;
        }
        // They have left the queue of new leases, so one sweep finds them all.
        sleep(5 * SECOND).await;
    };
    cluster.cut_off(LACKING, grants).await;
    cluster.settle(LACKING).await;
    assert_eq!((cluster.copies().len(), cluster.restored()), (40, 40));
    assert_eq!(BTreeSet::from_iter(cluster.copies()).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_second_try_of_a_repair_stays_ahead_of_other_callers() {
    for mode in MODES {
        let cluster = cluster().await;
        cluster.grant_with_gap(mode, |_| None).await;
        cluster.cut_off(LACKING, async {}).await;
        cluster.keep_busy();
        cluster.settle(LACKING).await;
        assert_eq!(
            (cluster.copies().len(), cluster.restored()),
            (2, 1),
            "{mode}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_leads_of_three_gateways_do_not_add_up() {
    for (window_ms, limit_ms) in [(280, 70), (500, 125), (1000, 125)] {
        let cluster = TestCluster::<3>::with(Agreement {
            max_ttl: 3600 * SECOND,
            window: window_ms * MS,
            ..agreement()
        })
        .await;
        let gateways = [
            (Arc::clone(&cluster.engine), "a"),
            (cluster.start_another().await, "b"),
            (cluster.start_another().await, "c"),
        ];
        cluster.grant_during_outage(SLOT).await;
        cluster.nodes[0].always(Fate::Late(20 * MS));
        cluster.nodes[LACKING].always(REFUSES_COPIES);
        let leads = gateways
            .iter()
            .map(|(gateway, key)| cluster.longest_lead(gateway, key));
        let longest = join_all(leads).await.into_iter().max().unwrap();
        let limit = limit_ms * MS;
        assert!(
            !longest.is_zero() && longest <= limit,
            "{longest:?} of {limit:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_can_never_succeed_gets_no_lead() {
    let cluster = cluster().await;
    let in_another_slot = |acquire: Acquire| {
        let mode = acquire.mode.at(acquire.mode.slot() % 100 + 1);
        Some(Acquire { mode, ..acquire })
    };
    cluster.grant_with_gap(SLOT, in_another_slot).await;
    cluster.nodes[0].always(Fate::Late(20 * MS));
    cluster.extend().await;
    let lead = cluster.longest_lead(&cluster.engine, "unrelated").await;
    assert_eq!(lead, Duration::ZERO);
    // One try after the extension, and one every 3.5 s.
    assert_eq!((cluster.copies().len(), cluster.restored()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn a_stale_record_that_blocks_a_copy_is_removed() {
    for mode in [Mode::Exclusive, SLOT] {
        let cluster = cluster().await;
        let of_rival = |acquire| {
            let lease = lease_id("rival").hash();
            Some(Acquire { lease, ..acquire })
        };
        cluster.grant_with_gap(mode, of_rival).await;
        cluster.extend().await;
        wait_until("it is restored", || cluster.restored() == 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_clock_rejects_the_ballot_of_a_repair_is_not_settled() {
    let cluster = cluster().await;
    cluster.grant_during_outage(SLOT).await;
    cluster.nodes[LACKING].always(Fate::SaysTo(
        |command| matches!(command, Command::Prepare { .. }),
        Reply::Prepare(PrepareVote::NotShown),
    ));
    sleep(10 * SECOND).await;
    assert!(!cluster.is_settled(LACKING));
    cluster.nodes[LACKING].always(None);
    cluster.settle(LACKING).await;
    assert_eq!(cluster.records(), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn an_extension_repairs_a_copy_with_another_ballot_once() {
    for mode in MODES {
        let cluster = cluster().await;
        cluster.grant_with_gap(mode, Some).await;
        for _ in 0..3 {
            cluster.extend().await;
            sleep(SECOND).await;
        }
        let is_prepare = |command: &Command| matches!(command, Command::Prepare { .. });
        let prepares = cluster.nodes[0].commands().into_iter().filter(is_prepare);
        assert_eq!((prepares.count(), cluster.restored()), (1, 1), "{mode}");
        cluster.nodes[0].set_down(true);
        cluster.extend().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_tries_once_and_leaves_the_retries_to_the_background() {
    let cluster = cluster().await;
    cluster.grant_with_gap(SLOT, |_| None).await;
    cluster.keep_busy();
    cluster.extend().await;
    sleep(100 * MS).await;
    assert_eq!((cluster.copies().len(), cluster.restored()), (1, 0));
    // Further extensions do not postpone the background.
    for _ in 0..10 {
        cluster.extend().await;
        sleep(100 * MS).await;
    }
    assert_eq!(cluster.restored(), 1);
}

#[tokio::test(start_paused = true)]
async fn extended_leases_and_new_ones_do_not_share_a_queue() {
    let cluster = cluster().await;
    cluster.grant_with_gap(SLOT, |_| None).await;
    let busy = Reply::Acquire(AcquireVote::Busy(Holder::default()));
    cluster.nodes[LACKING].always(Fate::Says(Ok(busy)));
    for hundred in 0..42 {
        for number in 0..100 {
            cluster
                .acquire_and_keep(request(&format!("new/{hundred}/{number}"), None))
                .await;
        }
        sleep(20 * MS).await;
    }
    cluster.keep_busy();
    cluster.extend().await;
    sleep(SECOND).await;
    assert_eq!(cluster.restored(), 1);
}

/// Returns an acquire of [`LOCK`] alone, with the options of the last one that the node has got.
fn rival_on(node: &FakeNode) -> Acquire {
    Acquire {
        key: lock_key(LOCK),
        lease: lease_id("rival").hash(),
        ballot: node.ahead(Duration::ZERO),
        members: [].into(),
        ..last_acquire(node)
    }
}

/// Starts a cluster with a set whose copy one node has refused.
async fn cluster_with_refused_set() -> TestCluster<3> {
    let cluster = cluster().await;
    let busy = Reply::Acquire(AcquireVote::Busy(Holder::default()));
    cluster.nodes[LACKING].next(Fate::Says(Ok(busy)));
    cluster.acquire_set().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_stale_record_on_one_lock_of_a_set_is_removed() {
    let cluster = cluster_with_refused_set().await;
    let node = &cluster.nodes[LACKING];
    let vote = node.execute(&Command::Acquire(rival_on(node)));
    assert_eq!(vote, Ok(Reply::Acquire(AcquireVote::Accepted)));
    wait_until("it is restored", || cluster.restored() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_overlapping_attempts_of_refused_readers_do_not_keep_a_set_out() {
    let cluster = cluster_with_refused_set().await;
    set_fate(&cluster.nodes, Fate::Late(5 * MS));
    let node = &cluster.nodes[LACKING];
    let mut reader = rival_on(node);
    // The record lasts as long as a cancel would take.
    (reader.mode, reader.ttl) = (Mode::Shared, 10 * MS);
    wait_until("it is restored", || {
        reader.ballot = node.ahead(Duration::ZERO);
        node.execute(&Command::Acquire(reader.clone())).unwrap();
        cluster.restored() == 1
    })
    .await;
    assert!(cluster.copies().len() <= 5);
}

#[tokio::test(start_paused = true)]
async fn a_blocked_set_gets_no_lead() {
    let cluster = cluster_with_refused_set().await;
    let node = &cluster.nodes[LACKING];
    // No sweep removes a reservation.
    let mut reservation = rival_on(node);
    reservation.lease = LeaseHash::PLACEHOLDER;
    node.execute(&Command::Acquire(reservation)).unwrap();
    sleep(5 * SECOND).await;
    assert_eq!((cluster.copies().len(), cluster.restored()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn leads_that_never_help_are_tried_once_a_minute() {
    let cluster = cluster().await;
    cluster.grant_with_gap(SLOT, |_| None).await;
    cluster.nodes[LACKING].always(REFUSES_COPIES);
    cluster.extend().await;
    sleep(100 * SECOND).await;
    let before = cluster.copies().len();
    sleep(63 * SECOND).await;
    // One try every 3.5 s, and four retries.
    assert_eq!(cluster.copies().len() - before, 18 + 4);
    cluster.keep_busy();
    sleep(63 * SECOND).await;
    assert_eq!(cluster.restored(), 1);
}

#[tokio::test(start_paused = true)]
async fn second_rounds_do_not_overtake_a_copy_to_a_distant_node() {
    let cluster = cluster().await;
    cluster.grant_with_gap(SLOT, |_| None).await;
    cluster.nodes[LACKING].always(Fate::Late(20 * MS));
    for number in 0..300 {
        if number == 100 {
            cluster.extend().await;
        }
        drop(cluster.engine.acquire(slot_request()).await);
        sleep(9 * MS).await;
    }
    assert_eq!(cluster.restored(), 1);
}
