//! A rate limit for log messages that callers can provoke.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Limits a repeated log message to one per second.
#[derive(Default)]
pub(crate) struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    pub(crate) fn try_pass(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= Duration::from_secs(1));
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
