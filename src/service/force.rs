//! Forced release: takes a lock from its holders, and logs who did it and why.

use tracing::warn;

use super::{AuditEntry, Client, LockService, ServiceError};
use crate::auth::Action;
use crate::engine::{Change, ForceError};
use crate::ops::Outcome;
use crate::protocol::{FencingToken, Holder, LockKey, Locks, OwnerLabel};

impl LockService {
    /// Takes a lock from its current holders. Returns whether there were any. If `asks_first` is
    /// set, they have until their leases would expire to release it themselves.
    pub async fn force_release(
        &self,
        client: &Client,
        key: LockKey,
        reason: String,
        asks_first: bool,
    ) -> Result<bool, ServiceError<ForceError>> {
        self.force_release_up_to(client, key, None, reason, asks_first)
            .await
    }

    /// Works like [`Self::force_release`], but spares holders with a greater fencing token.
    pub(crate) async fn force_release_up_to(
        &self,
        client: &Client,
        key: LockKey,
        token: Option<FencingToken>,
        reason: String,
        asks_first: bool,
    ) -> Result<bool, ServiceError<ForceError>> {
        let locks = Locks::One(key.clone());
        self.check(client, Action::Force, &locks)?;
        let mut entry = AuditEntry::new(&self.audit, client, Action::Force, locks);
        entry.reason = Some(reason.into());
        let result = self.force(key, token, entry, asks_first).await;
        result.map_err(ServiceError::Failed)
    }

    async fn force(
        &self,
        lock: LockKey,
        token: Option<FencingToken>,
        mut entry: AuditEntry,
        asks_first: bool,
    ) -> Result<bool, ForceError> {
        let caller = entry.client.caller.clone();
        let who = caller.name().map(OwnerLabel::as_str);
        let reason = entry.reason.clone();
        let reason = reason.as_deref();
        let (kind, key) = (kind(&lock), lock.name());
        warn!(
            audit = "force",
            who, key, reason, "forced release of a {kind}"
        );
        let (by, why) = (who.unwrap_or_default(), reason.unwrap_or_default());
        let forcing = self
            .engine
            .force_release_up_to(&lock, token, by, why, asks_first);
        let result = tokio::select! {
         biased;
         result = forcing => result,
         // Otherwise the request would block a holder that keeps its lease for hours.
         () = entry.client.left.cancelled(), if asks_first => {
           warn!(audit = "forced", who, key, reason, "the request was withdrawn");
           return Ok(false);
         }
        };
        entry.outcome = match &result {
            Ok(holders) => Outcome::of_release(!holders.is_empty()),
            Err(error) => Outcome::Error(error.code()),
        };
        self.metrics.operation("force", entry.outcome);
        let holders = result.inspect_err(|error| {
            warn!(audit = "forced", who, key, reason, %error, "the forced release may be incomplete");
        })?;
        if holders.is_empty() {
            warn!(audit = "forced", who, key, reason, "the {kind} was free");
            return Ok(false);
        }

        self.engine.notify_changed(&entry.locks, Change::Forced);
        // One entry for each holder that lost the lock.
        let mut entries = vec![entry; holders.len()];
        for (entry, Holder { labels, ballot, .. }) in entries.iter_mut().zip(holders) {
            entry.owner = labels.owner;
            entry.fencing_token = ballot.map(FencingToken::of);
            let owner = entry.owner.as_ref().map(OwnerLabel::as_str);
            let fencing_token = entry.fencing_token.map(FencingToken::get);
            warn!(
                audit = "forced",
                who, key, reason, owner, fencing_token, "the {kind} was taken from its holder"
            );
        }
        Ok(true)
    }
}

/// Returns `"lock"` or `"semaphore"`, for use in messages.
pub fn kind(key: &LockKey) -> &'static str {
    if key.is_semaphore() {
        "semaphore"
    } else {
        "lock"
    }
}
