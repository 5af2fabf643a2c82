//! Generates random commands that conflict: there are few locks and leases, and ballots and times
//! are close to boundary values.

use std::sync::Arc;
use std::time::Duration;

use redlockd::protocol::node::{Acquire, Agreement, Command, Record, State};
use redlockd::protocol::{
    AttemptId, Ballot, HolderLabels, LeaseCopy, LeaseHash, LeaseId, Lifetime, LockKey, Mode, Slot,
};

use crate::support::Chance;
use crate::support::lock_key;

pub const MAX_TTL_MS: u64 = 3_000;
const LOCKS: &[&str] = &["a", "b/ß", "c d"];
const LEASES: &[&str] = &["lease-of-alice--", "lease-of-bob----", "lease-of-carol--"];
const OWNERS: &[&str] = &["worker 7", "-", "größe ½", "worker 7\u{1f}{\"job\":\"7\"}"];
const TTLS_MS: &[u64] = &[1, 2, 100, 750, 1_000, MAX_TTL_MS];
const MAX_BATCH: u64 = 8;

/// Returns the keys of the locks and of the records of sets.
pub fn locks() -> Vec<LockKey> {
    LOCKS
        .iter()
        .map(|name| lock_key(name))
        .chain([semaphore()])
        .chain(LEASES.iter().map(|lease| LockKey::of_set(hash(lease))))
        .collect()
}

/// Returns the keys of all records, including the marks that releases leave.
pub fn records() -> Vec<LockKey> {
    let leases: Vec<_> = LEASES
        .iter()
        .map(|lease| Some(hash(lease)))
        .chain([None])
        .collect();
    let marks = locks().into_iter().flat_map(|key| {
        let mark = |lease: &Option<_>| LockKey::of_release(&key, *lease);
        leases.iter().map(mark).collect::<Vec<_>>()
    });
    locks().into_iter().chain(marks).collect()
}

/// Returns the key of the semaphore with the name of one of the locks.
fn semaphore() -> LockKey {
    LockKey::of_semaphore(&lock_key(LOCKS[1]))
}

fn hash(lease: &str) -> LeaseHash {
    LeaseId::new(lease).unwrap().hash()
}

/// Returns a random batch. It has no scans, because the two implementations use different orders
/// and cursors. The contract tests compare whole scans.
pub fn batch(
    chance: &mut Chance,
    state: &State,
    agreement: &Agreement,
    now_us: u64,
) -> Vec<Command> {
    (0..=chance.below(MAX_BATCH))
        .map(|_| command(chance, state, agreement, now_us))
        .collect()
}

