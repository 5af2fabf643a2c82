//! The options of an acquire, and the three ways to hold a lock: a guard, `run` and `lead`.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rand::distr::{Alphanumeric, SampleString};
use reqwest::Method;
use tracing::warn;

use crate::api::{self, Call};
use crate::clock::Moment;
use crate::driver::{Calls, Driver, SharedMachine};
use crate::hand_over::{LastExtend, exclusion, parse_lease_id};
use crate::machine::{Caller, Machine, Timing};
use crate::work::hold;
use crate::{Client, Error, Guard, Lease, Loss, Outage, Resource};

const DEFAULT_TTL: Duration = Duration::from_secs(30);
const MAX_DEFAULT_GRACE: Duration = Duration::from_secs(5);
/// 22 letters and digits hold 130 random bits.
const LEASE_ID_LENGTH: usize = 22;
/// The delay before `lead` retries a failed acquire.
const LEAD_RETRY: Duration = Duration::from_secs(1);
/// The delay before a takeover reads its slot again.
const SLOT_RETRY: Duration = Duration::from_millis(250);

/// A request for a lock, made by [`Client::lock`]. Await it to get a [`Guard`].
///
/// By default it waits until it has the lock, and retries while gateways fail. It gives up with
/// [`Error::Unavailable`] only if no gateway responds to any request of the client at the start,
/// because the address is then probably wrong.
///
/// Dropping the future cancels the acquire, and releases a lease that was granted at that moment.
///
/// ```
/// # use std::time::Duration;
/// # #[tokio::main] async fn main() -> Result<(), redlockd_client::Error> {
/// # let client = redlockd_client::Client::from_env()?;
/// let guard = client
///     .lock("docs/options")
///     .ttl(Duration::from_secs(10))
///     .wait(Duration::from_secs(60))
///     .metadata("build", "1234")
///     .await?;
/// guard.release().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "nothing is acquired until the request is awaited"]
pub struct Lock {
    client: Client,
    keys: Keys,
    ttl: Option<Duration>,
    wait: Option<Duration>,
    grace: Option<Duration>,
    max_lifetime: Option<Duration>,
    /// The options that only the gateway needs.
    options: BTreeMap<String, String>,
    on_wait: Option<Arc<OnWait>>,
    source: Source,
    caller: Caller,
}

/// Where the lease comes from. The strings are the ids of existing leases.
#[derive(Clone, PartialEq, Eq)]
enum Source {
    Acquire,
    Adopt(String),
    TakeOver(String),
}

type OnWait = dyn Fn(&Error) + Send + Sync;

#[derive(Clone, Debug)]
pub(crate) enum Keys {
    One(String),
    Set(Vec<String>),
}

impl Lock {
    pub(crate) fn new(client: Client, keys: Keys) -> Self {
        let owner = client.0.owner.clone();
        Self {
            client,
            keys,
            ttl: None,
            wait: None,
            grace: None,
            max_lifetime: None,
            options: BTreeMap::from_iter(owner.map(|owner| ("owner".to_owned(), owner))),
            on_wait: None,
            source: Source::Acquire,
            caller: Caller::Plain,
        }
    }

    /// Sets how long the lock stays held if this process dies. The default is 30 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Gives up after this time, with [`Error::Locked`] or [`Error::Unavailable`].
    pub fn wait(mut self, limit: Duration) -> Self {
        self.wait = Some(limit);
        self
    }

    /// Tries once instead of waiting for the lock.
    pub fn no_wait(self) -> Self {
        self.wait(Duration::ZERO)
    }

    /// Shares the lock with other callers that use this option. A caller without it gets the lock
    /// alone.
    pub fn shared(self) -> Self {
        self.option("mode", "shared")
    }

    /// Takes one of `limit` slots of the semaphore with this key, instead of the lock. All callers
    /// must use the same limit.
    pub fn slots(self, limit: u16) -> Self {
        self.option("limit", limit.to_string())
    }

