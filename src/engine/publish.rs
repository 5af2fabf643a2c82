//! Sends news to the other gateways in batches, so that a busy gateway needs only a few messages
//! per second.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Engine;
use super::queue::ANNOUNCE_EVERY;

/// The longest delay of news about a lease.
pub(crate) const NEWS_INTERVAL: Duration = Duration::from_millis(100);
/// How often queues are reported. Shorter waits are left out.
const QUEUE_INTERVAL: Duration = Duration::from_millis(300);
const MAX_PER_MESSAGE: usize = 256;

/// Sends the news to the peers, until the engine is dropped.
pub(super) async fn keep_publishing(engine: Weak<Engine>) {
    let mut reported = HashMap::new();
    let (mut reported_at, mut reminded_at) = (Instant::now(), Instant::now());
    loop {
        sleep(NEWS_INTERVAL).await;
        let Some(engine) = engine.upgrade() else {
            return;
        };
        if reported_at.elapsed() >= QUEUE_INTERVAL {
            reported_at = Instant::now();
            let is_reminder = reminded_at.elapsed() >= ANNOUNCE_EVERY;
            if is_reminder {
                reminded_at = reported_at;
            }
            let lengths = engine.queues.lengths(QUEUE_INTERVAL);
            engine.news.report(&lengths, &reported, is_reminder);
            reported = lengths;
        }
        engine.publish_news();
    }
}

impl Engine {
    pub(super) fn publish_news(&self) {
        for news in self.news.take_unsent().chunks(MAX_PER_MESSAGE) {
            self.peers.publish_news(news.to_vec());
        }
    }
}
