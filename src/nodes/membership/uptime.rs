//! The gateway's own clocks.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

use crate::system::since_boot;

/// How long a gateway's machine has been awake and asleep, each since some fixed moment.
pub trait Uptime: Debug + Send + Sync {
    /// Reads the monotonic clock, which stands still while the machine is suspended.
    fn awake(&self) -> Duration;

    fn asleep(&self) -> Duration;
}

/// The clocks of this machine.
#[derive(Debug)]
pub(super) struct SystemUptime {
    started: Instant,
    /// The same moment on a clock that tests cannot stop, to compare with the boot clock.
    really_started: std::time::Instant,
}

impl SystemUptime {
    pub(super) fn start() -> Self {
        Self {
            started: Instant::now(),
            really_started: std::time::Instant::now(),
        }
    }
}

impl Uptime for SystemUptime {
    fn awake(&self) -> Duration {
        self.started.elapsed()
    }

    fn asleep(&self) -> Duration {
        since_boot().saturating_sub(self.really_started.elapsed())
    }
}
