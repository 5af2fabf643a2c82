//! The front door of the locks. Every operation on a lock passes here, so none can miss its
//! permission check, its audit entry, its metrics or its notifications.

mod audit_entry;
mod endings;
mod error;
mod granted_lease;
mod history;
mod leases;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::auth::{Action, Caller, CallerId, CallerLimit, FairShare};
use crate::engine::{
    Change, Engine, Feed, ForceError, ListError, LockPage, NodeView, Notice, Observer, Waiter,
    Watch,
};
use crate::ops::Outcome;
use crate::ops::audit::AuditLog;
use crate::ops::metrics::Metrics;
use crate::protocol::{
    AcquireError, AcquireRequest, ErrorCode, ExtendError, Extended, FencingToken, Holder,
    KeyPrefix, LeaseId, LockKey, LockStatus, Locks, Metadata, OwnerLabel, Quorum, QuorumError,
    ReleaseError, Ttl, WaitError,
};
pub use audit_entry::AuditEntry;
pub use error::{Forbidden, OverLimit, ServiceError};
pub use granted_lease::GrantedLease;
pub use history::EarlierLease;
use leases::{LeaseTable, LeaseTerms};

/// The operations on locks, for callers with permissions. Clones share everything.
#[derive(Clone)]
pub struct LockService {
    engine: Arc<Engine>,
    audit: AuditLog,
    metrics: Arc<Metrics>,
    leases: Arc<LeaseTable>,
    /// Limits the requests of each caller that wait.
    waiters: Arc<CallerLimit>,
    /// Limits the requests of each caller for a list.
    lists: Arc<CallerLimit>,
    /// Limits the feeds of each caller.
    feeds: Arc<CallerLimit>,
    /// Limits the work of each caller at the nodes.
    share: Arc<FairShare>,
    /// Cancelled when the gateway begins to shut down. It still grants locks until load balancers
    /// have noticed.
    pub leaving: CancellationToken,
    /// Cancelled when the gateway grants no more locks.
    pub shutdown: CancellationToken,
}

/// The limits for one caller.
#[derive(Clone, Copy, Debug)]
pub struct CallerLimits {
    pub locks: usize,
    /// Requests that wait for a lock.
    pub waiters: usize,
}

/// The lists that are made for one caller at a time. The engine makes a few at a time for all, so
/// more would hold up others.
const MAX_LISTS: usize = 4;
/// The streams of events about all locks with a prefix, for one caller at a time. Each change of a
/// lock is compared with all prefixes.
const MAX_FEEDS: usize = 32;
/// The operations of a caller that ask the nodes at a time, while it is alone. Together they fill
/// one batch. One for several locks counts as their number.
const MAX_OPERATIONS: usize = 64;
/// The locks and lists that a caller reads at a time, while it is alone.
const MAX_READS: usize = 8;

/// How a lease has ended.
pub struct Ending {
    /// Released, expired or forced.
    pub how: Change,
    /// Why it was taken by force.
    pub reason: Option<String>,
}

/// How soon a holder that waits for notices sends its next request.
const BETWEEN_REQUESTS: Duration = Duration::from_millis(100);

/// The sender of a request.
#[derive(Clone)]
pub struct Client {
    /// Cancelled when the client no longer waits for the answer to an extension or a release.
    pub left: CancellationToken,
    pub caller: Caller,
    pub address: IpAddr,
    pub request_id: Option<Arc<str>>,
}

impl Client {
    /// Returns the id under which limits count this client.
    pub fn id(&self) -> CallerId {
        CallerId::of(Some(&self.caller), self.address)
    }
}

impl LockService {
    pub fn new(
        engine: Arc<Engine>,
        audit: AuditLog,
        metrics: Arc<Metrics>,
        limits: CallerLimits,
    ) -> Self {
        let shutdown = CancellationToken::new();
        Self {
            engine,
            audit,
            leases: Arc::new(LeaseTable::new(limits.locks, Arc::clone(&metrics))),
            metrics,
            waiters: Arc::new(CallerLimit::new(limits.waiters)),
            lists: Arc::new(CallerLimit::new(MAX_LISTS)),
            feeds: Arc::new(CallerLimit::new(MAX_FEEDS)),
            share: Arc::new(FairShare::new(MAX_OPERATIONS, MAX_READS)),
            leaving: shutdown.child_token(),
            shutdown,
        }
    }

    /// Grants no more locks, and ends all waits.
    pub fn close(&self) {
        self.shutdown.cancel();
        self.engine.queues.close();
    }

