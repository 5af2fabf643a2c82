//! Combines the records that all nodes have of one lock, for `redlockd reconfigure` and
//! `redlockd init --give-up-leases`.

use std::collections::BTreeMap;

use super::rejoin::{as_ended, without_conflicts};
use super::{CopyMargin, LearnedLease, LeaseCopy, LeaseHash, NodeSet, Quorum};

/// The records of one lease, each with the index of its node.
type Records<'a> = Vec<(usize, &'a LeaseCopy)>;

/// Returns the leases of one lock that every new node gets. `records` has an entry for each old
/// node, all of which are sealed.
///
/// A lease that a majority has under one ballot stays valid. One that may still be valid for its
/// holder blocks the lock, but has ended. Any other record is dropped, because on every new node it
/// would block the lock.
pub fn merge(records: &[Vec<LearnedLease>]) -> Vec<LearnedLease> {
    let required = Quorum::of(records.len()).required();
    let mut leases = BTreeMap::<LeaseHash, Records>::new();
    for (node, of_node) in records.iter().enumerate() {
        for (lease, copy) in of_node {
            leases.entry(*lease).or_default().push((node, copy));
        }
    }
    // A node that has learned conflicting leases stores a placeholder, which may stand for any
    // lease.
    let placeholders = leases.get(&LeaseHash::PLACEHOLDER);
    let with_placeholder = placeholders.map(nodes_of).unwrap_or_default();
    if with_placeholder.len() >= required {
        leases.retain(|lease, _| *lease == LeaseHash::PLACEHOLDER);
    }
    let mut kept = Vec::new();
    for (lease, records) in leases {
        if let Some(copy) = live_copy(&records, required) {
            kept.push((lease, copy));
        } else if nodes_of(&records).union(with_placeholder).len() >= required {
            let records = records.iter().map(|(_, copy)| (lease, (*copy).clone()));
            kept.extend(as_ended(records));
        }
    }
    without_conflicts(kept)
}

fn nodes_of(records: &Records) -> NodeSet {
    records.iter().map(|(node, _)| *node).collect()
}

/// Returns the longest record of a lease that a majority has live under one ballot, made firm.
fn live_copy(records: &Records, required: usize) -> Option<LeaseCopy> {
    let live = records.iter().filter(|(_, copy)| !copy.is_over());
    let has_majority = |copy: &&LeaseCopy| {
        let same = live
            .clone()
            .filter(|(_, other)| other.ballot == copy.ballot);
        same.map(|(node, _)| *node).collect::<NodeSet>().len() >= required
    };
    let copies = live.clone().map(|(_, copy)| *copy);
    let longest = copies.filter(has_majority).max_by_key(|copy| copy.left)?;
    Some(LeaseCopy {
        attempt: None,
        ..longest.clone()
    })
}

/// Returns the leases of one lock that a node learns when its quarantine is ended by force: every
/// lease that any node has, as ended. A node may have come back with a lease that was released.
pub(crate) fn given_up(records: &[Vec<LearnedLease>], margin: CopyMargin) -> Vec<LearnedLease> {
    let records = records.iter().flatten().cloned().map(|(lease, mut copy)| {
        if !copy.is_over() {
            copy.left += margin.for_lease(copy.left);
        }
        (lease, copy)
    });
    without_conflicts(as_ended(records))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::{AttemptId, Ballot, HolderLabels, Lifetime, Mode, Slot};

    /// Parses the records of the nodes, which are separated by `|`. A record is its lease (`r` for
    /// a placeholder), `+` if it is live or `-` if it has ended, its ballot and its seconds left.
    fn records(nodes: &str, mode: impl Fn(char) -> Mode) -> Vec<Vec<LearnedLease>> {
        let record = |record: &str| {
            let [name, state, ballot, left] = record.chars().collect::<Vec<_>>()[..] else {
                panic!("{record}");
            };
            let number = |digit: char| u64::from(digit.to_digit(10).unwrap());
            let lease = match name {
                'r' => LeaseHash::PLACEHOLDER,
                _ => LeaseHash::parse(&name.to_string().repeat(32)).unwrap(),
            };
            let copy = LeaseCopy {
                ballot: Ballot::from_micros(number(ballot)),
                attempt: Some(AttemptId(1)),
                labels: HolderLabels::parse(if state == '+' { "ada" } else { "" }),
                lifetime: Lifetime {
                    delay_ms: if state == '+' { 0 } else { 10_000 },
                    ..Lifetime::default()
                },
                mode: mode(name),
                left: Duration::from_secs(number(left)),
                members: [].into(),
            };
            (lease, copy)
        };
        let node = |node: &str| node.split_whitespace().map(record).collect();
        nodes.split('|').map(node).collect()
    }

    fn show(leases: &[LearnedLease]) -> String {
        let show = |(lease, copy): &LearnedLease| {
            let name = lease.to_string()[..1].replace('0', "r");
            let state = if copy.is_over() { '-' } else { '+' };
            format!(
                "{name}{state}{}{}",
                copy.ballot.micros(),
                copy.left.as_secs()
            )
        };
        leases.iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_lease_is_kept_as_far_as_a_majority_may_have_it() {
        for (nodes, expected) in [
            ("a+15 | a+17 |", "a+17"),
            ("a+15 | a+15 | a-19", "a+15"),
            ("a+15 | a+15 | b+29", "a+15"),
            ("a+15 | a+15 | r-29", "a+15"),
            ("a+15 | |", ""),
            ("a+15 | b+25 |", ""),
            ("a+15 | a+15 | | |", ""),
            ("r-15 | |", ""),
            ("a+15 | a+26 |", "a-26"),
            ("a+15 | a-16 |", "a-16"),
            ("a+15 | r-29 |", "a-15"),
            ("a+15 | b+26 | r-29", "r-26"),
            ("a+19 | r-25 | r-25", "r-25"),
            ("r+15 | r+16 |", "r+16"),
        ] {
            let merged = merge(&records(nodes, |_| Mode::Exclusive));
            assert_eq!(show(&merged), expected, "{nodes}");
        }
    }

    #[test]
    fn a_live_lease_becomes_firm_and_keeps_its_labels() {
        let [(_, copy)] = &merge(&records("a+15", |_| Mode::Exclusive))[..] else {
            panic!("one lease is kept");
        };
        assert_eq!(
            (copy.attempt, &copy.labels),
            (None, &HolderLabels::parse("ada"))
        );
    }

    #[test]
    fn each_holder_of_a_shared_lock_or_a_slot_is_counted_apart() {
        let nodes = "a+15 b+26 | a+15 c+37 | b-26";
        assert_eq!(show(&merge(&records(nodes, |_| Mode::Shared))), "a+15 b-26");
        let slot = |name| {
            Mode::Slot(Slot {
                number: 1 + u16::from(name != 'a'),
                limit: 2,
            })
        };
        assert_eq!(show(&merge(&records(nodes, slot))), "a+15 b-26");
    }

    #[test]
    fn given_up_leases_have_ended_and_keep_their_labels() {
        let margin = Duration::from_secs(1).into();
        let given_up = |nodes| given_up(&records(nodes, |_| Mode::Exclusive), margin);
        assert_eq!(show(&given_up("a+15 | a+15 | a+15")), "a-16");
        assert_eq!(show(&given_up("a-15 | |")), "a-15");
        assert_eq!(show(&given_up("a+15 | b+23 |")), "r-26");
        assert_eq!(
            given_up("a-15 | a+15 |")[0].1.labels,
            HolderLabels::parse("ada")
        );
    }
}
