//! Runs work under a lock. Cancelling its future does not stop the threads and tasks that it has
//! started, so their clones of the [`Lease`] keep the lock from being released.

use std::sync::{Arc, Mutex};

use crate::background::lock;
use crate::driver::SharedDriver;
use crate::machine::Machine;
use crate::{Error, Guard, Lease};

/// Runs `work` until it ends or the lock is lost, and releases the lock. Returns the output of
/// `work` or the loss that cancelled it, and a loss that the release has found.
pub(crate) async fn hold<F: Future>(
    Guard { lease, driver }: Guard,
    work: impl FnOnce(Lease) -> F,
) -> (Result<F::Output, Error>, Option<Error>) {
    let holding = Holding {
        driver: Arc::new(Mutex::new(Some(driver))),
        lease: lease.clone(),
    };
    let result = tokio::select! {
        biased;
        loss = lease.lost() => Err(loss),
        output = async { work(lease.keeping(&holding.driver)).await } => Ok(output),
    };
    if result.is_err() && holding.has_clones() {
        return (result, None);
    }
    let driver = lock(&holding.driver).take().expect("it is taken only here");
    let loss = Guard { lease, driver }.release().await.err();
    (
        result,
        loss.filter(|error| matches!(error, Error::Lost { .. })),
    )
}

/// The driver of unfinished work. The last owner releases the lock.
struct Holding {
    driver: SharedDriver,
    lease: Lease,
}

impl Holding {
    fn has_clones(&self) -> bool {
        Arc::strong_count(&self.driver) > 1
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        // A clone that is never dropped must not keep the lock for ever.
        if let Some(driver) = lock(&self.driver).as_ref().filter(|_| self.has_clones()) {
            driver.machine.command(Machine::cancel);
            tracing::warn!(
                keys = ?self.lease.keys(),
                expires_in = ?self.lease.expires_in(),
                "cancelled work has left a clone of its Lease; the release and a leader's next \
                 term wait until that is dropped or the lease expires"
            );
        }
    }
}