    /// Sets the label that other callers see. The default is the name of the API token or of the
    /// client certificate, and without either the host name.
    pub fn owner(self, label: impl Into<String>) -> Self {
        self.option("owner", label)
    }

    /// Adds an entry to the metadata that other callers see. It must not contain secrets.
    pub fn metadata(self, name: &str, value: impl Into<String>) -> Self {
        self.option(&format!("metadata[{name}]"), value)
    }

    /// Ends the lease after this time, however often it is renewed, so that work that hangs cannot
    /// keep the lock. It must be at least the TTL, whose default it lowers if necessary.
    pub fn max_lifetime(mut self, limit: Duration) -> Self {
        self.max_lifetime = Some(limit);
        self.option("max_lifetime", api::duration(limit))
    }

    /// Keeps the lock reserved for at least this time, even if it is released earlier. A job that
    /// several machines start at slightly different times then runs once.
    pub fn min_hold(self, minimum: Duration) -> Self {
        self.option("min_hold", api::duration(minimum))
    }

    /// Keeps the lock reserved for this time after a lease that expired without a release.
    pub fn lock_delay(self, delay: Duration) -> Self {
        self.option("lock_delay", api::duration(delay))
    }

    /// Sets the grace period: how long before its expiry the lease counts as lost, so that the work
    /// has time to stop. The default is a sixth of the TTL, at most 5 s. It can be two thirds of
    /// the TTL at most.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Calls `report` with the reason whenever the acquire has to keep waiting: [`Error::Locked`]
    /// or [`Error::Unavailable`].
    pub fn on_wait(mut self, report: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_wait = Some(Arc::new(report));
        self
    }

    /// Holds the existing lease with this [id](Lease::id) instead of acquiring one. If that lease
    /// has ended, the result is [`Error::Lost`].
    ///
    /// Renewals keep at least the TTL left, and never shorten the lease. The guard never releases
    /// it: use [`Client::release`]. Guards that share a lease do not exclude each other.
    ///
    /// [`Self::wait`] limits the retries while gateways fail, and [`Self::slots`] selects the
    /// semaphore. Options that describe a new lease, such as its owner, have no effect.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), redlockd_client::Error> {
    /// # let client = redlockd_client::Client::from_env()?;
    /// let first = client.lock("docs/adopt").await?;
    /// let (id, token) = (first.id().to_owned(), first.fencing_token());
    /// first.abandon();
    ///
    /// let second = client.lock("docs/adopt").adopt(&id).await?;
    /// assert_eq!(second.fencing_token(), token);
    /// drop(second);
    /// assert!(client.release("docs/adopt", &id).await?);
    /// # Ok(()) }
    /// ```
    pub fn adopt(mut self, lease_id: impl Into<String>) -> Self {
        self.source = Source::Adopt(lease_id.into());
        self
    }

    /// Takes over the lease with this id, from [`Lease::hand_over`] or `redlockd lock --keep`.
    ///
    /// It works like [`Self::adopt`], but the guard releases the lease like any other. A takeover
    /// that fails or is cancelled releases nothing. With [`Self::slots`], it needs the permission
    /// `inspect`, to read the number of the slot. A lease is one term, so [`Self::lead`] does the
    /// same as [`Self::run`].
    ///
    /// While another taker of the same id works, it waits for that one, and fails with
    /// [`Error::Locked`] when [`Self::wait`] is over. Without the permission `acquire`, takers do
    /// not exclude each other. Nor does a taker exclude [`Self::adopt`], curl or
    /// `redlockd lock --lease-id`. A takeover inside the work of a taker of that id waits for itself.
    ///
    /// A lease that runs out for lack of renewals is not released, because another taker may have
    /// continued it. A takeover cannot check the kind of lock: a reader's lease still excludes no
    /// readers, and one key of a set renews and releases only that key.
    ///
    /// ```
    /// # use redlockd_client::{Client, Error, State};
    /// # #[tokio::main] async fn main() -> Result<(), Error> {
    /// # let client = Client::from_env()?;
    /// let giver = client.lock("docs/take_over").await?;
    /// let id = giver.hand_over().await?;
    ///
    /// let taker = client.lock("docs/take_over").take_over(id).await?;
    /// assert_eq!(taker.check()?, giver.fencing_token());
    /// taker.release().await?;
    /// assert_eq!(client.get("docs/take_over").await?.state, State::Free);
    /// # Ok(()) }
    /// ```
    pub fn take_over(mut self, lease_id: impl Into<String>) -> Self {
        self.source = Source::TakeOver(lease_id.into());
        self
    }

