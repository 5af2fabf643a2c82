//! The requests and checks that pass a lease from one process to another.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::Error;
use crate::api::{Call, LeaseBody};
use crate::background::Background;
use crate::http::{Gateways, Route};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const LEASE_ID_LENGTHS: RangeInclusive<usize> = 16..=64;
const MIN_EXCLUSION_TTL: Duration = Duration::from_secs(1);
const MAX_EXCLUSION_TTL: Duration = Duration::from_secs(10);

/// Returns the key and the TTL of the lock that keeps other takers of a lease out. After a crash,
/// it expires before that lease.
///
/// All clients derive the same key. The hash only has to hide the lease id.
///
/// A taker goes on without this lock if there is no room for it, or if it loses it: one of 10 s
/// survives an outage of 2.5 s, but none of 9 s. After other temporary errors the taker retries,
/// and does not extend the lease meanwhile, although a draining gateway still would. A client
/// cannot tell the pause after a step of the clocks from an outage, after which it needs the lock.
pub(crate) fn exclusion(first_key: &str, lease_id: &str, ttl: Duration) -> (String, Duration) {
    let digest = sha1_smol::Sha1::from(lease_id).digest().to_string();
    (
        format!("{first_key}/taken-over/{}", &digest[..16]),
        (ttl / 3).clamp(MIN_EXCLUSION_TTL, MAX_EXCLUSION_TTL),
    )
}

/// The extend that precedes a hand-over. It is sent beside the renewals, so they continue if it
/// fails or is cancelled.
pub(crate) struct LastExtend {
    pub gateways: Arc<Gateways>,
    pub call: Call,
}

impl LastExtend {
    /// Sends the extend, with one retry for each gateway.
    pub(crate) async fn send(&self) -> Result<LeaseBody, Error> {
        let (gateways, call) = (Arc::clone(&self.gateways), self.call.clone());
        let sending = async move {
            let (first, count) = (gateways.preferred(), gateways.urls().len());
            let mut retries = 0;
            loop {
                let route = Route {
                    gateway: (first + retries) % count,
                    timeout: RESPONSE_TIMEOUT,
                    needs_new_connection: retries > 0,
                };
                let (_, result) = gateways.send(&call, route).await;
                match result.map_err(|failure| failure.error) {
                    Err(Error::Unavailable { .. }) if retries < count => retries += 1,
                    result => return result,
                }
            }
        };
        Background::start()?.run(sending).await
    }
}

/// Returns a lease id without the white space around it, such as the newline of a file.
pub(crate) fn parse_lease_id(text: &str) -> Result<String, Error> {
    let id = text.trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !LEASE_ID_LENGTHS.contains(&id.len()) || !id.chars().all(is_allowed) {
        let rule = "a lease id has 16 to 64 characters from A-Z, a-z, 0-9, - and _";
        return Err(Error::Invalid(rule.into()));
    }
    Ok(id.to_owned())
}
