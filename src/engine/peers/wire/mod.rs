//! What gateways tell each other, and its form as text. Gateways of the last release read the same
//! text.

mod claim;
mod notice;
mod update;

use std::fmt;
use std::time::Duration;

pub(crate) use claim::{Advance, ClaimReport};
pub(crate) use notice::Audience;
pub use notice::Notice;
pub(crate) use update::Update;

use crate::protocol::ending::LeaseEnd;
use crate::protocol::{Ballot, KeyPrefix, LeaseHash, LockKey, WaiterId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// Waiting requests may try to acquire the lock.
    Free(LockKey),
    /// A client watches the lock.
    Watching(LockKey),
    /// A client watches all locks with this prefix.
    WatchingPrefix(KeyPrefix),
    Changed(LockKey, Change),
    /// Some notifications from the sender were lost.
    Missed,
    /// A client has released this lease id. Requests for it that arrived up to `up_to_us`, in
    /// cluster time, are ended.
    GivenUp {
        key: LockKey,
        lease: LeaseHash,
        up_to_us: u64,
    },
    /// A request with this lease id has waited for `waited` without getting the lock.
    Waited {
        id: WaiterId,
        waited: Duration,
    },
    /// An operator has sent a notice to the holders of the lock.
    Notice(LockKey, Notice),
    Updates(Vec<Update>),
    /// The sender's oldest requests.
    Claims {
        /// The names of the nodes through which the sender receives no messages now.
        unreachable: Vec<String>,
        reports: Vec<ClaimReport>,
    },
    /// Waiting readers may pass the writers for a moment.
    AdmitReaders(LockKey),
    /// A notice only for the holder with this ballot.
    HolderNotice(LockKey, Ballot, Notice),
    /// A release found that its lease had already ended.
    Recheck(LockKey),
}

/// What happened to a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Acquired,
    Extended,
    Released,
    Expired,
    /// Released by force.
    Forced,
    /// Other requests wait for it now.
    Awaited,
}

impl Change {
    const ALL: [Self; 6] = [
        Self::Acquired,
        Self::Extended,
        Self::Released,
        Self::Expired,
        Self::Forced,
        Self::Awaited,
    ];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Acquired => "acquired",
            Self::Extended => "extended",
            Self::Released => "released",
            Self::Expired => "expired",
            Self::Forced => "forced",
            Self::Awaited => "awaited",
        }
    }
}

impl From<LeaseEnd> for Change {
    fn from(end: LeaseEnd) -> Self {
        match end {
            LeaseEnd::Released => Self::Released,
            LeaseEnd::Expired => Self::Expired,
            LeaseEnd::Forced => Self::Forced,
        }
    }
}

impl Notification {
    /// Returns whether the text is that of [`Self::Free`], without parsing it.
    pub(crate) fn is_free(text: &str) -> bool {
        text.starts_with("free ")
    }

    /// Returns `None` if the text is malformed or of a kind that this version does not know.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(' ')?;
        let key = || LockKey::stored(name).ok();
        Some(match kind {
            "free" => Self::Free(key()?),
            "watching" => Self::Watching(key()?),
            "watching-locks" => Self::WatchingPrefix(KeyPrefix::of_locks(name)),
            "missed" => Self::Missed,
            "updates" => Self::Updates(name.split('\n').filter_map(Update::parse).collect()),
            "claims" => {
                let mut lines = name.split('\n');
                Self::Claims {
                    unreachable: lines
                        .next()?
                        .split_terminator('\t')
                        .map(String::from)
                        .collect(),
                    reports: lines.filter_map(ClaimReport::parse).collect(),
                }
            }
            "recheck" => Self::Recheck(key()?),
            "admit-readers" => Self::AdmitReaders(key()?),
            "notice" => {
                let (key, notice) = parse_notice(name)?;
                Self::Notice(key, notice)
            }
            "holder-notice" => {
                let (ballot, rest) = name.split_once(' ')?;
                let (key, notice) = parse_notice(rest)?;
                Self::HolderNotice(key, Ballot::from_micros(ballot.parse().ok()?), notice)
            }
            "given-up" | "waited" => {
                let mut fields = name.splitn(3, ' ');
                let lease = LeaseHash::parse(fields.next()?)?;
                let number = fields.next()?.parse().ok()?;
                let key = LockKey::stored(fields.next()?).ok()?;
                if kind == "waited" {
                    let waited = Duration::from_millis(number);
                    let id = WaiterId { key, lease };
                    Self::Waited { id, waited }
                } else {
                    let up_to_us = number;
                    Self::GivenUp {
                        key,
                        lease,
                        up_to_us,
                    }
                }
            }
            "watching-semaphores" => Self::WatchingPrefix(KeyPrefix::of_semaphores(name)),
            change => {
                let change = Change::ALL.into_iter().find(|c| c.as_str() == change)?;
                Self::Changed(key()?, change)
            }
        })
    }
}

/// Parses the four fields of a notice, and the key that follows them.
fn parse_notice(text: &str) -> Option<(LockKey, Notice)> {
    let (end, _) = text.match_indices(' ').nth(3)?;
    Some((
        LockKey::stored(&text[end + 1..]).ok()?,
        Notice::parse(&text[..end])?,
    ))
}