    /// Acquires the lock, runs `work`, and releases the lock. If the lock is lost, the future of
    /// `work` is dropped, and the result is [`Error::Lost`].
    ///
    /// An error of `work` takes precedence. If `work` succeeds and the release shows that the lock
    /// had been taken, the result is [`Error::Lost`] too. Any other failure of the release is only
    /// logged.
    ///
    /// Threads and tasks that `work` starts are not cancelled with it. Give each a clone of the
    /// [`Lease`]: after a cancellation its check fails, and the lock is released only when the last
    /// clone is dropped, or else expires.
    pub async fn run<T, E, F>(self, work: impl FnOnce(Lease) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let (result, loss) = hold(self.acquire().await?, work).await;
        match (result, loss) {
            (Ok(Err(error)), _) => Err(error),
            (Err(loss), _) | (_, Some(loss)) => Err(loss.into()),
            (Ok(Ok(value)), None) => Ok(value),
        }
    }

    /// Runs `work` whenever this process is the leader, which is the holder of the lock.
    ///
    /// If the lock is lost, the future of `work` is dropped, and `lead` waits for the lock again.
    /// It does the same if `work` returns after an operator has asked for the lock. Otherwise it
    /// returns the result of `work`. While no gateway responds, it logs why and keeps trying.
    ///
    /// It fails if the first acquire is refused, cannot obtain the API token or does not trust a
    /// certificate, or if a lease from [`Self::adopt`] is lost. [`Self::wait`] only limits how long
    /// it retries the first acquire while no gateway responds.
    ///
    /// `work` is called for each term, so clone what it needs before its `async move` block.
    ///
    /// ```
    /// # use redlockd_client::{Client, Error};
    /// # async fn import_next(_: u64) -> bool { false }
    /// # #[tokio::main] async fn main() -> Result<(), Error> {
    /// # let client = Client::from_env()?;
    /// client
    ///     .lock("docs/leader")
    ///     .lead(|lease| async move {
    ///         while lease.release_request().is_none() && import_next(lease.check()?).await {}
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    pub async fn lead<T, E, F>(mut self, mut work: impl FnMut(Lease) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        if let Source::TakeOver(_) = self.source {
            // A late release of the first term would end a second one, which has the same id.
            return self.run(work).await;
        }
        self.client.0.gateways.record_leader();
        self.caller = Caller::Leader;
        let deadline = self.wait.take().map(|wait| Moment::now() + wait);
        let may_retry = |cause: Outage| match deadline {
            Some(deadline) => Moment::now() + LEAD_RETRY < deadline,
            None => !cause.is_misconfiguration(),
        };
        let mut guard = loop {
            match self.acquire().await {
                Err(error @ Error::Unavailable { cause, .. }) if may_retry(cause) => {
                    warn!(keys = ?self.keys, %error, "cannot acquire the lock")
                }
                result => break result?,
            }
            tokio::time::sleep(LEAD_RETRY).await;
        };
        loop {
            let lease = guard.lease();
            match hold(guard, &mut work).await {
                (Ok(result), None) if lease.release_request().is_none() => return result,
                // `E` need not be printable.
                (Ok(Err(_)), _) => {
                    warn!(keys = ?lease.keys(), "the work has failed, and this process no longer leads")
                }
                _ => warn!(keys = ?lease.keys(), "this process no longer leads"),
            }
            // Threads of the last term may still be running.
            lease.ended().await;
            guard = loop {
                match self.acquire().await {
                    Ok(guard) => break guard,
                    Err(error) if self.source != Source::Acquire => return Err(error.into()),
                    Err(error) => warn!(keys = ?lease.keys(), %error, "cannot acquire the lock"),
                }
                tokio::time::sleep(LEAD_RETRY).await;
            };
        }
    }

