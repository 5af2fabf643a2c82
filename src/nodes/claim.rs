//! What gateways tell each other to serve waiting requests in order of arrival.

use std::fmt;
use std::time::Duration;

use crate::protocol::LockKey;

/// One line of a message: a gateway claims a lock for its oldest request, or withdraws that claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReport {
    pub(crate) key: LockKey,
    /// How long the request has waited, or `None` to withdraw the claim. Unlike a time of arrival,
    /// this does not depend on the clocks of the nodes.
    pub(crate) waited: Option<Duration>,
    /// Whether the request of the previous claim has left, so that the lock may have changed hands.
    pub(crate) has_advanced: bool,
}

impl ClaimReport {
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split('\t');
        Some(Self {
            key: LockKey::stored(fields.next()?).ok()?,
            waited: match fields.next()? {
                "-" => None,
                ms => Some(Duration::from_millis(ms.parse().ok()?)),
            },
            has_advanced: fields.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for ClaimReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            waited,
            has_advanced,
        } = self;
        match waited {
            Some(waited) => write!(f, "{key}\t{}\t{has_advanced}", waited.as_millis()),
            None => write!(f, "{key}\t-\t{has_advanced}"),
        }
    }
}
