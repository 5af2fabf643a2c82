//! Acquires locks for a caller.

use std::sync::Arc;

use tokio::time::Instant;

use super::audit_entry::Expiry;
use super::{AuditEntry, Client, GrantedLease, LockService, ServiceError, leases::LeaseTerms};
use crate::auth::Action;
use crate::engine::{Change, Lease, Permit};
use crate::ops::Outcome;
use crate::ops::metrics::Operation;
use crate::protocol::{AcquireError, AcquireRequest, Locks, WaitError};

impl LockService {
    /// Acquires locks. If the connection will hold them, the caller also needs permission to
    /// extend.
    pub async fn acquire(
        &self,
        client: &Client,
        mut request: AcquireRequest,
        is_held_by_connection: bool,
    ) -> Result<GrantedLease, ServiceError<AcquireError>> {
        self.check(client, Action::Acquire, &request.locks)?;
        if is_held_by_connection {
            self.check(client, Action::Extend, &request.locks)?;
        }
        let owner = request.labels.owner.take();
        request.labels.owner = owner.or_else(|| client.caller.name().cloned());
        if self.shutdown.is_cancelled() {
            return Err(ServiceError::Failed(WaitError::ShuttingDown.into()));
        }
        if !self.has_room(client, &request) {
            Box::pin(self.recheck_locks(client, &request)).await?;
        }
        let waits = !request.wait.is_zero();
        let _waiting = if waits {
            Some(self.count_waiter(client)?)
        } else if let Some(wait) = self.engine.queues.brief_wait(&request)
            && let Some(counted) = self.brief_waits.try_acquire(&client.id())
        {
            request.wait = wait;
            Some(counted)
        } else {
            None
        };
        let mut entry =
            AuditEntry::new(&self.audit, client, Action::Acquire, request.locks.clone());
        entry.owner = request.labels.owner.clone();
        self.queued_releases.wait_for(&request).await;
        let permit = self.acquire_permit(client, &request).await;
        let started = Instant::now();
        let (ttl, bounds) = (request.ttl.get(), request.bounds);
        let is_new_lease = request.lease.is_none();
        let result = match permit {
            Ok(mut permit) => {
                self.acquire_unless_mistaken(client, request, &entry.locks, &mut permit)
                    .await
            }
            Err(error) => Err(error),
        };
        let outcome = match &result {
            Ok(lease) => Outcome::of_grant(lease.grant.replayed),
            Err(error) => Outcome::Error(error.code()),
        };
        self.metrics.count_operation(Operation::Acquire, outcome);
        if waits {
            let histogram = &self.metrics.wait_seconds;
            let seconds = histogram.with_label_values(&[outcome.as_str()]);
            seconds.observe(started.elapsed().as_secs_f64());
        }
        match result {
            Ok(lease) => {
                entry.fencing_token = Some(lease.grant.fencing_token);
                entry.set_lease(&lease.id);
                entry.ttl = (!lease.grant.replayed).then_some(ttl);
                self.engine
                    .watchers
                    .notify_changed(&entry.locks, Change::Acquired);
                let ballot = lease.grant.fencing_token.ballot();
                let terms = LeaseTerms {
                    since: started + lease.waited,
                    until: started + lease.waited + ttl,
                    bounds,
                    caller: client.id(),
                    owner: entry.owner.clone(),
                    ballot,
                    is_only_grant: is_new_lease,
                    expiry: Expiry::new(&self.audit, client),
                };
                Ok(GrantedLease {
                    lease,
                    terms,
                    leases: Arc::clone(&self.leases),
                    entry,
                })
            }
            Err(error) => {
                if let AcquireError::Waiting(error) = error {
                    self.count_limit(error);
                }
                if let AcquireError::GuessedAction { meant } = &error {
                    // The key that was sent may contain the lease id.
                    entry.locks = meant.clone().into();
                }
                entry.outcome = outcome;
                entry.set_refusal(&error);
                Err(ServiceError::Failed(error))
            }
        }
    }

    /// Acquires the `locks` of the request, unless a key shows that the caller meant another lock.
    async fn acquire_unless_mistaken(
        &self,
        client: &Client,
        request: AcquireRequest,
        locks: &Locks,
        permit: &mut impl Permit,
    ) -> Result<Lease, AcquireError> {
        self.check_guessed_action(client, &request, permit).await?;
        let lease = self.engine.acquire_with(request, permit).await?;
        self.check_twins(client, locks, &lease, permit).await?;
        Ok(lease)
    }
}
