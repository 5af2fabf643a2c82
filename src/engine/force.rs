//! Takes a lock from its holders, on behalf of an operator.

use std::cmp::Reverse;
use std::sync::Arc;

use tokio::time::timeout;

use super::Engine;
use crate::nodes::Notice;
use crate::protocol::{
    Ballot, ErrorCode, FencingToken, Holder, InspectVote, LockKey, LockStatus, Locks, QuorumError,
    ReleaseError,
};

/// The error of a forced release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForceError {
    #[error("no majority of the nodes agrees on the holder")]
    Contended,
    /// Another program holds the lock. It would not notice the loss.
    #[error("a program other than redlockd holds the lock")]
    Foreign,
    /// The holder is unknown, and nothing was released.
    #[error(transparent)]
    Inspect(#[from] QuorumError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
}

impl ForceError {
    /// Returns the machine-readable error code, which is also the outcome in metrics and in the
    /// audit log.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Contended => ErrorCode::Contended,
            Self::Foreign => ErrorCode::NotHolder,
            Self::Inspect(error) => error.code(),
            Self::Release(error) => error.code(),
        }
    }
}

impl Engine {
    /// Takes the lock from its current holders, but not from a later one, and sends them a notice.
    /// Returns those holders, or an empty list if the lock was free. If no majority agrees on a
    /// holder, every older lease that any node has counts as one.
    ///
    /// If `asks_first` is set, the holders are first asked to release the lock themselves, and have
    /// until their leases would expire to do so.
    ///
    /// The next grant has a greater fencing token, so a resource that checks tokens refuses late
    /// writes of the old holder.
    pub async fn force_release(
        self: &Arc<Self>,
        key: &LockKey,
        by: &str,
        reason: &str,
        asks_first: bool,
    ) -> Result<Vec<Holder>, ForceError> {
        self.force_release_up_to(key, None, by, reason, asks_first)
            .await
    }

    /// Works like [`Self::force_release`], but spares holders with a greater fencing token than
    /// `token`. It is then safe to retry.
    pub(crate) async fn force_release_up_to(
        self: &Arc<Self>,
        key: &LockKey,
        token: Option<FencingToken>,
        by: &str,
        reason: &str,
        asks_first: bool,
    ) -> Result<Vec<Holder>, ForceError> {
        let status = self.inspect(key).await?;
        let is_contended = status == LockStatus::Contended;
        let mut holders = status.into_holders();
        let is_agreed = !holders.is_empty();
        if !is_agreed {
            holders = self.disputed_holders(key).await;
        }
        if is_contended && holders.is_empty() {
            return Err(ForceError::Contended);
        }
        if let Some(token) = token {
            holders.retain(|holder| holder.ballot <= Some(token.ballot()));
            if is_agreed && holders.is_empty() {
                return Err(ReleaseError::HeldByOther.into());
            }
        }
        let Some(left) = holders.iter().map(|holder| holder.left).max() else {
            return Ok(holders);
        };
        let newest = holders.iter().filter_map(|holder| holder.ballot).max();
        let newest = newest.ok_or(ForceError::Foreign)?;
        let notice = |is_forced| Notice {
            is_forced,
            up_to: newest,
            by: by.to_owned(),
            reason: reason.to_owned(),
        };
        let _request = asks_first.then(|| self.ask_holders(key, notice(false)));
        if asks_first {
            let released = self.until_released(key, newest);
            let is_released = timeout(left.unwrap_or_default(), released).await.is_ok();
            // Stale copies have no holder that would release them.
            if is_released && is_agreed {
                return Ok(holders);
            }
        }
        let locks = Locks::One(key.clone());
        let releasing = self.release_up_to(&locks, key, None, newest, None);
        releasing.await.0?;
        self.nodes
            .metrics
            .leases_forced
            .inc_by(holders.len() as u64);
        self.notify_holders(key, notice(true));
        Ok(holders)
    }

    /// Returns the leases that any node has, except those whose acquire may still be in flight.
    async fn disputed_holders(&self, key: &LockKey) -> Vec<Holder> {
        let age_us = self.nodes.settings.agreement.vote_lifetime().as_micros() as u64;
        let newest = Ballot::from_micros(self.nodes.clock.estimate_us().saturating_sub(age_us));
        let views = self.all_views(std::slice::from_ref(key)).await.concat();
        let mut leases: Vec<_> = views.iter().flat_map(InspectVote::leases).collect();
        leases.retain(|(.., holder)| holder.ballot <= Some(newest));
        leases.sort_by_key(|(lease, _, holder)| (*lease, Reverse((holder.ballot, holder.left))));
        leases.dedup_by_key(|(lease, ..)| *lease);
        leases
            .into_iter()
            .map(|(.., holder)| holder.clone())
            .collect()
    }

    /// Waits until no lease up to this ballot holds the lock.
    async fn until_released(self: &Arc<Self>, key: &LockKey, newest: Ballot) {
        let mut watch = self.watch(key);
        loop {
            if let Ok(status) = watch.next().await
                && status != LockStatus::Contended
                && status
                    .into_holders()
                    .iter()
                    .all(|holder| Some(newest) < holder.ballot)
            {
                return;
            }
        }
    }
}
