//! Counts the locks of the whole cluster for the metrics, by listing them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::LockService;
use crate::engine::{Engine, ListError};
use crate::protocol::KeyPrefix;

/// The pause after a count, as a multiple of its duration. So a gateway keeps the nodes busy for
/// at most 1 % of the time.
const PAUSE_FACTOR: u32 = 100;
/// A count that takes longer is reported by the next scrape.
const SCRAPE_TIMEOUT: Duration = Duration::from_millis(500);
/// A count that waits for a slow node takes long, but costs the nodes nothing.
const PAUSE_PER_PAGE: Duration = Duration::from_secs(5);
const PAGE_SIZE: usize = 1000;

/// When the next count may begin. It is locked during a count.
pub(super) type NextCount = Arc<tokio::sync::Mutex<Instant>>;

impl LockService {
    /// Updates the number of held locks, unless the last count is too recent. Without a quorum, the
    /// series is absent.
    pub(crate) async fn count_locks(&self) {
        let gauges = self.metrics.locks_held.clone();
        if self.voting() < self.quorum().required() {
            return gauges.reset();
        }
        let next = Arc::clone(&self.next_count).try_lock_owned().ok();
        let Some(mut next) = next.filter(|next| **next <= Instant::now()) else {
            return;
        };
        let engine = Arc::clone(&self.engine);
        let counting = tokio::spawn(async move {
            let (began, mut pages) = (Instant::now(), 0);
            for (kind, prefix) in [
                ("lock", KeyPrefix::of_locks("")),
                ("semaphore", KeyPrefix::of_semaphores("")),
            ] {
                match count(&engine, &prefix, &mut pages).await {
                    Ok(count) => gauges.with_label_values(&[kind]).set(count),
                    Err(_) => drop(gauges.remove_label_values(&[kind])),
                }
            }
            *next = Instant::now() + (PAUSE_FACTOR * began.elapsed()).min(pages * PAUSE_PER_PAGE);
        });
        let _ = timeout(SCRAPE_TIMEOUT, counting).await;
    }
}

async fn count(engine: &Engine, prefix: &KeyPrefix, pages: &mut u32) -> Result<i64, ListError> {
    let (mut count, mut cursor) = (0, None);
    loop {
        *pages += 1;
        let page = engine
            .lister
            .list_at_once(prefix, cursor.as_deref(), PAGE_SIZE)
            .await?;
        count += page.locks.len() as i64;
        cursor = page.next;
        if cursor.is_none() {
            return Ok(count);
        }
    }
}
