//! The tables of the embedded node's database.

use std::collections::BTreeMap;

use redb::{Database, ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction};

use super::clock::NodeClock;
use crate::protocol::LockKey;
use crate::protocol::node::{Change, Fence, Marker, Record, State};

/// An expiry in milliseconds, and an encoded value.
type Entry = (u64, &'static str);

/// The record of each lock, by name.
const LOCKS: TableDefinition<&str, Entry> = TableDefinition::new("locks");
/// The fence of each lock, by name.
const FENCES: TableDefinition<&str, Entry> = TableDefinition::new("fence_texts");
/// The marker, the high-water mark and the clock.
const NODE: TableDefinition<&str, &str> = TableDefinition::new("node");

const MARKER: &str = "marker";
const HIGH_WATER: &str = "high_water_us";
const CLOCK: &str = "clock";

/// Writes the changed parts of `state` in one transaction.
pub(crate) fn write<'a>(
    database: &Database,
    state: &State,
    clock: &NodeClock,
    changes: impl IntoIterator<Item = &'a Change>,
) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let (mut locks, mut fences) = (None, None);
    for change in changes {
        match change {
            Change::Marker => {
                if let Some(marker) = state.marker() {
                    let mut node = transaction.open_table(NODE)?;
                    node.insert(MARKER, &*marker.to_string())?;
                }
            }
            Change::HighWater => {
                let high_water_us = state.high_water_us();
                let mut node = transaction.open_table(NODE)?;
                node.insert(HIGH_WATER, &*high_water_us.to_string())?;
                node.insert(CLOCK, &*clock.saved_at(high_water_us))?;
            }
            Change::Lock(key) => {
                let table = open_once(&mut locks, &transaction, LOCKS)?;
                put(table, key, state.lock(key))?;
            }
            Change::Fence(key) => {
                let table = open_once(&mut fences, &transaction, FENCES)?;
                put(table, key, state.fence(key))?;
            }
        }
    }
    drop((locks, fences));
    transaction.commit()?;
    Ok(())
}

/// Opens a table when it is first needed. Opening all for each commit costs a single caller 5 %.
fn open_once<'a, 't>(
    opened: &'a mut Option<Table<'t, &'static str, Entry>>,
    transaction: &'t WriteTransaction,
    definition: TableDefinition<&'static str, Entry>,
) -> Result<&'a mut Table<'t, &'static str, Entry>, redb::Error> {
    Ok(match opened {
        Some(table) => table,
        None => opened.insert(transaction.open_table(definition)?),
    })
}

/// Writes an entry with its expiry, or removes it if it is `None`.
fn put(
    table: &mut Table<&'static str, Entry>,
    key: &LockKey,
    entry: Option<(impl ToString, u64)>,
) -> Result<(), redb::Error> {
    match entry {
        Some((value, expires_ms)) => {
            table.insert(key.as_str(), (expires_ms, &*value.to_string()))?
        }
        None => table.remove(key.as_str())?,
    };
    Ok(())
}

/// Creates the tables that do not exist yet.
pub(crate) fn create(database: &Database) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    transaction.open_table(LOCKS)?;
    transaction.open_table(FENCES)?;
    transaction.open_table(NODE)?;
    transaction.commit()?;
    Ok(())
}

/// Loads the state and its clock.
pub(crate) fn load(database: &Database) -> Result<(State, NodeClock), redb::Error> {
    create(database)?;
    let mut state = State::default();
    let transaction = database.begin_read()?;
    let node = transaction.open_table(NODE)?;
    let mut marker = None;
    if let Some(text) = node.get(MARKER)? {
        let parsed = text.value().parse::<Marker>();
        marker = Some(parsed.map_err(|_| unreadable("entry", MARKER))?);
    }
    let mut high_water_us = 0;
    if let Some(text) = node.get(HIGH_WATER)? {
        let parsed = text.value().parse();
        high_water_us = parsed.map_err(|_| unreadable("entry", HIGH_WATER))?;
    }
    state.load_marker(marker, high_water_us);
    for entry in transaction.open_table(LOCKS)?.iter()? {
        let (name, lock) = entry?;
        let (expires_ms, text) = lock.value();
        let record = Record::parse(text).ok_or_else(|| unreadable("lock", name.value()))?;
        state.load_lock(key(name.value())?, record, expires_ms);
    }
    let mut fences = BTreeMap::<LockKey, (Fence, u64)>::new();
    for entry in transaction.open_table(FENCES)?.iter()? {
        let (name, fence) = entry?;
        let (expires_ms, text) = fence.value();
        let fence = text.parse::<Fence>();
        let fence = fence.map_err(|_| unreadable("fence", name.value()))?;
        let key = key(name.value())?;
        // An earlier version may have stored the lock under another spelling.
        let folded = key.folded().filter(|folded| *folded != key);
        for key in [Some(key), folded].into_iter().flatten() {
            let (known, until_ms) = fences.entry(key).or_default();
            *known = known.stricter(fence);
            *until_ms = expires_ms.max(*until_ms);
        }
    }
    for (key, (fence, expires_ms)) in fences {
        state.load_fence(key, fence, expires_ms);
    }
    let saved = node.get(CLOCK)?;
    let saved = saved.as_ref().map(|text| text.value());
    let clock = NodeClock::resumed(saved, high_water_us);
    let is_idle = !state.has_locks(clock.now_us());
    let clock = if is_idle {
        clock.later(NodeClock::new())
    } else {
        clock
    };
    Ok((state, clock))
}

fn key(name: &str) -> Result<LockKey, redb::Error> {
    LockKey::stored(name).map_err(|_| unreadable("lock", name))
}

/// Reports an entry that cannot be read. Skipping it could lose a lock.
fn unreadable(kind: &str, name: &str) -> redb::Error {
    redb::Error::Corrupted(format!(
        "the {kind} {name:?} cannot be read: a newer redlockd wrote it, or it is damaged; start the version that wrote it, or move the file away when every lease in it has expired"
    ))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use redb::backends::InMemoryBackend;

    use super::*;

    #[test]
    fn an_entry_that_cannot_be_read_is_an_error() {
        for (table, name, text, expected) in [
            ("locks", "a", "not a record", "the lock \"a\""),
            ("node", MARKER, "1|2", "the entry \"marker\""),
            ("node", HIGH_WATER, "x", "the entry \"high_water_us\""),
        ] {
            let database = Database::builder()
                .create_with_backend(InMemoryBackend::new())
                .unwrap();
            create(&database).unwrap();
            let transaction = database.begin_write().unwrap();
            if table == "locks" {
                let mut locks = transaction.open_table(LOCKS).unwrap();
                locks.insert(name, (u64::MAX, text)).unwrap();
            } else {
                let mut node = transaction.open_table(NODE).unwrap();
                node.insert(name, text).unwrap();
            }
            transaction.commit().unwrap();
            assert_matches!(load(&database), Err(redb::Error::Corrupted(text)) if text.starts_with(expected), "{expected}");
        }
    }
}
