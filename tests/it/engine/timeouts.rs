//! What a reader is told when its wait ends.

use std::assert_matches;

use redlockd::protocol::{AcquireError, ErrorCode, Mode};
use tokio::time::sleep;

use super::ordering::{SECOND, start, waits};
use super::passing::{reader, within};
use super::{MS, TestCluster};
use crate::support::lease_id;

impl TestCluster<3> {
    async fn time_out_reader(&self) -> AcquireError {
        let result = self.engine.acquire(within(100 * MS, reader("late"))).await;
        result.map(drop).unwrap_err()
    }

    /// Lets as many readers hold the lock as it has room for. Their leases are `0`, `1` and so on.
    pub async fn fill_with_readers(&self) {
        for number in 0..Mode::MAX_HOLDERS {
            self.acquire_and_keep(reader(&number.to_string())).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_learns_of_the_writer_that_waits_in_any_gateway_and_of_the_holder() {
    for is_same_gateway in [true, false] {
        let cluster = TestCluster::<3>::start().await;
        let other = cluster.start_another().await;
        cluster.acquire_and_keep(reader("first")).await;
        let gateway = if is_same_gateway {
            &cluster.engine
        } else {
            &other
        };
        let _writer = start(gateway, waits("writer")).await;
        let error = cluster.time_out_reader().await;
        assert_eq!(error.code(), ErrorCode::Locked);
        let AcquireError::BehindWriter(Some(holder)) = error else {
            panic!("{error:?}")
        };
        assert_eq!(holder.lease, Some(lease_id("first").hash()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_learns_of_a_writer_between_two_of_its_requests() {
    let cluster = TestCluster::<3>::start().await;
    cluster.acquire_and_keep(reader("first")).await;
    let write = cluster.engine.acquire(within(SECOND, waits("writer")));
    assert!(write.await.is_err());
    let error = cluster.time_out_reader().await;
    assert_matches!(error, AcquireError::BehindWriter(_));
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_a_hold_back_counts_only_if_it_names_a_writer() {
    // A queue behind too many readers sends the second demand too.
    for (demand, expected) in [("exclusive 1000", true), ("exclusive 0", false)] {
        let cluster = TestCluster::<3>::start().await;
        cluster.acquire_and_keep(reader("first")).await;
        cluster.claim(demand, 10).await;
        let error = cluster.time_out_reader().await;
        assert_eq!(matches!(error, AcquireError::BehindWriter(_)), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_is_told_of_an_exclusive_holder_although_a_writer_waits() {
    let cluster = TestCluster::<3>::start().await;
    cluster.hold("holder").await;
    let _writer = start(&cluster.engine, waits("writer")).await;
    let error = cluster.time_out_reader().await;
    assert_matches!(error, AcquireError::Held(_));
}

#[tokio::test(start_paused = true)]
async fn a_reader_behind_too_many_readers_is_told_of_no_writer() {
    for is_same_gateway in [true, false] {
        let cluster = TestCluster::<3>::start().await;
        let other = cluster.start_another().await;
        cluster.fill_with_readers().await;
        sleep(SECOND).await;
        let gateway = if is_same_gateway {
            &cluster.engine
        } else {
            &other
        };
        let _older = start(gateway, reader("older")).await;
        let error = cluster.time_out_reader().await;
        assert_matches!(error, AcquireError::TooManyHolders(_));
    }
}
