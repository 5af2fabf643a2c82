//! Tells holders that an operator wants their lock, and how their leases ended.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{Client, LockService};
use crate::cluster::GrantId;
use crate::engine::{Change, Notice};
use crate::protocol::ending::LeaseEnd;
use crate::protocol::{FencingToken, LeaseId, LockKey, Locks};

/// How a lease has ended.
pub(crate) struct Ending {
    /// Released, expired or forced.
    pub how: Change,
    /// The operator's reason, if the release was forced.
    pub reason: Option<String>,
}

impl Ending {
    pub(crate) fn forced(reason: &str) -> Self {
        Self {
            how: Change::Forced,
            reason: Some(reason.to_owned()),
        }
    }
}

/// The allowance for the gap between two long polls of a holder.
const BETWEEN_REQUESTS: Duration = Duration::from_millis(100);

impl LockService {
    /// Returns how a lease that no longer holds its locks ended, if this gateway knows.
    pub(crate) fn how_ended(&self, locks: &Locks, lease: &LeaseId) -> Option<Ending> {
        let ending = self.leases.ending(locks, lease)?;
        Some(Ending {
            how: ending.end.into(),
            reason: ending.reason.as_deref().map(String::from),
        })
    }

    /// Returns what a gateway has reported about the end of one grant of a lock.
    pub(crate) fn reported_end(&self, key: &LockKey, (lease, ballot): GrantId) -> Option<LeaseEnd> {
        let ending = self
            .leases
            .recent_ends
            .get(&Locks::One(key.clone()), lease)?;
        (ballot <= ending.up_to).then_some(ending.end)
    }

    /// Long-polls for a notice to the holder of this fencing token. Also returns at `until`, at
    /// shutdown, or when the client leaves. Returns early if too many requests are waiting.
    pub async fn wait_for_notice(
        &self,
        client: &Client,
        locks: &Locks,
        token: FencingToken,
        until: Instant,
    ) {
        let Some(waiting) = self.engine.waiter_limit.admit_long_poll() else {
            return;
        };
        // A notice may have arrived just after the holder's previous long poll ended.
        let since = Instant::now() - BETWEEN_REQUESTS;
        tokio::select! {
            _ = self.next_notice(locks, token, since) => {}
            () = self.long_polls.until_displaced(waiting) => {}
            () = self.shutdown.cancelled() => {}
            () = client.left.cancelled() => {}
            () = sleep_until(until) => {}
        }
    }

    /// Waits for a notice to the holder of this fencing token that arrived after `since`.
    pub(crate) async fn next_notice(
        &self,
        locks: &Locks,
        token: FencingToken,
        since: Instant,
    ) -> Arc<Notice> {
        let mut notices = self.engine.notices.subscribe();
        loop {
            if let Some((at, notice)) = self.notice(locks, token)
                && since < at
            {
                return notice;
            }
            // The sender lives as long as the engine.
            let _ = notices.changed().await;
        }
    }

    /// Returns the latest notice to the holder of this fencing token, with its arrival time.
    pub(crate) fn notice(
        &self,
        locks: &Locks,
        token: FencingToken,
    ) -> Option<(Instant, Arc<Notice>)> {
        self.engine.notices.for_holder(locks, token.ballot())
    }
}
