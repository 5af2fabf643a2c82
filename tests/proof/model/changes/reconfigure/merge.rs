//! Merges the records of the old nodes with the gateway's real [`merge`].

use std::time::Duration;

use redlockd::protocol::{
    Ballot, HolderLabels, LearnedLease, LeaseCopy, LeaseHash, Lifetime, Mode, merge,
};

use super::scenario::{Bug, Scenario};
use super::world::{Kind, Record};

const TICK_MS: u64 = 10_000;

/// Returns the record for the new nodes, given one record of each old node.
pub fn merged(scenario: &Scenario, records: &[Record]) -> Record {
    let counts = |record: &Record| {
        let is_ignored = record.kind == Kind::Reservation && scenario.has(Bug::IgnoresReservations);
        record.left > 0 && !is_ignored
    };
    let leases_of = |record: &Record| Vec::from_iter(counts(record).then(|| to_lease(*record)));
    let leases: Vec<Vec<LearnedLease>> = records.iter().map(leases_of).collect();
    let merged = match merge(&leases).as_slice() {
        [] => Record::default(),
        [lease] => to_record(lease),
        several => panic!("an exclusive lock has several records: {several:?}"),
    };
    match scenario.bug {
        Some(Bug::DropsEnded) if !merged.is_live() => Record::default(),
        Some(Bug::MinorityIsLive) => {
            let live = records.iter().copied().filter(|record| record.is_live());
            live.max().unwrap_or(merged)
        }
        _ => merged,
    }
}

fn to_lease(record: Record) -> LearnedLease {
    let left_ms = u64::from(record.left) * TICK_MS;
    let lease = match record.kind {
        Kind::Reservation => LeaseHash::PLACEHOLDER,
        Kind::Live | Kind::Ended => LeaseHash::parse(&"a".repeat(32)).unwrap(),
    };
    let copy = LeaseCopy {
        ballot: Ballot::from_micros(1),
        attempt: None,
        labels: HolderLabels::default(),
        lifetime: Lifetime {
            delay_ms: if record.is_live() { 0 } else { left_ms },
            ..Lifetime::default()
        },
        mode: Mode::Exclusive,
        left: Duration::from_millis(left_ms),
        members: [].into(),
    };
    (lease, copy)
}

/// Rounds down to ticks, so that a copy which is too short by any amount breaks exclusion.
fn to_record((lease, copy): &LearnedLease) -> Record {
    let left_ms = copy.left.as_millis() as u64;
    let kind = if *lease == LeaseHash::PLACEHOLDER {
        Kind::Reservation
    } else if copy.lifetime.is_over(left_ms) {
        Kind::Ended
    } else {
        Kind::Live
    };
    Record::new((left_ms / TICK_MS) as u8, kind)
}
