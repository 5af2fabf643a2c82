//! The locks that a stopped embedded node still has when its gateway starts on Redis.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use super::file;
use crate::protocol::reconfigure::EmbeddedUse;

/// Locks that the Redis nodes do not know. The gateway grants none until they have expired.
#[derive(Clone)]
pub(crate) struct LeftLocks {
    path: PathBuf,
    until: Instant,
}

impl LeftLocks {
    /// Returns the held locks of the node in `data_dir`, unless a gateway has it open, or has used
    /// Redis since.
    pub(crate) fn find(data_dir: &Path, max_ttl: Duration) -> Option<Self> {
        let EmbeddedUse::Idle { time: idle, .. } = file::last_use(data_dir, max_ttl)? else {
            return None;
        };
        let (state, clock) = file::load_copy(data_dir)?;
        // A lock is still held in the millisecond of its expiry.
        let end = Duration::from_millis(state.last_lock_expiry_ms()? + 1);
        let left_at = |us| end.saturating_sub(Duration::from_micros(us));
        let longest = left_at(state.high_water_us()).max(max_ttl);
        Some(Self {
            path: file::path_in(data_dir),
            until: Instant::now() + wait(left_at(clock.now_us()), idle, longest)?,
        })
    }

    /// Returns the time until the last lock expires, or `None` if it has, or if
    /// `redlockd reconfigure` has moved the locks to Redis.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        let left = self.until.checked_duration_since(Instant::now())?;
        file::moved_marker(&self.path).is_none().then_some(left)
    }
}

/// Returns how long to wait for locks that have this time `left` by the node's clock. That clock
/// stands still after a reboot, so a file that has been `idle` for the `longest` lease needs no wait.
fn wait(left: Duration, idle: Duration, longest: Duration) -> Option<Duration> {
    (idle < longest && !left.is_zero()).then_some(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_locks_that_may_still_be_held_are_awaited() {
        let [none, short, long] = [0, 30, 300].map(Duration::from_secs);
        assert_eq!(wait(short, short, long), Some(short));
        assert_eq!(wait(none, short, long), None);
        assert_eq!(wait(short, long, long), None);
    }
}
