//! The per-caller rate limit.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use governor::clock::{Clock, DefaultClock};
use governor::{DefaultKeyedRateLimiter, Quota};
use tokio::time::interval;

use super::CallerId;

/// A limit on the request rate of each caller. Clones share their state.
#[derive(Clone)]
pub(crate) struct RateLimit(Option<Arc<Limiter>>);

struct Limiter {
    requests: DefaultKeyedRateLimiter<CallerId>,
    /// The burst size: the most requests that are allowed at once.
    burst: NonZeroU32,
    extends: RateLimit,
}

/// The maximum number of tracked callers. At this number, only callers with a name are accepted.
const MAX_CALLERS: usize = 100_000;
/// How often callers whose quota has fully recovered are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

impl RateLimit {
    /// Allows `per_second` requests in each second, or any number if it is `None`. Must be called
    /// within a tokio runtime.
    pub(crate) fn new(per_second: Option<NonZeroU32>) -> Self {
        match per_second {
            None => Self(None),
            Some(per_second) => Self::with_quota(Quota::per_second(per_second)),
        }
    }

    fn with_quota(quota: Quota) -> Self {
        Self::start(quota, Self::start(quota, Self(None)))
    }

    fn start(quota: Quota, extends: Self) -> Self {
        let limiter = Arc::new(Limiter {
            requests: DefaultKeyedRateLimiter::keyed(quota),
            burst: quota.burst_size(),
            extends,
        });
        tokio::spawn(clean_up(Arc::clone(&limiter)));
        Self(Some(limiter))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the separate limit of the same size for extends, which other requests cannot use up.
    pub(crate) fn for_extends(&self) -> &Self {
        self.0.as_ref().map_or(self, |limiter| &limiter.extends)
    }

    /// Counts a request. If the caller is over its limit, fails with the time until its next
    /// request is allowed.
    pub(crate) fn check(&self, caller: &CallerId) -> Result<(), Duration> {
        self.check_n(caller, 1)
    }

    /// Counts each lock of a request after the first, which [`Self::check`] has counted, as one
    /// more request. A request for more locks than the burst size uses up the whole burst.
    pub(crate) fn count_further_locks(
        &self,
        caller: &CallerId,
        additional: u32,
    ) -> Result<(), Duration> {
        let most = self.0.as_ref().map_or(0, |limiter| limiter.burst.get() - 1);
        self.check_n(caller, additional.min(most))
    }

    fn check_n(&self, caller: &CallerId, count: u32) -> Result<(), Duration> {
        let (Some(limiter), Some(count)) = (&self.0, NonZeroU32::new(count)) else {
            return Ok(());
        };
        if matches!(caller, CallerId::Address(_)) && limiter.requests.len() >= MAX_CALLERS {
            return Err(CLEANUP_INTERVAL);
        }
        let now = DefaultClock::default().now();
        match limiter.requests.check_key_n(caller, count) {
            Ok(Err(until)) => Err(until.wait_time_from(now)),
            _ => Ok(()),
        }
    }
}

async fn clean_up(limiter: Arc<Limiter>) {
    let mut ticks = interval(CLEANUP_INTERVAL);
    loop {
        ticks.tick().await;
        limiter.requests.retain_recent();
        limiter.requests.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::limits::IdentitySource;
    use crate::protocol::OwnerLabel;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at(address: impl Into<IpAddr>) -> CallerId {
        CallerId::of_address(address.into())
    }

    fn named(identity_source: IdentitySource) -> CallerId {
        CallerId::Named(identity_source, OwnerLabel::new("worker").unwrap())
    }

    #[tokio::test]
    async fn each_address_has_its_own_limit() {
        // Two requests at once, and then one per hour, so that a slow test changes nothing.
        let quota = Quota::with_period(HOUR).unwrap();
        let limit = RateLimit::with_quota(quota.allow_burst(NonZeroU32::new(2).unwrap()));
        let check = |address: &str| limit.check(&at(address.parse::<IpAddr>().unwrap()));
        assert_eq!(check("10.0.0.1"), Ok(()));
        assert_eq!(check("::ffff:10.0.0.1"), Ok(()));
        let retry_after = check("10.0.0.1").unwrap_err();
        assert!(retry_after > HOUR / 2 && retry_after <= HOUR);
        assert_eq!(check("10.0.0.2"), Ok(()));
        assert_eq!(check("2001:db8::1"), Ok(()));
        assert_eq!(check("2001:db8::2"), Ok(()));
        assert!(check("2001:db8::3").is_err());
        assert_eq!(check("2001:db8:0:1::1"), Ok(()));
    }

    #[tokio::test]
    async fn a_request_for_several_locks_counts_as_many_requests() {
        let quota = Quota::with_period(HOUR).unwrap();
        let limit = RateLimit::with_quota(quota.allow_burst(NonZeroU32::new(8).unwrap()));
        let acquire = |source, locks: u32| {
            let caller = named(source);
            limit.check(&caller).is_ok() && limit.count_further_locks(&caller, locks - 1).is_ok()
        };
        assert!(acquire(IdentitySource::Credentials, 5));
        assert!(!acquire(IdentitySource::Credentials, 5));
        // A request for more locks than the burst size is allowed if the whole burst is available.
        assert!(acquire(IdentitySource::Issuer, 16));
        assert!(!acquire(IdentitySource::Issuer, 1));
    }

    #[tokio::test]
    async fn the_same_name_from_two_sources_has_two_limits() {
        let limit = RateLimit::with_quota(Quota::with_period(HOUR).unwrap());
        let check = |source| limit.check(&named(source)).is_ok();
        assert!(check(IdentitySource::Credentials));
        assert!(check(IdentitySource::Issuer));
        assert!(!check(IdentitySource::Credentials));
    }

    #[tokio::test]
    async fn too_many_addresses_do_not_affect_callers_with_a_name() {
        let limit = RateLimit::new(NonZeroU32::new(2));
        let caller = |n: usize| at(Ipv4Addr::from_bits(n as u32));
        assert!((0..MAX_CALLERS).all(|n| limit.check(&caller(n)).is_ok()));
        let refused = limit.check(&caller(MAX_CALLERS));
        assert_eq!(refused, Err(CLEANUP_INTERVAL));
        let worker = named(IdentitySource::Credentials);
        assert_eq!(limit.check(&worker), Ok(()));
    }

    #[tokio::test]
    async fn without_a_limit_every_request_is_allowed() {
        let limit = RateLimit::new(None);
        assert!((0..1000).all(|_| limit.check(&at([10, 0, 0, 1])).is_ok()));
    }
}
