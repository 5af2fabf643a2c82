//! Decides whether the clocks of the nodes were set forward, and how long new grants pause then.
//!
//! Such a step ends leases on the nodes while their holders still work. The offsets here are those
//! of a node's clock from the gateway's monotonic clock, in microseconds.

use std::time::Duration;

use super::lease::DRIFT_SHARE;
use super::node::Agreement;

/// Smaller steps are ignored. Corrections of this size are ordinary, also backwards.
const SMALLEST_STEP_US: i64 = Agreement::STEP_BACK.as_micros() as i64;
/// The holders of other gateways are assumed to stop within this time. Our clients learn of a loss
/// when their long poll ends, after at most 50 s.
const USUAL_TTL: Duration = Duration::from_secs(60);
/// The default `max_ttl`. A longer pause would stop all grants for hours on a machine that was
/// only frozen, because released leases count too.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Returns whether a node's clock has jumped forward. Its offset was at most `earlier_us`, and is at
/// least `later_us` after `elapsed`.
pub(crate) fn has_jumped(earlier_us: i64, later_us: i64, elapsed: Duration) -> bool {
    let drift_us = (elapsed / DRIFT_SHARE).as_micros() as i64;
    later_us - earlier_us - drift_us > SMALLEST_STEP_US
}

/// Returns the step of the cluster's time, if the jump of a node has moved the median so far.
pub(crate) fn step(moved_us: i64) -> Option<Duration> {
    (moved_us > SMALLEST_STEP_US).then(|| Duration::from_micros(moved_us as u64))
}

/// Returns for how long no lease is granted after a step. The last lease that this gateway has
/// granted or extended is valid for `leased_for`.
///
/// A virtual machine that was frozen for hours looks like a step, but is usually idle. So the pause
/// ends when the known leases do.
pub(crate) fn pause(step: Duration, leased_for: Duration, max_ttl: Duration) -> Duration {
    let needed = leased_for.clamp(USUAL_TTL, LONGEST_PAUSE);
    needed.min(step).min(max_ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_and_small_corrections_are_no_jump() {
        let [moment, minute] = [0, 60].map(Duration::from_secs);
        assert!(!has_jumped(7, 250_007, moment) && has_jumped(7, 250_008, moment));
        assert!(!has_jumped(0, 850_000, minute) && has_jumped(0, 850_001, minute));
        assert!(!has_jumped(0, -60_000_000, moment));
        assert_eq!([step(-1), step(250_000)], [None, None]);
        assert_eq!(step(60_000_000), Some(minute));
    }

    #[test]
    fn a_pause_ends_with_the_step_the_known_leases_max_ttl_or_after_five_minutes() {
        for (seconds, expected) in [
            ([5, 240, 300], 5),
            ([3600, 240, 300], 240),
            ([3600, 0, 300], 60),
            ([45, 0, 300], 45),
            ([28_800, 86_400, 86_400], 300),
            ([3600, 0, 10], 10),
        ] {
            let [step, leased_for, max_ttl] = seconds.map(Duration::from_secs);
            assert_eq!(pause(step, leased_for, max_ttl).as_secs(), expected);
        }
    }
}
