//! What gateways tell each other to serve waiting requests in order of arrival.

use std::fmt;
use std::time::Duration;

use crate::protocol::order::Demand;
use crate::protocol::reservation::WaitingSet;
use crate::protocol::{LockKey, OwnerLabel};

/// One line of a message: a gateway claims a lock for its oldest request, or withdraws that claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReport {
    pub(crate) key: LockKey,
    /// How long the request has waited, or `None` to withdraw the claim. Unlike a time of arrival,
    /// this does not depend on the clocks of the nodes.
    pub(crate) waited: Option<Duration>,
    pub(crate) advance: Advance,
    pub(crate) demand: Demand,
    /// Whether the queue has been granted something since its previous report.
    pub(crate) has_granted: bool,
    /// Whether the request has only just arrived. If it keeps waiting, a repeat soon follows.
    pub(crate) is_young: bool,
    /// The set that has reserved the lock in this queue.
    pub(crate) set: Option<WaitingSet>,
}

/// What has become of the first request or the oldest writer of the previous claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Advance {
    /// It still waits, or there was none.
    None,
    /// It has left, and the lock may have room for the next request.
    Left,
    /// It holds the lock exclusively.
    TookLock,
}

impl ClaimReport {
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split('\t');
        let key = LockKey::stored(fields.next()?).ok()?;
        let waited = match fields.next()? {
            "-" => None,
            ms => Some(Duration::from_millis(ms.parse().ok()?)),
        };
        let has_advanced = fields.next()?.parse().ok()?;
        let demand = parse_demand(fields.next()?)?;
        let has = |flag| fields.clone().any(|field| field == flag);
        Some(Self {
            key,
            waited,
            advance: match (has_advanced, has("held")) {
                (false, _) => Advance::None,
                (true, false) => Advance::Left,
                (true, true) => Advance::TookLock,
            },
            demand,
            has_granted: has("granted"),
            is_young: has("young"),
            set: fields.clone().find_map(parse_set),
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

fn parse_set(field: &str) -> Option<WaitingSet> {
    let (ms, owner) = field.strip_prefix("set ")?.split_once(' ')?;
    Some(WaitingSet {
        owner: OwnerLabel::new(owner).ok(),
        waited: Duration::from_millis(ms.parse().ok()?),
    })
}

impl fmt::Display for ClaimReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            waited,
            advance,
            demand,
            has_granted,
            is_young,
            set,
        } = self;
        let has_advanced = *advance != Advance::None;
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
        if *advance == Advance::TookLock {
            write!(f, "\theld")?;
        }
        if *is_young {
            write!(f, "\tyoung")?;
        }
        if let Some(WaitingSet { owner, waited }) = set {
            let owner = owner.as_ref().map_or("", OwnerLabel::as_str);
            write!(f, "\tset {} {owner}", waited.as_millis())?;
        }
        Ok(())
    }
}