impl fmt::Display for Notification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = match self {
            Self::Free(key) => ("free", key.as_str()),
            Self::Watching(key) => ("watching", key.as_str()),
            Self::WatchingPrefix(prefix) if prefix.is_semaphore() => {
                ("watching-semaphores", prefix.name())
            }
            Self::WatchingPrefix(prefix) => ("watching-locks", prefix.name()),
            Self::Changed(key, change) => (change.as_str(), key.as_str()),
            Self::Missed => ("missed", ""),
            Self::Updates(updates) => {
                write!(f, "updates ")?;
                return updates.iter().try_for_each(|line| writeln!(f, "{line}"));
            }
            Self::Claims {
                unreachable,
                reports,
            } => {
                write!(f, "claims {}", unreachable.join("\t"))?;
                return reports.iter().try_for_each(|line| write!(f, "\n{line}"));
            }
            Self::Recheck(key) => ("recheck", key.as_str()),
            Self::AdmitReaders(key) => ("admit-readers", key.as_str()),
            Self::Waited { id, waited } => {
                let (WaiterId { key, lease }, waited) = (id, waited.as_millis());
                return write!(f, "waited {lease} {waited} {key}");
            }
            Self::HolderNotice(key, ballot, notice) => {
                let ballot = ballot.micros();
                return write!(f, "holder-notice {ballot} {notice} {key}");
            }
            Self::Notice(key, notice) => {
                return write!(f, "notice {notice} {key}");
            }
            Self::GivenUp {
                key,
                lease,
                up_to_us,
            } => {
                return write!(f, "given-up {lease} {up_to_us} {key}");
            }
        };
        write!(f, "{kind} {name}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::OwnerLabel;
    use crate::protocol::order::Demand;
    use crate::protocol::reservation::{Direction, Stretch, WaitingSet};

    #[test]
    fn a_message_reads_back_what_it_wrote() {
        let key = || LockKey::new("a lock/of two words").unwrap();
        let changes = Change::ALL.map(|change| Notification::Changed(key(), change));
        let notice = Notice {
            is_forced: true,
            up_to: Ballot::from_micros(17),
            by: String::new(),
            reason: "why not?".into(),
        };
        let others = [
            Notification::Free(LockKey::of_semaphore(&key())),
            Notification::Watching(key()),
            Notification::WatchingPrefix(KeyPrefix::of_locks("")),
            Notification::WatchingPrefix(KeyPrefix::of_locks("a lock/")),
            Notification::WatchingPrefix(KeyPrefix::of_semaphores("a")),
            Notification::Missed,
            Notification::AdmitReaders(key()),
            Notification::Recheck(key()),
            Notification::Claims {
                unreachable: Vec::new(),
                reports: Vec::new(),
            },
            Notification::Claims {
                unreachable: vec!["n1".into(), "n2".into()],
                reports: [
                    (None, Demand::ALL),
                    (Some(3), Demand::Exclusive(Duration::from_secs(1))),
                    (Some(3), Demand::Shared),
                    (Some(4), Demand::ALL),
                    (Some(4), Demand::Slots(7)),
                    (Some(3), Demand::Slots(7)),
                ]
                .map(|(waited, demand)| ClaimReport {
                    key: key(),
                    waited: waited.map(Duration::from_secs),
                    advance: match waited {
                        None => Advance::TookLock,
                        Some(3) => Advance::Left,
                        _ => Advance::None,
                    },
                    demand,
                    has_granted: waited == Some(4),
                    is_young: demand == Demand::ALL,
                    set: waited.map(|waited| WaitingSet {
                        owner: OwnerLabel::new("young").ok().filter(|_| waited == 3),
                        waited: Duration::from_secs(waited),
                    }),
                })
                .into(),
            },
            Notification::Updates(vec![
                Update::Released {
                    key: key(),
                    lease: LeaseHash::parse(&"a".repeat(32)).unwrap(),
                    at_us: 17,
                },
                Update::Ended {
                    key: key(),
                    ballot: Ballot::from_micros(17),
                    held: Duration::from_secs(2),
                    end: LeaseEnd::Expired,
                    owner: OwnerLabel::new("a job").ok(),
                    lease: LeaseHash::PLACEHOLDER,
                },
                Update::Forced {
                    key: key(),
                    lease: LeaseHash::PLACEHOLDER,
                    ballot: Ballot::from_micros(17),
                    reason: "it hangs".into(),
                },
                Update::Reserves {
                    id: WaiterId {
                        key: key(),
                        lease: LeaseHash::PLACEHOLDER,
                    },
                    stretch: Stretch {
                        locks: 2,
                        since: Duration::from_secs(6),
                        until: Duration::from_secs(7),
                        limit: Duration::from_secs(35),
                        is_passed: true,
                    },
                },
                Update::Reversed {
                    id: WaiterId {
                        key: key(),
                        lease: LeaseHash::PLACEHOLDER,
                    },
                    direction: Direction::Opposite,
                },
                Update::Queue {
                    key: key(),
                    length: 3,
                },
            ]),
            Notification::Waited {
                id: WaiterId {
                    key: key(),
                    lease: LeaseHash::parse(&"a".repeat(32)).unwrap(),
                },
                waited: Duration::from_secs(50),
            },
            Notification::Notice(key(), notice.clone()),
            Notification::HolderNotice(key(), Ballot::from_micros(16), notice),
            Notification::GivenUp {
                key: key(),
                lease: LeaseHash::parse(&"a".repeat(32)).unwrap(),
                up_to_us: 17,
            },
        ];
        for notification in changes.into_iter().chain(others) {
            let text = notification.to_string();
            assert_eq!(Notification::parse(&text), Some(notification));
        }
        let text = "acquired a lock/of two words";
        assert_eq!(Notification::parse(text).unwrap().to_string(), text);
    }

    #[test]
    fn a_message_of_another_program_is_not_parsed() {
        for text in ["", "released", "released ", "sold a", "released a\n"] {
            assert_eq!(Notification::parse(text), None, "{text:?}");
        }
    }
}