    /// Waits until the nodes have nothing left to do or to undo, which may take as long as a node
    /// is down.
    pub async fn settled(&self) {
        // A request whose client has left may still begin a release.
        while 0 < self.metrics.http_in_flight.get() {
            sleep(Duration::from_millis(10)).await;
        }
        self.engine.settled().await;
    }

    /// Updates the metrics that are not counted with each operation.
    pub fn update_metrics(&self) {
        self.leases.update_metrics();
        self.metrics.set_quorum(self.voting(), self.quorum());
    }

    /// Probes every node now. Otherwise its state is up to half a second old.
    pub async fn probe_nodes(&self) {
        let batchers = self.engine.nodes.batchers.iter();
        join_all(batchers.map(|batcher| batcher.probe(false))).await;
    }

    /// Returns the state of each node.
    pub fn nodes(&self) -> Vec<NodeView> {
        self.engine.nodes.views()
    }

    pub fn quorum(&self) -> Quorum {
        self.engine.nodes.quorum()
    }

    /// Returns the number of nodes that vote now.
    pub fn voting(&self) -> usize {
        self.engine.nodes.voting()
    }

    /// Returns the time of the nodes, in microseconds since 1970.
    pub fn now_us(&self) -> u64 {
        self.engine.nodes.clock.estimate_us()
    }

    /// Returns the first requests that wait for a lock in this gateway, in their order.
    pub fn waiters(&self, key: &LockKey) -> Vec<Arc<Waiter>> {
        self.engine.queues.waiters(key)
    }

    /// Acquires locks. If a connection is to hold them, the caller also needs the permission to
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
        self.check_locks(client, &request)?;
        let waits = !request.wait.is_zero();
        let _waiting = if waits {
            Some(self.count(client, &self.waiters, |max| OverLimit::Waiters { max })?)
        } else {
            None
        };
        let mut entry =
            AuditEntry::new(&self.audit, client, Action::Acquire, request.locks.clone());
        entry.owner = request.labels.owner.clone();
        // A request that waits for a lock asks the nodes only now and then.
        let _permit = if waits {
            None
        } else {
            let operations = entry.locks.keys().len();
            Some(self.share.operate(&client.id(), operations).await)
        };
        let started = Instant::now();
        let (ttl, bounds) = (request.ttl.get(), request.bounds);
        let is_new_lease = request.lease.is_none();
        let result = self.engine.acquire(request).await;
        let outcome = match &result {
            Ok(lease) => Outcome::of_grant(lease.grant.replayed),
            Err(error) => Outcome::Error(error.code()),
        };
        self.metrics.operation("acquire", outcome);
        if waits {
            let histogram = &self.metrics.wait_seconds;
            let seconds = histogram.with_label_values(&[outcome.as_str()]);
            seconds.observe(started.elapsed().as_secs_f64());
        }
        match result {
            Ok(lease) => {
                entry.fencing_token = Some(lease.grant.fencing_token);
                entry.ttl = (!lease.grant.replayed).then_some(ttl);
                self.engine.notify_changed(&entry.locks, Change::Acquired);
                let ballot = lease.grant.fencing_token.ballot();
                let terms = LeaseTerms {
                    until: started + lease.waited + ttl,
                    bounds,
                    caller: client.id(),
                    owner: entry.owner.clone(),
                    ballot: is_new_lease.then_some(ballot),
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
                entry.outcome = outcome;
                Err(ServiceError::Failed(error))
            }
        }
    }

    /// Extends a lease.
    pub async fn extend(
        &self,
        client: &Client,
        locks: &Locks,
        lease: &LeaseId,
        ttl: Ttl,
        metadata: Option<Metadata>,
    ) -> Result<Extended, ServiceError<ExtendError>> {
        self.check(client, Action::Extend, locks)?;
        let mut entry = AuditEntry::new(&self.audit, client, Action::Extend, locks.clone());
        let operations = locks.keys().len();
        let _permit = self.share.operate(&client.id(), operations).await;
        let result = self.renew(locks, lease, ttl, metadata).await;
        entry.outcome = of_extend(&result);
        if let Ok(extended) = &result {
            entry.fencing_token = Some(extended.fencing_token);
            entry.ttl = Some(ttl.get());
        }
        result.map_err(ServiceError::Failed)
    }

    /// Extends a lease that a connection holds. The caller had the permission when it acquired the
    /// lock, and the audit log has an entry for the acquire and one for the release.
    pub async fn renew(
        &self,
        locks: &Locks,
        lease: &LeaseId,
        ttl: Ttl,
        metadata: Option<Metadata>,
    ) -> Result<Extended, ExtendError> {
        let started = Instant::now();
        let result = self.engine.extend(locks, lease, ttl, metadata).await;
        self.metrics.operation("extend", of_extend(&result));
        if let Ok(extended) = &result {
            let until = started + extended.valid_for.max(ttl.get());
            self.leases.extend(locks, lease, until);
            self.engine.notify_changed(locks, Change::Extended);
        }
        result
    }

