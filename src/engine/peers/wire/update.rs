//! What gateways tell each other so that their metrics and responses describe the whole cluster.

use std::fmt;
use std::time::Duration;

use crate::protocol::ending::LeaseEnd;
use crate::protocol::reservation::{Direction, Stretch};
use crate::protocol::{Ballot, LeaseHash, LockKey, OwnerLabel, WaiterId};

/// One line of a message. Keys, owner labels and reasons contain no control characters, so tabs
/// separate the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// The sender has released a lease that it did not grant, at this cluster time.
    Released {
        key: LockKey,
        lease: LeaseHash,
        at_us: u64,
    },
    /// A lease that the sender granted has ended.
    Ended {
        key: LockKey,
        ballot: Ballot,
        held: Duration,
        end: LeaseEnd,
        owner: Option<OwnerLabel>,
        lease: LeaseHash,
    },
    /// A request with this lease id has got its lock in the sender, after it had to wait.
    Served(WaiterId),
    /// A waiting set has renewed its reservations.
    Reserves { id: WaiterId, stretch: Stretch },
    /// A waiting set reserves its locks in this direction from now on.
    Reversed { id: WaiterId, direction: Direction },
    /// So many requests wait for the lock in the sender.
    Queue { key: LockKey, length: usize },
    /// The sender has taken the lock from this lease.
    Forced {
        key: LockKey,
        lease: LeaseHash,
        ballot: Ballot,
        reason: String,
    },
}

impl Update {
    /// Returns `None` if the line is malformed or of a kind that this version does not know.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split('\t');
        let mut field = || fields.next();
        let (kind, key) = (field()?, LockKey::stored(field()?).ok()?);
        Some(match kind {
            "released" => Self::Released {
                key,
                lease: LeaseHash::parse(field()?)?,
                at_us: field()?.parse().ok()?,
            },
            "ended" => {
                let (ballot, held_ms, end) = (field()?, field()?, field()?);
                let ends = [LeaseEnd::Released, LeaseEnd::Expired, LeaseEnd::Forced];
                Self::Ended {
                    key,
                    ballot: Ballot::from_micros(ballot.parse().ok()?),
                    held: Duration::from_millis(held_ms.parse().ok()?),
                    end: ends.into_iter().find(|known| known.as_str() == end)?,
                    owner: OwnerLabel::new(field()?).ok(),
                    lease: LeaseHash::parse(field()?)?,
                }
            }
            "forced" => Self::Forced {
                key,
                lease: LeaseHash::parse(field()?)?,
                ballot: Ballot::from_micros(field()?.parse().ok()?),
                reason: field()?.to_owned(),
            },
            "served" => Self::Served(WaiterId {
                key,
                lease: LeaseHash::parse(field()?)?,
            }),
            "reserves" => {
                let lease = LeaseHash::parse(field()?)?;
                let (locks, is_passed) = (field()?.parse().ok()?, field()?.parse().ok()?);
                let mut time = || field()?.parse().ok().map(Duration::from_millis);
                let stretch = Stretch {
                    locks,
                    is_passed,
                    since: time()?,
                    until: time()?,
                    limit: time()?,
                };
                let id = WaiterId { key, lease };
                Self::Reserves { id, stretch }
            }
            "turned" => Self::Reversed {
                id: WaiterId {
                    key,
                    lease: LeaseHash::parse(field()?)?,
                },
                direction: match field()? {
                    "sorted" => Direction::Sorted,
                    "opposite" => Direction::Opposite,
                    _ => return None,
                },
            },
            "queue" => Self::Queue {
                key,
                length: field()?.parse::<u32>().ok()? as usize,
            },
            _ => return None,
        })
    }
}

impl fmt::Display for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Released { key, lease, at_us } => write!(f, "released\t{key}\t{lease}\t{at_us}"),
            Self::Ended {
                key,
                ballot,
                held,
                end,
                owner,
                lease,
            } => {
                let (ballot, held, end) = (ballot.micros(), held.as_millis(), end.as_str());
                let owner = owner.as_ref().map_or("", OwnerLabel::as_str);
                write!(f, "ended\t{key}\t{ballot}\t{held}\t{end}\t{owner}\t{lease}")
            }
            Self::Forced {
                key,
                lease,
                ballot,
                reason,
            } => write!(f, "forced\t{key}\t{lease}\t{}\t{reason}", ballot.micros()),
            Self::Served(WaiterId { key, lease }) => write!(f, "served\t{key}\t{lease}"),
            Self::Reserves { id, stretch } => {
                let (locks, is_passed) = (stretch.locks, stretch.is_passed);
                write!(
                    f,
                    "reserves\t{}\t{}\t{locks}\t{is_passed}",
                    id.key, id.lease
                )?;
                let times = [stretch.since, stretch.until, stretch.limit];
                times
                    .iter()
                    .try_for_each(|time| write!(f, "\t{}", time.as_millis()))
            }
            Self::Reversed { id, direction } => {
                let direction = match direction {
                    Direction::Sorted => "sorted",
                    Direction::Opposite => "opposite",
                };
                write!(f, "turned\t{}\t{}\t{direction}", id.key, id.lease)
            }
            Self::Queue { key, length } => write!(f, "queue\t{key}\t{length}"),
        }
    }
}
