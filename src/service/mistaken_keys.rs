//! Refuses an acquire whose key is valid, but shows that the caller meant another lock.
//!
//! Only suspicious keys cost a read. A lock that the caller may neither acquire nor inspect is not
//! read, so a refusal tells it nothing new.

use futures_util::future::join_all;

use super::{Client, LockService};
use crate::auth::Action;
use crate::engine::{Lease, Permit};
use crate::protocol::{AcquireError, AcquireRequest, Holder, LeaseId, LockKey, LockStatus, Locks};

/// The words that a caller may append to the URL of a lock, guessing that they name an action.
const GUESSED_ACTIONS: [&str; 9] = [
    "acquire",
    "extend",
    "heartbeat",
    "keep-alive",
    "keepalive",
    "refresh",
    "release",
    "renew",
    "unlock",
];

pub(crate) fn is_guessed_action(word: &str) -> bool {
    let mut actions = GUESSED_ACTIONS.iter();
    actions.any(|action| word.eq_ignore_ascii_case(action))
}

/// Returns the locks and leases that a request means if its key has a guessed action: `KEY/renew`
/// with a lease id in the options, `KEY/LEASE_ID/renew`, or `KEY/renew/LEASE_ID`.
fn meant_leases(request: &AcquireRequest) -> Vec<(LockKey, LeaseId)> {
    let mut meant = Vec::new();
    if let Locks::One(key) = &request.locks
        && let Some((parent, last)) = key.name().rsplit_once('/')
    {
        if is_guessed_action(last) {
            meant.extend(key.with_name(parent).zip(request.lease.clone()));
        }
        if let Some((name, middle)) = parent.rsplit_once('/') {
            for (action, id) in [(last, middle), (middle, last)] {
                if is_guessed_action(action) {
                    meant.extend(key.with_name(name).zip(LeaseId::new(id).ok()));
                }
            }
        }
    }
    meant
}

/// Returns the key with `+` for each space, or else with a space for each `+`. A form encoder writes
/// the one for the other.
fn twin(key: &LockKey) -> Option<LockKey> {
    let name = key.name();
    if name.contains(' ') {
        key.with_name(&name.replace(' ', "+"))
    } else if name.contains('+') {
        key.with_name(&name.replace('+', " "))
    } else {
        None
    }
}

fn may_read(client: &Client, key: &LockKey) -> bool {
    let mut actions = [Action::Acquire, Action::Inspect].into_iter();
    actions.any(|action| client.caller.is_allowed(action, key))
}

impl LockService {
    /// Fails if the key has a guessed action, and the lease holds the lock that is meant.
    pub(super) async fn check_guessed_action(
        &self,
        client: &Client,
        request: &AcquireRequest,
        permit: &mut impl Permit,
    ) -> Result<(), AcquireError> {
        for (meant, lease) in meant_leases(request) {
            if !may_read(client, &meant) {
                continue;
            }
            permit.take().await;
            if self.engine.cluster.is_holder(&meant, lease.hash()).await {
                return Err(AcquireError::GuessedAction { meant });
            }
            if !request.wait.is_zero() {
                permit.give_back();
            }
        }
        Ok(())
    }

    /// Fails if another lease holds the [`twin`] of a lock that was just granted. Both callers write
    /// before they read, so at least one sees the other.
    pub(super) async fn check_twins(
        &self,
        client: &Client,
        locks: &Locks,
        lease: &Lease,
        permit: &mut impl Permit,
    ) -> Result<(), AcquireError> {
        // A retry has held its lock for a while. A newer rival is refused by its own check.
        let is_newer = |holder: &Holder| holder.ballot > Some(lease.grant.fencing_token.ballot());
        let is_rival = |holder: &Holder| {
            holder.lease != Some(lease.id.hash()) && !(lease.grant.replayed && is_newer(holder))
        };
        let twins: Vec<_> = (locks.keys().iter())
            .filter_map(|key| Some((key, twin(key).filter(|twin| may_read(client, twin))?)))
            .collect();
        if twins.is_empty() {
            return Ok(());
        }
        permit.take().await;
        let statuses = join_all(
            twins
                .iter()
                .map(|(_, twin)| self.engine.cluster.inspect(twin)),
        )
        .await;
        for ((key, twin), status) in twins.into_iter().zip(statuses) {
            let status = status?;
            if status.holders().any(is_rival) {
                let key = key.clone();
                return Err(AcquireError::TwinHeld { key, twin });
            }
            if status == LockStatus::Contended && !lease.grant.replayed {
                return Err(AcquireError::Undecided);
            }
        }
        Ok(())
    }
}