    /// Releases a lease, up to a fencing token if there is one. Returns whether it held the locks
    /// until now.
    pub async fn release(
        &self,
        client: &Client,
        locks: Locks,
        lease: LeaseId,
        token: Option<FencingToken>,
    ) -> Result<bool, ServiceError<ReleaseError>> {
        self.check(client, Action::Release, &locks)?;
        let mut entry = AuditEntry::new(&self.audit, client, Action::Release, locks);
        entry.fencing_token = token;
        let operations = entry.locks.keys().len();
        let _permit = self.share.operate(&client.id(), operations).await;
        let result = self.release_for(&mut entry, &lease).await;
        result.map_err(ServiceError::Failed)
    }

    /// Releases a lease for an audit entry that exists already. The caller must run this to its end, or
    /// the lease stays in the table.
    pub async fn release_for(
        &self,
        entry: &mut AuditEntry,
        lease: &LeaseId,
    ) -> Result<bool, ReleaseError> {
        let (locks, token) = (&entry.locks, entry.fencing_token);
        let ballot = self.leases.ballot(locks, lease);
        let releasing = self
            .engine
            .release(locks.clone(), lease.clone(), token, ballot);
        let result = releasing.await;
        if result == Ok(true) {
            self.leases.end(locks, lease);
        }
        // If the lease held nothing, an earlier release may have ended it whose answer was lost.
        if result.is_ok() {
            self.engine.notify_changed(locks, Change::Released);
        }
        entry.outcome = match &result {
            Ok(was_held) => Outcome::of_release(*was_held),
            Err(error) => Outcome::Error(error.code()),
        };
        self.metrics.operation("release", entry.outcome);
        result
    }

    /// Returns how a lease has ended that no longer holds its locks, as far as this gateway knows.
    pub fn how_ended(&self, locks: &Locks, lease: &LeaseId) -> Option<Ending> {
        if let Some(how @ (Change::Released | Change::Expired)) = self.leases.ending(locks, lease) {
            return Some(Ending { how, reason: None });
        }
        // The last notice may be for earlier holders.
        let (at, notice) = self.engine.notices.of(locks)?;
        let is_old = at + endings::KEPT <= Instant::now();
        let began = self.leases.began(locks, lease);
        if !notice.is_forced || is_old || began.is_some_and(|began| at < began) {
            return None;
        }
        Some(Ending {
            how: Change::Forced,
            reason: Some(notice.reason.clone()),
        })
    }

    /// Waits until an operator tells something to the holder of this token, or until `until`. If too
    /// many requests wait, this returns at once.
    pub async fn wait_for_notice(
        &self,
        client: &Client,
        locks: &Locks,
        token: FencingToken,
        until: Instant,
    ) {
        let Some(_counted) = self.waiters.try_acquire(&client.id()) else {
            return;
        };
        let Some(_waiting) = self.engine.queues.listen() else {
            return;
        };
        // The last request of the holder may have ended just before the notice came.
        let since = Instant::now() - BETWEEN_REQUESTS;
        tokio::select! {
            _ = self.next_notice(locks, token, since) => {}
            () = self.shutdown.cancelled() => {}
            () = client.left.cancelled() => {}
            () = sleep_until(until) => {}
        }
    }

