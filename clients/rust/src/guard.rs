//! Holds a lock until it is released, dropped or abandoned.

use std::fmt;
use std::mem::DropGuard;
use std::ops::Deref;

use crate::driver::Driver;
use crate::machine::Machine;
use crate::{Error, Lease};

/// Holds a lock, and renews its lease on a background thread. Dereferences to the [`Lease`].
///
/// Dropping the guard releases the lock in the background. To wait for that, call
/// [`Self::release`] or [`Client::flush`](crate::Client::flush).
///
/// ```
/// # use redlockd_client::{Client, Error, State};
/// # #[tokio::main] async fn main() -> Result<(), Error> {
/// # let client = Client::from_env()?;
/// {
///     let guard = client.lock("docs/guard").await?;
///     println!("writing with fencing token {}", guard.check()?);
/// }
/// client.flush().await;
/// assert_eq!(client.get("docs/guard").await?.state, State::Free);
/// # Ok(()) }
/// ```
#[must_use = "the lock is released when the guard is dropped"]
pub struct Guard {
    pub(crate) lease: Lease,
    pub(crate) driver: Driver,
}

impl Guard {
    /// Returns a handle for another task. The handle does not keep the lock.
    pub fn lease(&self) -> Lease {
        self.lease.clone()
    }

    /// Releases the lock, with retries for five seconds at most. If the future is dropped, the
    /// release continues in the background.
    ///
    /// # Errors
    ///
    /// - [`Error::Lost`]: the lease had ended before, so the work may have run without the lock.
    /// - [`Error::Unavailable`] or [`Error::Refused`]: the work ended in time, and the lock stays
    ///   held until its TTL ends.
    pub async fn release(mut self) -> Result<(), Error> {
        self.driver.machine.command(Machine::release);
        self.driver.join().await
    }

    /// Stops renewing the lease without releasing it, so that other callers get the lock only when
    /// it expires. Use it when work that you cannot stop may still be running.
    pub fn abandon(self) {
        self.driver.machine.command(Machine::abandon);
    }

    /// Awaits `pause`, during which the work must not run, and then renews the lease. Resume the
    /// work only if this succeeds.
    ///
    /// This is for a supervisor that is stopped together with its work, as by Ctrl-Z. Paused work
    /// needs no grace period, so the lock is lost only if the lease really expires.
    pub async fn while_paused(&mut self, pause: impl Future<Output = ()>) -> Result<(), Error> {
        self.driver.machine.command(Machine::pause);
        // Ends the pause, even if the future is dropped.
        let resume = DropGuard::new(&self.driver.machine, |machine| {
            machine.command(Machine::resume);
        });
        pause.await;
        drop(resume);
        let mut changes = self.driver.machine.subscribe();
        let _ = changes.wait_for(|machine| !machine.is_paused()).await;
        self.check().map(drop)
    }
}

impl Deref for Guard {
    type Target = Lease;

    fn deref(&self) -> &Lease {
        &self.lease
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.lease).finish()
    }
}
