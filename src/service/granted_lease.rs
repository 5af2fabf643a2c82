//! A lease between its grant and the response to the client.

use std::sync::Arc;

use tokio::time::Instant;

use super::audit_entry::AuditEntry;
use super::leases::{LeaseTable, LeaseTerms};
use crate::engine::Lease;
use crate::ops::Outcome;
use crate::protocol::{ErrorCode, OwnerLabel};

/// A granted lease whose response has not been sent yet. Dropping it undoes the grant, unless
/// [`keep`](GrantedLease::keep) was called.
#[must_use = "a lease that is not kept is undone"]
pub struct GrantedLease {
    pub lease: Lease,
    pub(super) terms: LeaseTerms,
    pub(super) leases: Arc<LeaseTable>,
    pub(super) entry: AuditEntry,
}

impl GrantedLease {
    /// Returns the owner label of the lease: the one in the request, or the name of the caller.
    pub(crate) fn owner(&self) -> Option<&OwnerLabel> {
        self.entry.owner.as_ref()
    }

    /// Undoes the lease, and records `error` as its outcome in the audit log.
    pub(crate) fn refuse(mut self, error: ErrorCode) {
        self.entry.outcome = Outcome::Error(error);
    }

    /// Commits the lease, because the response is being sent to the client.
    pub fn keep(mut self) {
        self.entry.outcome = Outcome::of_grant(self.lease.grant.replayed);
        let (locks, lease) = (&self.entry.locks, &self.lease.id);
        self.leases
            .begin(locks, lease, self.terms, !self.lease.grant.replayed);
        self.lease.keep();
    }

    /// Commits the lease like [`keep`](Self::keep), for a connection that holds it. The lease ends
    /// at `until`, unless it is extended. Returns the audit entry for its eventual release.
    pub(crate) fn hold(mut self, until: Instant) -> AuditEntry {
        self.terms.until = until;
        let mut release = self.entry.clone();
        release.event = "release";
        release.ttl = None;
        self.keep();
        release
    }
}