    /// Waits for a notice to the holder of this token that came after `since`.
    pub async fn next_notice(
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

    /// Returns the last notice to the holder of this token, and when it came.
    pub fn notice(&self, locks: &Locks, token: FencingToken) -> Option<(Instant, Arc<Notice>)> {
        let notice = self.engine.notices.of(locks);
        notice.filter(|(_, notice)| token.ballot() <= notice.up_to)
    }

    /// Takes a lock from its present holders. Returns whether there were any. If `asks_first`, they
    /// have until their leases would end to release it themselves.
    pub async fn force_release(
        &self,
        client: &Client,
        key: LockKey,
        reason: String,
        asks_first: bool,
    ) -> Result<bool, ServiceError<ForceError>> {
        let locks = Locks::One(key.clone());
        self.check(client, Action::Force, &locks)?;
        let mut entry = AuditEntry::new(&self.audit, client, Action::Force, locks);
        entry.reason = Some(reason.into());
        // The box keeps this large future out of releases without force.
        let result = Box::pin(self.force(key, entry, asks_first)).await;
        result.map_err(ServiceError::Failed)
    }

    async fn force(
        &self,
        lock: LockKey,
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
        let forcing = self.engine.force_release(&lock, by, why, asks_first);
        let result = forcing.await;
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
        self.leases.end_all_of(&lock);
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

    /// Returns who holds a lock.
    pub async fn inspect(
        &self,
        client: &Client,
        key: &LockKey,
    ) -> Result<LockStatus, ServiceError<QuorumError>> {
        self.check(client, Action::Inspect, &Locks::One(key.clone()))?;
        let _permit = self.share.read(&client.id()).await;
        let result = self.engine.inspect(key).await;
        let outcome = match &result {
            Ok(LockStatus::Free) => Outcome::Free,
            Ok(LockStatus::Held(_) | LockStatus::Shared { .. }) => Outcome::Held,
            Ok(LockStatus::Contended) => Outcome::Error(ErrorCode::Contended),
            Err(error) => Outcome::Error(error.code()),
        };
        self.metrics.operation("inspect", outcome);
        result.map_err(ServiceError::Failed)
    }

    /// Returns the last leases of a lock that ended in this gateway, for a caller that may inspect
    /// it. The latest comes first.
    pub fn earlier_leases(&self, key: &LockKey) -> Vec<EarlierLease> {
        self.leases.history.of(key)
    }

    /// Starts to watch a lock.
    pub fn watch(&self, client: &Client, key: &LockKey) -> Result<Watch, Forbidden> {
        self.check(client, Action::Inspect, &Locks::One(key.clone()))?;
        Ok(self.engine.watch(key))
    }

    /// Counts a request that waits until a lock is free.
    pub fn observe(
        &self,
        client: &Client,
    ) -> Result<(Observer, OwnedSemaphorePermit), ServiceError<WaitError>> {
        let waiting = self.count(client, &self.waiters, |max| OverLimit::Waiters { max })?;
        let observer = self.engine.queues.observe();
        let observer = observer.inspect_err(|error| self.count_limit(*error));
        Ok((observer.map_err(ServiceError::Failed)?, waiting))
    }

    /// Returns a page of the held locks, or semaphores, and a permit to keep until it is sent. The
    /// caller may list all with this prefix, or nothing.
    pub async fn list(
        &self,
        client: &Client,
        prefix: &KeyPrefix,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<(LockPage, OwnedSemaphorePermit), ServiceError<ListError>> {
        self.check_list(client, prefix)?;
        let permit = self.count(client, &self.lists, |max| OverLimit::Lists { max })?;
        let _read = self.share.read(&client.id()).await;
        let page = self.engine.list(prefix, cursor, limit).await;
        Ok((page.map_err(ServiceError::Failed)?, permit))
    }

    /// Starts to watch all locks, or semaphores, with this prefix.
    pub fn feed(
        &self,
        client: &Client,
        prefix: KeyPrefix,
    ) -> Result<(Feed, OwnedSemaphorePermit), ServiceError<ListError>> {
        self.check_list(client, &prefix)?;
        let feeding = self.count(client, &self.feeds, |max| OverLimit::Feeds { max })?;
        Ok((self.engine.feed(prefix), feeding))
    }

    fn check_list(&self, client: &Client, prefix: &KeyPrefix) -> Result<(), Forbidden> {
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

    /// Checks the permission for all locks. A refusal is in the audit log, except for an
    /// inspection.
    fn check(&self, client: &Client, action: Action, locks: &Locks) -> Result<(), Forbidden> {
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

    /// Checks whether the caller may hold the requested locks as well.
    fn check_locks(&self, client: &Client, request: &AcquireRequest) -> Result<(), OverLimit> {
        let (locks, lease) = (&request.locks, request.lease.as_ref());
        let checked = self.leases.check(&client.id(), locks, lease);
        checked.map_err(|max| self.refused(OverLimit::Locks { max }))
    }

    /// Counts a request of the caller until the permit is dropped.
    fn count(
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

    fn count_limit(&self, error: WaitError) {
        if error != WaitError::ShuttingDown {
            self.metrics.limit_hit("waiters");
        }
    }
}

fn of_extend(result: &Result<Extended, ExtendError>) -> Outcome {
    match result {
        Ok(_) => Outcome::Extended,
        Err(error) => Outcome::Error(error.code()),
    }
}

/// Returns what a key names, for texts.
pub fn kind(key: &LockKey) -> &'static str {
    if key.is_semaphore() {
        "semaphore"
    } else {
        "lock"
    }
}
