//! Reports overload: one log line when it begins, one when it ends, and a gauge in between.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// An overload ends after one such interval without a symptom, so that it does not flap.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a request must wait to count as a sign of overload. The clients give up on a release
/// after this time.
const OVERLOADED_AFTER: Duration = Duration::from_secs(1);

/// What a request has suffered.
pub(crate) enum Symptom<'a> {
    /// It has waited for a second behind other operations of this caller.
    Delayed(&'a (dyn Display + Sync)),
    /// It has waited for a second behind the operations of all callers.
    DelayedByAll,
    /// Its connection has waited for a second behind other TLS handshakes.
    DelayedHandshake,
    /// It was refused because of `max_requests`.
    Refused,
}

pub(crate) struct Overload {
    /// The number of requests that the current overload has affected.
    affected: Mutex<u64>,
    gauge: IntGauge,
}

impl Overload {
    pub(crate) fn new(gauge: IntGauge) -> Arc<Self> {
        let affected = Mutex::default();
        Arc::new(Self { affected, gauge })
    }

    /// Waits for `queued`, and reports the symptom if that takes more than a second.
    pub(crate) async fn watch<T>(
        self: &Arc<Self>,
        symptom: Symptom<'_>,
        queued: impl Future<Output = T>,
    ) -> T {
        let mut queued = pin!(queued);
        if let Ok(output) = timeout(OVERLOADED_AFTER, &mut queued).await {
            return output;
        }
        self.report(symptom);
        queued.await
    }

    /// Begins an overload, or prolongs the current one.
    pub(crate) fn report(self: &Arc<Self>, symptom: Symptom) {
        let mut affected = self.affected.lock();
        *affected += 1;
        if *affected > 1 {
            return;
        }
        match symptom {
            Symptom::Delayed(caller) => {
                warn!(%caller, "the gateway is overloaded: requests arrive faster than the nodes respond, and have queued for a second")
            }
            Symptom::DelayedByAll => {
                warn!(
                    "the gateway is overloaded: the requests of all callers together arrive faster than the nodes respond, and have queued for a second"
                )
            }
            Symptom::DelayedHandshake => {
                warn!(
                    "the gateway is overloaded: new connections arrive faster than it can do their TLS handshakes, and have queued for a second"
                )
            }
            Symptom::Refused => {
                warn!("the gateway is overloaded: it refuses requests because of max_requests")
            }
        }
        self.gauge.set(1);
        tokio::spawn(Arc::clone(self).report_end());
    }

    async fn report_end(self: Arc<Self>) {
        let mut before = 1;
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut affected = self.affected.lock();
            if *affected == before {
                info!(
                    affected_requests = before,
                    "the gateway is no longer overloaded"
                );
                self.gauge.set(0);
                *affected = 0;
                return;
            }
            before = *affected;
        }
    }
}
