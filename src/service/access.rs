//! Checks the permissions and the limits of a caller.

use tokio::sync::OwnedSemaphorePermit;

use super::{AuditEntry, Client, Forbidden, LockService, OverLimit, lease_checks};
use crate::auth::{Action, CallerLimit};
use crate::ops::Outcome;
use crate::protocol::{AcquireRequest, ErrorCode, KeyPrefix, Locks, WaitError};

/// How many leases of a caller are read on the nodes before it is refused for holding too many.
const MIN_CHECKS: usize = 16;

impl LockService {
    pub(super) fn check_list(&self, client: &Client, prefix: &KeyPrefix) -> Result<(), Forbidden> {
        let name = prefix.name();
        if client.caller.is_allowed_under(Action::List, name) {
            return Ok(());
        }
        self.metrics.auth_refused("forbidden");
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
        self.metrics.auth_refused("forbidden");
        if action != Action::Inspect {
            let mut entry = AuditEntry::new(&self.audit, client, action, Locks::One(key.clone()));
            entry.outcome = Outcome::Error(ErrorCode::Forbidden);
        }
        let key = key.clone();
        Err(Forbidden::Lock { action, key })
    }

    /// Checks that the requested locks would not put the caller over its limit of held locks. On
    /// failure, returns that limit.
    pub(super) fn check_locks(
        &self,
        client: &Client,
        request: &AcquireRequest,
    ) -> Result<(), usize> {
        self.leases
            .check(&client.id(), &request.locks, request.lease.as_ref())
    }

    /// Reads some leases of the caller on the nodes, and checks its limit again. It may just have
    /// released them through another gateway.
    pub(super) async fn recheck_locks(
        &self,
        client: &Client,
        request: &AcquireRequest,
    ) -> Result<(), OverLimit> {
        let (caller, wanted) = (client.id(), request.locks.keys().len());
        let _permit = self.share.read(&caller).await;
        let leases = self.leases.of_caller(&caller, wanted.max(MIN_CHECKS));
        lease_checks::check(&self.engine, &self.leases, leases).await;
        self.check_locks(client, request)
            .map_err(|max| self.refused(OverLimit::Locks { max }))
    }

    /// Counts a request against a limit of the caller, until the returned permit is dropped.
    pub(super) fn count(
        &self,
        client: &Client,
        limit: &CallerLimit,
        error: fn(usize) -> OverLimit,
    ) -> Result<OwnedSemaphorePermit, OverLimit> {
        let permit = limit.try_acquire(&client.id());
        permit.ok_or_else(|| self.refused(error(limit.max)))
    }

    fn refused(&self, limit: OverLimit) -> OverLimit {
        self.metrics.limit_hit(match limit {
            OverLimit::Locks { .. } => "locks_per_caller",
            OverLimit::Lists { .. } | OverLimit::Feeds { .. } => "lists_per_caller",
            OverLimit::Waiters { .. } => "waiters_per_caller",
        });
        limit
    }

    pub(super) fn count_limit(&self, error: WaitError) {
        if error != WaitError::ShuttingDown {
            self.metrics.limit_hit("waiters");
        }
    }
}