    fn option(mut self, name: &str, value: impl Into<String>) -> Self {
        self.options.insert(name.to_owned(), value.into());
        self
    }

    async fn acquire(&self) -> Result<Guard, Error> {
        match &self.source {
            Source::Acquire => self.obtain(new_lease_id()?).await,
            Source::Adopt(id) => self.obtain(id.clone()).await,
            Source::TakeOver(id) => Box::pin(self.take_over_alone(parse_lease_id(id)?)).await,
        }
    }

    /// Waits until no other taker of a lease works, and continues the lease.
    async fn take_over_alone(&self, lease_id: String) -> Result<Guard, Error> {
        let began = Moment::now();
        let exclusion = self.exclude_other_takers(&lease_id).await?;
        let mut taker = self.clone();
        let waited = Moment::now() - began;
        taker.wait = self.wait.map(|wait| wait.saturating_sub(waited));
        let result = taker.obtain(lease_id).await;
        match (&result, exclusion) {
            (Ok(guard), Some(exclusion)) => guard.driver.machine.set_exclusion(exclusion.driver),
            (Err(Error::Lost { .. } | Error::Refused { .. }), Some(exclusion)) => {
                let _ = exclusion.release().await;
            }
            _ => {}
        }
        result
    }

    /// Returns `None` if the lock is refused, as without the permission `acquire` or without room
    /// for another lock.
    async fn exclude_other_takers(&self, lease_id: &str) -> Result<Option<Guard>, Error> {
        let first_key = match &self.keys {
            Keys::One(key) => Some(key),
            Keys::Set(keys) => keys.iter().min(),
        };
        let Some(first_key) = first_key else {
            return Ok(None);
        };
        let (key, ttl) = exclusion(first_key, lease_id, self.lease_ttl());
        let mut lock = self.client.lock(key).ttl(ttl);
        (lock.wait, lock.on_wait) = (self.wait, self.on_wait.clone());
        lock.caller = Caller::Taker;
        match lock.obtain(new_lease_id()?).await {
            Err(Error::Refused { .. } | Error::Invalid(_)) => Ok(None),
            Err(error) if error.lacks_room() => Ok(None),
            result => result.map(Some),
        }
    }

    async fn obtain(&self, lease_id: String) -> Result<Guard, Error> {
        let gateways = &self.client.0.gateways;
        let (first, count) = (gateways.preferred(), gateways.urls().len());
        let began = Moment::now();
        let mut machine = Machine::new(began, self.timing()?, self.wait, first, count);
        machine.set_caller(self.caller);
        if self.options.contains_key("mode") {
            machine.share();
        }
        if self.source != Source::Acquire {
            machine.adopt();
        }
        let calls = self.calls(&lease_id)?;
        let last_extend = LastExtend {
            gateways: Arc::clone(gateways),
            call: calls.extend.clone(),
        };
        let mut driver = Driver::spawn(self.client.clone(), machine, calls)?;
        let mut changes = driver.machine.subscribe();
        let mut reported = None;
        loop {
            let (grant, obstacle) = driver
                .machine
                .read(|machine, _| (machine.grant.clone(), machine.obstacle.clone()));
            if let Some(mut grant) = grant {
                if let Source::TakeOver(_) = self.source {
                    grant.slot = self
                        .slot_of(grant.fencing_token, &driver.machine, began)
                        .await?;
                    // No await may follow, or a cancelled takeover would release the lease.
                    driver.machine.command(Machine::take_over)?;
                }
                let lease = Lease::new(lease_id, grant, last_extend, Arc::clone(&driver.machine));
                return Ok(Guard { lease, driver });
            }
            if let (Some((request, error)), Some(report)) = (obstacle, &self.on_wait)
                && reported.replace(request) != Some(request)
            {
                report(&error);
            }
            // Do not await the release of a possible grant: it goes to the gateways that have just
            // timed out.
            if let Err(error) = driver.machine.read(Machine::check)
                && error.outage() == Some(Outage::Timeout)
            {
                return Err(error);
            }
            tokio::select! {
                _ = changes.changed() => {}
                result = driver.join() => {
                    return Err(result.expect_err("only a failure ends a machine without a guard"));
                }
            }
        }
    }

