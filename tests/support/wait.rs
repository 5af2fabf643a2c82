//! Waiting for a condition, with a timeout.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a test waits for a condition or a response.
///
/// The quick tests must pass on an overloaded machine. In the other test programs the timeout is
/// below the default TTL of 30 seconds, so that an expiry cannot pass for a release.
pub(super) const TIMEOUT: Duration = match env!("CARGO_CRATE_NAME").as_bytes() {
    b"it" => Duration::from_secs(120),
    _ => Duration::from_secs(20),
};
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until the condition holds. Fails the test with `what` if it does not.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    eventually(what, || condition().then_some(()));
}

/// Retries `attempt` until it returns a value. Fails the test with `what` after the timeout.
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(begun.elapsed() < TIMEOUT, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Retries an async `attempt`, like [`eventually`].
pub async fn eventually_async<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = attempt().await {
            return value;
        }
        assert!(begun.elapsed() < TIMEOUT, "{what}: not within {TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Sets a flag when it is dropped, so that threads stop even if the test has failed.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
