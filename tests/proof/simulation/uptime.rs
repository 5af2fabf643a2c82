//! The clocks of a gateway whose machine can sleep.

use std::sync::Mutex;
use std::time::Duration;

use redlockd::nodes::Uptime;
use tokio::time::Instant;

#[derive(Debug)]
pub struct Machine {
    booted: Instant,
    /// The length of all sleeps, including the present one, and when the last one ends.
    sleeps: Mutex<(Duration, Instant)>,
}

impl Machine {
    pub fn boot() -> Self {
        Self {
            booted: Instant::now(),
            sleeps: Mutex::new((Duration::ZERO, Instant::now())),
        }
    }

    /// Stops the monotonic clock for this long. Returns false if the machine sleeps already.
    pub fn suspend(&self, time: Duration) -> bool {
        let (total, wakes) = &mut *self.sleeps.lock().unwrap();
        let is_awake = *wakes <= Instant::now();
        if is_awake {
            (*total, *wakes) = (*total + time, Instant::now() + time);
        }
        is_awake
    }
}

impl Uptime for Machine {
    fn awake(&self) -> Duration {
        self.booted.elapsed() - self.asleep()
    }

    fn asleep(&self) -> Duration {
        let (total, wakes) = *self.sleeps.lock().unwrap();
        total - (wakes - Instant::now())
    }
}