fn command(chance: &mut Chance, state: &State, agreement: &Agreement, now_us: u64) -> Command {
    let lease = hash(chance.pick(LEASES));
    // The record of a set is named after its lease.
    let key = if chance.one_in(4) {
        LockKey::of_set(lease)
    } else if chance.one_in(6) {
        semaphore()
    } else {
        lock_key(chance.pick(LOCKS))
    };
    let attempt = AttemptId(chance.pick(&[1, 2, u64::MAX]));
    let ttl = Duration::from_millis(chance.pick(TTLS_MS));
    let ballots = ballots(state, &key, agreement, now_us);
    match chance.below(24) {
        0..=6 => {
            let over = chance.one_in(2).then(|| chance.pick(&ballots));
            let labels = HolderLabels::parse(if chance.one_in(2) {
                chance.pick(OWNERS)
            } else {
                ""
            });
            let mode = if key.is_set() {
                Mode::Exclusive
            } else {
                mode(chance)
            };
            let members = members_of(&key, chance);
            let ballot = chance.pick(&ballots);
            let holds_back = Duration::from_millis(chance.pick(&[0, 0, 0, 1, 700]));
            Command::Acquire(Acquire {
                key,
                lease,
                attempt,
                ballot,
                over,
                ttl,
                labels,
                lifetime: lifetime(chance, now_us),
                mode,
                holds_back,
                members,
            })
        }
        7..=9 => Command::Extend {
            members: members_of(&key, chance),
            key,
            lease,
            ttl,
            metadata: (chance.one_in(3)).then(|| HolderLabels::parse(chance.pick(OWNERS)).metadata),
        },
        10..=11 => Command::Release {
            members: members_of(&key, chance),
            key,
            lease: (!chance.one_in(4)).then_some(lease),
            up_to: chance.pick(&ballots),
        },
        12..=14 => Command::Cancel {
            key,
            lease,
            attempt,
            up_to: chance.pick(&ballots),
        },
        15..=16 => Command::Prepare {
            key,
            lease,
            ballot: chance.pick(&ballots),
        },
        17..=18 => Command::Restore {
            copy: if key.is_set() {
                LeaseCopy {
                    mode: Mode::Exclusive,
                    members: members_of(&key, chance),
                    ..copy(chance, now_us)
                }
            } else {
                copy(chance, now_us)
            },
            key,
            lease,
            ballot: chance.pick(&ballots),
        },
        19..=21 => {
            let mode = if key.is_set() {
                Mode::Exclusive
            } else {
                mode(chance)
            };
            let holders = match mode {
                Mode::Exclusive => chance.below(2),
                _ => chance.below(3),
            };
            // Each holder has its own slot.
            let learned = |(lease, number): (&&str, u64)| {
                let copy = LeaseCopy {
                    mode: mode.at(number as u16),
                    ..copy(chance, now_us)
                };
                (hash(lease), copy)
            };
            Command::Learn {
                leases: LEASES.iter().zip(1..=holders).map(learned).collect(),
                key,
                ready_at_ms: ready_at_ms(state) + chance.pick(&[0, 0, 0, 1]),
            }
        }
        22 => Command::Rejoin {
            ready_at_ms: ready_at_ms(state) + chance.pick(&[0, 0, 1]),
        },
        _ if chance.one_in(4) => Command::Has {
            keys: locks().into(),
        },
        _ if chance.one_in(2) => Command::View {
            keys: locks().into(),
        },
        _ => Command::Inspect { key },
    }
}

/// Returns a random lease, as another node would report it.
fn copy(chance: &mut Chance, now_us: u64) -> LeaseCopy {
    LeaseCopy {
        ballot: Ballot::from_micros(now_us - chance.below(2_000_000)),
        attempt: chance.pick(&[None, Some(1), Some(2)]).map(AttemptId),
        labels: HolderLabels::parse(chance.pick(OWNERS)),
        lifetime: lifetime(chance, now_us),
        mode: mode(chance),
        left: Duration::from_millis(chance.pick(TTLS_MS)),
        members: [].into(),
    }
}

fn ready_at_ms(state: &State) -> u64 {
    state.marker().map_or(0, |marker| marker.ready_at_ms)
}

/// Returns random lifetime bounds. Each bound is usually unset.
fn lifetime(chance: &mut Chance, now_us: u64) -> Lifetime {
    let mut some = |longest_ms: u64| {
        if chance.one_in(6) {
            (now_us / 1000 + chance.below(longest_ms)).max(1)
        } else {
            0
        }
    };
    let (ends_ms, min_hold_until_ms) = (some(MAX_TTL_MS), some(MAX_TTL_MS));
    Lifetime {
        ends_ms,
        min_hold_until_ms,
        delay_ms: chance.pick(&[0, 0, 0, 1, 300]),
    }
}

fn mode(chance: &mut Chance) -> Mode {
    match chance.below(8) {
        0..=3 => Mode::Exclusive,
        4..=5 => Mode::Shared,
        // Two slots with the same limit, and one with another.
        _ => Mode::Slot(Slot {
            number: chance.pick(&[1, 2]),
            limit: chance.pick(&[2, 2, 3]),
        }),
    }
}

