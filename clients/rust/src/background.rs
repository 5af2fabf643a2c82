//! The thread on which all clients of a process send their requests and renew their leases. So a
//! lease does not depend on the caller's runtime, which may be blocked, paused or gone.

use std::io;
use std::mem::DropGuard;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;
use tracing::instrument::WithSubscriber;

use crate::Error;

/// How long an exiting thread waits for releases.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The runtime, with the id of the process that has its thread. A forked child starts its own.
static RUNTIME: Mutex<Option<(u32, Handle)>> = Mutex::new(None);
/// The number of releases that dropped guards have started.
static RELEASES: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    static AWAITS_RELEASES: AwaitsReleases = const { AwaitsReleases };
}

pub(crate) struct Background(Handle);

impl Background {
    /// Returns a handle to the thread, and starts that if necessary. Only requests call this, so
    /// that a program can build a client and then fork.
    pub(crate) fn start() -> Result<Self, Error> {
        let mut runtime = lock(&RUNTIME);
        let process = std::process::id();
        if let Some((_, handle)) = runtime.as_ref().filter(|(owner, _)| *owner == process) {
            return Ok(Self(handle.clone()));
        }
        let handle = start_runtime().map_err(|error| {
            Error::Invalid(format!(
                "cannot start the thread that renews leases: {error}"
            ))
        })?;
        *runtime = Some((process, handle.clone()));
        Ok(Self(handle))
    }

    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.0.spawn(task.with_current_subscriber())
    }

    /// Runs a task on the thread. Dropping the future cancels it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let task = self.spawn(task);
        let _abort = DropGuard::new(task.abort_handle(), |task| task.abort());
        // The runtime never stops, so the task has finished or panicked.
        let result = task.await;
        result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}

/// Starts a runtime with one worker, which never stops. In a current-thread runtime,
/// `block_in_place` in a [`TokenSource`](crate::TokenSource) would panic.
fn start_runtime() -> io::Result<Handle> {
    let build = || {
        Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("redlockd-client")
            .enable_all()
            .build()
    };
    // tokio panics if it cannot start the worker.
    let runtime = std::panic::catch_unwind(build)
        .map_err(|_| io::Error::other("the system allows no further thread"))??;
    Ok(Box::leak(Box::new(runtime)).handle().clone())
}

/// A release that no task awaits. The thread that creates this waits for it when it exits, so a
/// guard that is dropped at the end of `main` frees its lock.
pub(crate) struct PendingRelease(());

impl PendingRelease {
    pub(crate) fn new() -> Self {
        *lock(&RELEASES) += 1;
        let _ = AWAITS_RELEASES.try_with(|_| ());
        Self(())
    }
}

impl Drop for PendingRelease {
    fn drop(&mut self) {
        *lock(&RELEASES) -= 1;
        RELEASED.notify_all();
    }
}

struct AwaitsReleases;

impl Drop for AwaitsReleases {
    fn drop(&mut self) {
        drop(RELEASED.wait_timeout_while(lock(&RELEASES), EXIT_TIMEOUT, |count| *count > 0));
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
