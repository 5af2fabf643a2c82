//! A monotonic clock that keeps counting while the machine is suspended, because leases expire
//! during a suspend too.

use std::ops::{Add, Sub};
use std::time::Duration;

/// The longest sleep before the clock is read again. Timers do not advance during a suspend.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// A point in time, as the duration since an arbitrary start. Subtractions saturate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(Duration);

impl Moment {
    pub(crate) const NEVER: Self = Self(Duration::MAX);

    #[cfg(unix)]
    pub(crate) fn now() -> Self {
        use nix::time::{ClockId, clock_gettime};
        let clock = cfg_select! {
            any(target_os = "linux", target_os = "android") => ClockId::CLOCK_BOOTTIME,
            // This clock includes sleep, unlike the one behind `Instant`. So does `CLOCK_MONOTONIC`,
            // but macOS derives that one from the wall clock.
            target_vendor = "apple" => ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW),
            _ => ClockId::CLOCK_MONOTONIC,
        };
        let time = clock_gettime(clock).expect("every supported system has this clock");
        Self(time.into())
    }

    /// On Windows, `Instant` includes sleep.
    #[cfg(not(unix))]
    pub(crate) fn now() -> Self {
        use std::sync::LazyLock;
        use std::time::Instant;
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        Self(START.elapsed())
    }

    /// Sleeps until this moment, but for one second at most. Callers read the clock afterwards.
    pub(crate) async fn sleep_towards(self) {
        tokio::time::sleep(MAX_SLEEP.min(self - Self::now())).await;
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

impl Sub for Moment {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}
