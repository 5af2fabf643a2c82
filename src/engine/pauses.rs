//! How long a request pauses before it asks the nodes again.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use crate::cluster::Cluster;
use crate::protocol::Holder;
use crate::protocol::delays::{EXPIRY_MARGIN, JITTER_PERCENT, RETRY, RETRY_SHARED, RETRY_TIE};

/// Returns the delay before the next attempt, unless a notification arrives first. For a held lock,
/// this is the polling interval or the time until the holder's lease ends, whichever is shorter.
/// Without a holder, it is the short delay after a tie.
pub(super) fn retry_delay(cluster: &Cluster, holder: Option<&Holder>) -> Duration {
    let spread = JITTER_PERCENT as f64 / 100.0;
    let with_jitter =
        |pause: Duration| pause.mul_f64(1.0 - spread + 2.0 * spread * jitter(cluster));
    let longest = match holder {
        Some(holder) if holder.is_shared => RETRY_SHARED,
        Some(_) => RETRY,
        None => return with_jitter(tie_delay(cluster)),
    };
    match holder.and_then(|holder| holder.left) {
        Some(left) => with_jitter(longest).min(left + with_jitter(EXPIRY_MARGIN)),
        None => with_jitter(longest),
    }
}

/// Returns the mean delay after a tie, in which the competing attempts are undone.
pub(super) fn tie_delay(cluster: &Cluster) -> Duration {
    RETRY_TIE + cluster.latency.get()
}

/// Returns a number from 0 to 1. It depends only on the cluster clock, so that simulations are
/// reproducible.
pub(super) fn jitter(cluster: &Cluster) -> f64 {
    let mut hasher = DefaultHasher::new();
    cluster.clock.estimate_us().hash(&mut hasher);
    f64::from(hasher.finish() as u32) / f64::from(u32::MAX)
}
