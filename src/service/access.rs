//! Checks the permissions and the limits of a caller.

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tracing::warn;

use super::{AuditEntry, Client, Forbidden, LockService, OverLimit, lease_checks};
use crate::auth::Action;
use crate::limits::CallerLimit;
use crate::ops::Outcome;
use crate::ops::metrics::{AuthRefusal, Limit};
use crate::protocol::{AcquireRequest, ErrorCode, KeyPrefix, Locks, WaitError};

/// How many locks of a caller are read on the nodes before it is refused for holding too many.
/// That is enough for the largest set.
const RECHECKED_LOCKS: usize = 16;

impl LockService {
    pub(super) fn check_list(&self, client: &Client, prefix: &KeyPrefix) -> Result<(), Forbidden> {
        let name = prefix.name();
        if client.caller.is_allowed_under(Action::List, name) {
            return Ok(());
        }
        self.metrics.count_refusal(AuthRefusal::Forbidden);
        Err(Forbidden::Prefix {
            prefix: name.to_owned(),
            allowed: client.caller.prefixes(Action::List),
        })
    }

    /// Checks that the caller has the permission for all of the locks. Writes a refusal to the
    /// audit log, unless the action is an inspection.
    pub(super) fn check(
        &self,
        client: &Client,
        action: Action,
        locks: &Locks,
    ) -> Result<(), Forbidden> {
        let mut keys = locks.keys().iter();
        let Some(key) = keys.find(|key| !client.caller.is_allowed(action, key)) else {
            return Ok(());
        };
        self.metrics.count_refusal(AuthRefusal::Forbidden);
        if action != Action::Inspect {
            let mut entry = AuditEntry::new(&self.audit, client, action, Locks::One(key.clone()));
            entry.outcome = Outcome::Error(ErrorCode::Forbidden);
        }
        let key = key.clone();
        Err(Forbidden::Lock { action, key })
    }

    /// Returns whether the requested locks fit within the caller's limit of held locks.
    pub(super) fn has_room(&self, client: &Client, request: &AcquireRequest) -> bool {
        let locks = &request.locks;
        self.quota.used(&client.id()) + locks.keys().len() <= self.quota.max_locks
            // A retry gets its existing lease, so it adds no locks.
            || request.lease.as_ref().is_some_and(|lease| self.leases.is_held(locks, lease))
    }

    /// Reads some leases of the caller on the nodes, and checks its limit again. It may just have
    /// released them through another gateway.
    pub(super) async fn recheck_locks(
        &self,
        client: &Client,
        request: &AcquireRequest,
    ) -> Result<(), OverLimit> {
        let (caller, arrived) = (client.id(), Instant::now());
        if let Some(rechecks) = self.quota.rechecks(&caller)
            && let mut rechecks = rechecks.lock().await
            && !self.has_room(client, request)
            && rechecks.try_begin(arrived)
        {
            let _permit = self.share.read(&caller).await;
            let leases = self.quota.sample(&caller, RECHECKED_LOCKS);
            let reads = lease_checks::check(&self.engine, &self.leases, leases).await;
            if self.has_room(client, request) {
                rechecks.refill();
            } else {
                rechecks.spend(reads);
            }
        }
        if self.has_room(client, request) {
            return Ok(());
        }
        if self.quota_log.try_pass() {
            warn!(%caller, "max_locks_per_caller refused a request (further refusals are not logged for one second)");
        }
        Err(self.count_over_limit(OverLimit::Locks {
            max: self.quota.max_locks,
        }))
    }

    /// Counts a request against a limit of the caller, until the returned permit is dropped.
    pub(super) fn count(
        &self,
        client: &Client,
        limit: &CallerLimit,
        error: fn(usize) -> OverLimit,
    ) -> Result<OwnedSemaphorePermit, OverLimit> {
        let permit = limit.try_acquire(&client.id());
        permit.ok_or_else(|| self.count_over_limit(error(limit.max)))
    }

    /// Counts a waiting request against the limit of its caller, and makes room for it in the total.
    pub(super) fn count_waiter(&self, client: &Client) -> Result<OwnedSemaphorePermit, OverLimit> {
        let permit = self.count(client, &self.waiters, |max| OverLimit::Waiters { max })?;
        if self.engine.waiter_limit.is_nearly_full() {
            self.long_polls.displace_oldest();
        }
        Ok(permit)
    }

    pub(super) fn count_over_limit(&self, limit: OverLimit) -> OverLimit {
        self.metrics.count_limit(match limit {
            OverLimit::Locks { .. } => Limit::LocksPerCaller,
            OverLimit::Lists { .. } | OverLimit::Feeds { .. } => Limit::ListsPerCaller,
            OverLimit::Waiters { .. } => Limit::WaitersPerCaller,
            OverLimit::Operations { .. } => Limit::OperationsPerCaller,
        });
        limit
    }

    pub(super) fn count_limit(&self, error: WaitError) {
        if error != WaitError::ShuttingDown {
            self.metrics.count_limit(Limit::Waiters);
        }
    }
}
