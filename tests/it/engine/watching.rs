//! Watching a lock that changes constantly.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redlockd::engine::Change;

use super::{LOCK, MS, TestCluster};
use crate::support::lock_key;

/// Returns the total number of states that `watchers` clients receive in one second from a lock
/// that changes every millisecond.
async fn states_per_second(watchers: usize) -> usize {
    let cluster = TestCluster::<3>::start().await;
    let seen = Arc::new(AtomicUsize::new(0));
    for _ in 0..watchers {
        let mut watch = cluster.engine.watchers.watch(&lock_key(LOCK));
        let seen = Arc::clone(&seen);
        tokio::spawn(async move {
            while watch.next().await.is_ok() {
                seen.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let change = async {
        loop {
            let locks = lock_key(LOCK).into();
            cluster
                .engine
                .watchers
                .notify_changed(&locks, Change::Extended);
            tokio::time::sleep(MS).await;
        }
    };
    let _ = tokio::time::timeout(Duration::from_secs(1), change).await;
    seen.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
async fn many_watchers_of_a_busy_lock_get_fewer_states_each() {
    let few = states_per_second(2).await;
    assert!((100..=202).contains(&few), "{few}");
    let many = states_per_second(2000).await;
    assert!((8_000..=12_000).contains(&many), "{many}");
}
