//! What gateways tell each other to serve waiting requests in order of arrival.

use std::fmt;
use std::time::Duration;

use crate::protocol::LockKey;
use crate::protocol::order::Demand;

/// One line of a message: a gateway claims a lock for its oldest request, or withdraws that claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReport {
    pub(crate) key: LockKey,
    /// How long the request has waited, or `None` to withdraw the claim. Unlike a time of arrival,
    /// this does not depend on the clocks of the nodes.
    pub(crate) waited: Option<Duration>,
    /// Whether the first request or the oldest writer of the previous claim has left, so that the
    /// lock may have changed hands.
    pub(crate) has_advanced: bool,
    pub(crate) demand: Demand,
    /// Whether the queue has been granted something since its previous report.
    pub(crate) has_granted: bool,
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
            demand: parse_demand(fields.next()?)?,
            has_granted: fields.next() == Some("granted"),
        })
    }
}

fn parse_demand(field: &str) -> Option<Demand> {
    match field.split_once(' ') {
        Some(("exclusive", ms)) => Some(Demand::Exclusive(Duration::from_millis(ms.parse().ok()?))),
        Some(("slots", count)) => Some(Demand::Slots(count.parse().ok()?)),
        _ => (field == "shared").then_some(Demand::Shared),
    }
}

impl fmt::Display for ClaimReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            waited,
            has_advanced,
            demand,
            has_granted,
        } = self;
        match waited {
            Some(waited) => write!(f, "{key}\t{}\t{has_advanced}", waited.as_millis())?,
            None => write!(f, "{key}\t-\t{has_advanced}")?,
        }
        match *demand {
            Demand::Exclusive(later) => write!(f, "\texclusive {}", later.as_millis()),
            Demand::Shared => write!(f, "\tshared"),
            Demand::Slots(count) => write!(f, "\tslots {count}"),
        }?;
        if *has_granted {
            write!(f, "\tgranted")?;
        }
        Ok(())
    }
}