    /// Reads the number of a lease's slot, which the response to an extend does not have.
    /// Retries while the wait and the lease last.
    async fn slot_of(
        &self,
        fencing_token: u64,
        machine: &SharedMachine,
        began: Moment,
    ) -> Result<Option<u16>, Error> {
        let (Keys::One(key), true) = (&self.keys, self.options.contains_key("limit")) else {
            return Ok(None);
        };
        let may_retry = || self.wait.is_none_or(|wait| Moment::now() < began + wait);
        let holders = loop {
            match self.client.get(Resource::Semaphore(key)).await {
                Err(Error::Unavailable { .. })
                    if may_retry() && machine.read(Machine::check).is_ok() =>
                {
                    tokio::time::sleep(SLOT_RETRY).await;
                }
                status => break status?.holders,
            }
        };
        holders
            .iter()
            .find(|holder| holder.fencing_token == Some(fencing_token))
            .map(|holder| holder.slot)
            .ok_or_else(|| Error::lost(Loss::Ended, "the semaphore does not show the lease"))
    }

    fn lease_ttl(&self) -> Duration {
        let limit = self.max_lifetime.filter(|_| self.source == Source::Acquire);
        self.ttl
            .unwrap_or(limit.map_or(DEFAULT_TTL, |limit| limit.min(DEFAULT_TTL)))
    }

    fn timing(&self) -> Result<Timing, Error> {
        let ttl = self.lease_ttl();
        let grace = self.grace.unwrap_or((ttl / 6).min(MAX_DEFAULT_GRACE));
        if grace > ttl / 3 * 2 {
            return Err(Error::Invalid(format!(
                "grace: {grace:?} leaves no time to renew a lease of {ttl:?}; use two thirds of the TTL at most"
            )));
        }
        Ok(Timing {
            ttl,
            grace,
            max_lifetime: self.max_lifetime.filter(|_| self.source == Source::Acquire),
            jitter: rand::random_range(0.5..1.5),
        })
    }

    fn calls(&self, lease_id: &str) -> Result<Calls, Error> {
        let call = |method| {
            let call = match &self.keys {
                Keys::One(key) if self.options.contains_key("limit") => {
                    Call::to(method, Resource::Semaphore(key))?
                }
                Keys::One(key) => Call::to(method, Resource::Lock(key))?,
                Keys::Set(keys) => {
                    let call = Call::new(method, "locks");
                    keys.iter().fold(call, |call, key| call.option("key", key))
                }
            };
            call.lease_id(lease_id)
        };
        let ttl = api::duration(self.lease_ttl());
        let mut acquire = call(Method::POST)?.option("ttl", &ttl);
        acquire.query.extend(self.options.clone());
        acquire.will_wait = self.options.contains_key("limit");
        Ok(Calls {
            acquire,
            extend: call(Method::PUT)?.option("ttl", ttl),
            release: call(Method::DELETE)?,
        })
    }
}

/// Returns a random lease id. Forked processes inherit the state of the generator, so without a new
/// seed they would draw the same id, and all hold the lock.
fn new_lease_id() -> Result<String, Error> {
    let mut generator = rand::rng();
    let invalid = |error| Error::Invalid(format!("cannot generate a lease id: {error}"));
    generator.reseed().map_err(invalid)?;
    Ok(Alphanumeric.sample_string(&mut generator, LEASE_ID_LENGTH))
}

impl IntoFuture for Lock {
    type Output = Result<Guard, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.acquire().await })
    }
}

/// Leaves out the id of an existing lease.
impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock")
            .field("keys", &self.keys)
            .field("ttl", &self.lease_ttl())
            .field("wait", &self.wait)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