/// Returns some of the locks for a set, mostly the same ones.
fn members_of(key: &LockKey, chance: &mut Chance) -> Arc<[LockKey]> {
    if !key.is_set() {
        return Arc::default();
    }
    let names = chance.pick(&[&LOCKS[..2], &LOCKS[..2], &LOCKS[1..], LOCKS]);
    names.iter().map(|name| lock_key(name)).collect()
}

/// Returns ballots at and next to the boundaries where a decision changes: the window, the fence
/// and the record.
fn ballots(state: &State, key: &LockKey, agreement: &Agreement, now_us: u64) -> Vec<Ballot> {
    let window_us = agreement.window.as_micros() as u64;
    let fence = state
        .fence(key)
        .into_iter()
        .flat_map(|(fence, _)| [fence.high.micros(), fence.low.micros().max(1)]);
    let held = state
        .lock(key)
        .into_iter()
        .flat_map(|(record, _)| match record {
            Record::Exclusive(record) => vec![record.ballot.micros()],
            Record::Shared(together) => together
                .holders
                .values()
                .map(|sharer| sharer.record.ballot.micros())
                .collect(),
        });
    // The current time is listed twice. Otherwise hardly any acquire would be accepted.
    let edges = [now_us, now_us, now_us + window_us, now_us - window_us]
        .into_iter()
        .chain(fence.clone())
        .chain(fence)
        .chain(held);
    let near = edges.flat_map(|edge| [edge - 1, edge, edge + 1]);
    near.chain([0, Ballot::MAX])
        .map(Ballot::from_micros)
        .collect()
}

/// Returns the next time for the clock. It is often a boundary: the end of a lock, a fence, a
/// quarantine or the lag of the high-water mark.
pub fn next_time(chance: &mut Chance, state: &State, agreement: &Agreement, now_us: u64) -> u64 {
    let mut ends_us: Vec<u64> = Vec::new();
    for key in locks() {
        let lock = state.lock(&key).map(|(_, expires_ms)| expires_ms * 1000);
        let fence = state.fence(&key).map(|(_, expires_ms)| expires_ms * 1000);
        let window_us = agreement.window.as_micros() as u64;
        let high_us = state.fence(&key).map(|(fence, _)| fence.high.micros());
        let overtaken = high_us.map(|ballot| ballot + window_us);
        let may_be_repaired = high_us.map(|ballot| ballot + 5 * window_us);
        ends_us.extend(
            [lock, fence, overtaken, may_be_repaired]
                .into_iter()
                .flatten(),
        );
        if let Some((Record::Shared(together), _)) = state.lock(&key) {
            ends_us.extend(
                together
                    .holders
                    .values()
                    .map(|sharer| sharer.expires_ms * 1000),
            );
            ends_us.push(together.closed_until_ms.max(1) * 1000);
        }
    }
    ends_us.push(state.high_water_us() + Agreement::HIGH_WATER_LAG.as_micros() as u64);
    if state.marker().is_some() {
        let ready_at_us = ready_at_ms(state) * 1000;
        let saved_us = agreement.saved_by_rejoin().as_micros() as u64;
        ends_us.extend([ready_at_us, ready_at_us - saved_us]);
    }
    // A step back that is just too small to be noticed, or just large enough.
    let marked_us = if state.high_water_us() == 0 {
        now_us
    } else {
        state.high_water_us()
    };
    let backwards = marked_us - Agreement::STEP_BACK.as_micros() as u64;
    match chance.below(64) {
        0..=11 => now_us,
        12..=17 => now_us + 1,
        18..=23 => now_us + 1_000,
        24..=31 => now_us + chance.below(agreement.window.as_micros() as u64),
        // Records expire at the end of their millisecond.
        32..=56 => (chance.pick(&ends_us) - 1 + chance.pick(&[0, 1, 2, 1_000, 1_001])).max(now_us),
        57..=60 => now_us + chance.below(2 * agreement.quarantine().as_micros() as u64),
        61 => now_us - chance.below(Agreement::STEP_BACK.as_micros() as u64),
        62 => backwards + chance.below(3) - 1,
        _ => now_us - chance.below(1_000_000),
    }
}
