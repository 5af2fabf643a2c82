//! A handle that tells work whether it still holds its lock.

use std::fmt;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use crate::api::LeaseBody;
use crate::clock::Moment;
use crate::driver::{SharedDriver, SharedMachine};
use crate::hand_over::LastExtend;
use crate::machine::Machine;
use crate::{Error, ReleaseRequest};

/// The right to a lock for a limited time.
///
/// A `Lease` does not keep the lock; the [`Guard`](crate::Guard) holds it. Clones are cheap, so
/// each task that works under the lock can have one.
#[derive(Clone)]
pub struct Lease {
    grant: Arc<Grant>,
    machine: Arc<SharedMachine>,
    /// Keeps the lock of cancelled work from being released.
    _driver: Option<SharedDriver>,
}

struct Grant {
    id: String,
    keys: Vec<String>,
    fencing_token: u64,
    slot: Option<u16>,
    /// Wrapped, so that the HTTP client inside does not affect the auto traits of a lease.
    last_extend: AssertUnwindSafe<LastExtend>,
}

impl Lease {
    pub(crate) fn new(
        id: String,
        body: LeaseBody,
        last_extend: LastExtend,
        machine: Arc<SharedMachine>,
    ) -> Self {
        let grant = Arc::new(Grant {
            id,
            keys: body.key.into_iter().chain(body.keys).collect(),
            fencing_token: body.fencing_token,
            slot: body.slot,
            last_extend: AssertUnwindSafe(last_extend),
        });
        Self {
            grant,
            machine,
            _driver: None,
        }
    }

    /// Returns a handle that owns the driver together with its clones.
    pub(crate) fn keeping(&self, driver: &SharedDriver) -> Self {
        Self {
            _driver: Some(Arc::clone(driver)),
            ..self.clone()
        }
    }

    /// Waits until the lease is released or has expired.
    pub(crate) async fn ended(&self) {
        let mut changes = self.machine.subscribe();
        let released = changes.wait_for(|machine| machine.result().is_some());
        let _ = tokio::time::timeout(self.expires_in(), released).await;
    }

    /// Returns the fencing token. A later holder has a greater one, so send it with each write.
    pub fn fencing_token(&self) -> u64 {
        self.grant.fencing_token
    }

    /// Returns the number of the slot, starting at 1, if the lease is for a semaphore.
    pub fn slot(&self) -> Option<u16> {
        self.grant.slot
    }

    /// Returns the keys of the locks, sorted and as normalised by the gateway.
    pub fn keys(&self) -> &[String] {
        &self.grant.keys
    }

    /// Returns the lease id. It extends and releases the lease, so keep it secret.
    pub fn id(&self) -> &str {
        &self.grant.id
    }

    /// Gives the lease away, and returns its secret id for [`take_over`](crate::Lock::take_over).
    ///
    /// It extends the lease by its TTL, which must last until the takeover, and then stops the
    /// renewals. From then on [`Self::check`] fails, and the guard releases nothing. The work of
    /// [`run`](crate::Lock::run) is not cancelled, so it can still send the id.
    ///
    /// # Errors
    ///
    /// After an error, or if the future is dropped, nothing is given away.
    ///
    /// - [`Error::Lost`]: the lease is no longer held, or is about to end, as when an operator asks
    ///   for the lock.
    /// - [`Error::Unavailable`] or [`Error::Refused`]: the lease is still held and renewed.
    pub async fn hand_over(&self) -> Result<String, Error> {
        self.check()?;
        let extended = self.grant.last_extend.send().await;
        // First, because nothing may be cancelled after the lease is given away.
        if matches!(&extended, Ok(body) if body.release_requested.is_none()) {
            self.machine.release_exclusion().await;
        }
        self.machine
            .command(|machine, now| machine.hand_over(now, extended))?;
        Ok(self.id().to_owned())
    }

    /// Returns the fencing token while the lock is held, and [`Error::Lost`] after it was lost,
    /// released or handed over.
    ///
    /// It reads the clock and sends no request. So it is cheap, and it is correct even if the
    /// process was frozen or the runtime was blocked until now.
    pub fn check(&self) -> Result<u64, Error> {
        self.machine.read(Machine::check)?;
        Ok(self.fencing_token())
    }

    /// Completes when [`Self::check`] starts to fail, with the same error. Unless the lock is
    /// taken by force, that is one [grace period](crate::Lock::grace) before the lease expires.
    /// After [`Self::hand_over`], it completes only when the guard is gone.
    ///
    /// The future is cancel safe, and reads the clock each time it is polled. In a `biased`
    /// `select!`, put it first, and no other branch runs after the loss.
    ///
    /// ```
    /// # use redlockd_client::{Client, Error, Loss};
    /// # #[tokio::main] async fn main() -> Result<(), Error> {
    /// # let client = Client::from_env()?;
    /// let guard = client.lock("docs/lost").await?;
    /// let token = guard.lease().fencing_token();
    /// client.force_release_up_to("docs/lost", token, "maintenance", None).await?;
    ///
    /// tokio::select! {
    ///     biased;
    ///     loss = guard.lost() => assert!(matches!(loss, Error::Lost { cause: Loss::Forced, .. })),
    ///     () = std::future::pending() => unreachable!("this work never ends"),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn lost(&self) -> Error {
        let mut changes = self.machine.subscribe();
        // Use a separate timer, so that detecting the loss does not depend on the renewal task.
        let mut timer = pin!(async {
            loop {
                match self.machine.read(Machine::work_deadline) {
                    Ok(deadline) => tokio::select! {
                        _ = changes.changed() => {}
                        () = deadline.sleep_towards(), if deadline != Moment::NEVER => {}
                    },
                    Err(loss) => return loss,
                }
            }
        });
        poll_fn(|context| match self.machine.read(Machine::work_deadline) {
            Ok(_) => timer.as_mut().poll(context),
            Err(loss) => Poll::Ready(loss),
        })
        .await
    }

    /// Completes when an operator asks for the lock. The lease is not renewed after that, so
    /// finish the work and release the lock. The future is cancel safe.
    pub async fn release_requested(&self) -> ReleaseRequest {
        let mut changes = self.machine.subscribe();
        loop {
            if let Some(request) = self.release_request() {
                return request;
            }
            let _ = changes.changed().await;
        }
    }

    /// Returns the request of an operator who has asked for the lock, if there is one.
    pub fn release_request(&self) -> Option<ReleaseRequest> {
        self.machine
            .read(|machine, _| machine.release_request.clone())
    }

    /// Returns how long the last renewal keeps other callers out, unless the lock is released or
    /// taken by force. After [`Self::lost`], this is the time that remains to stop the work.
    pub fn expires_in(&self) -> Duration {
        self.machine.read(|machine, now| machine.expires_at - now)
    }
}

/// Leaves out the lease id.
impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("keys", &self.grant.keys)
            .field("fencing_token", &self.grant.fencing_token)
            .field("slot", &self.grant.slot)
            .finish_non_exhaustive()
    }
}
