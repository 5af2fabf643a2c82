//! Assembles the voting script from the files in `scripts/`. Each file implements the same rules as
//! the file with the same name in [`protocol::node`](crate::protocol::node).
//!
//! These files differ:
//!
//! - `batch.lua` compares the epoch and executes the commands, as `State::apply` does. It executes
//!   the most frequent commands itself.
//! - `state.lua` loads another file when one of its functions is first called.
//! - `handshake.lua` and `retire.lua` are separate scripts. The first also has the rules of `disk`
//!   and `fingerprint.rs`.
//! - `switch.lua`, `copies.lua` and `overwrite.lua` are separate scripts, the twins of the
//!   functions in `maintenance.rs`.
//! - `epoch.rs` and `invariants.rs` exist only in Rust.
//!
//! Names in capitals, such as `FENCE_KEEP`, are placeholders for settings and one-letter codes.

use std::collections::BTreeMap;

use super::answers;
use crate::protocol::node::{Agreement, SHOWN_HOLDERS, SHOWN_METADATA};
use crate::protocol::{LeaseHash, LockKey, Mode};

pub(crate) const MARKER: &str = "redlockd:node";
pub(crate) const HIGH_WATER: &str = "redlockd:hw";
/// The key that stores a run id, and the high-water mark that this run has loaded from disk.
pub(super) const LOADED: &str = "redlockd:loaded";
/// The key that stores the marker that a seal has replaced.
pub(super) const BEFORE: &str = "redlockd:before";
/// The key that stores a [`Takeover`](crate::protocol::node::Takeover).
pub(super) const TAKEOVER: &str = "redlockd:takeover";
/// The key that stores the marker under which every lease was copied to the node.
pub(crate) const COMPLETE: &str = "redlockd:complete";
/// A script that replaces or clears [`COMPLETE`]. It deletes first, because a server that is out of
/// memory refuses only the first write of a script.
pub(crate) const NOTE_COMPLETE: &str =
    "redis.call('DEL', KEYS[1]) if ARGV[1] ~= '' then redis.call('SET', KEYS[1], ARGV[1]) end";
/// A key that never exists. Deleting it lets a script write on a server that is out of memory: see
/// `batch.lua`.
const NO_KEY: &str = "redlockd:none";
const FENCE_PREFIX: &str = "redlockd:fence:";
/// The key prefixes for the holders of a shared lock or semaphore, and for their expiry times.
pub(super) const HOLDERS_PREFIX: &str = "redlockd:holders:";
const ENDS_PREFIX: &str = "redlockd:ends:";

/// Assembles the voting script for gateways with these settings.
pub(crate) fn join(agreement: &Agreement, lock_prefix: &str) -> String {
    with_state(include_str!("scripts/batch.lua"), agreement, lock_prefix)
}

/// Assembles a script whose `main` part calls the functions of `state`.
pub(super) fn with_state(main: &str, agreement: &Agreement, lock_prefix: &str) -> String {
    let files = [
        include_str!("scripts/acquire.lua"),
        include_str!("scripts/command.lua"),
        include_str!("scripts/extend.lua"),
        include_str!("scripts/fence.lua"),
        include_str!("scripts/inspect.lua"),
        include_str!("scripts/record.lua"),
        include_str!("scripts/rejoin.lua"),
        include_str!("scripts/release.lua"),
        include_str!("scripts/repair.lua"),
        include_str!("scripts/shared.lua"),
        include_str!("scripts/store.lua"),
    ];
    let parts = files.map(|file| {
        let names = file.lines().filter_map(function_name);
        let is_needed: Vec<_> = names.map(|name| format!("name == '{name}'")).collect();
        format!("if {} then\n{file}\nend\n", is_needed.join(" or "))
    });
    let state = include_str!("scripts/state.lua").replace("FILES", &parts.concat());
    let script = format!("{state}{main}");
    replace_names(&script, &values(agreement, lock_prefix))
}

/// Returns the name of the function that begins on this line.
fn function_name(line: &str) -> Option<&str> {
    let (name, _) = line.strip_prefix("function state.")?.split_once('(')?;
    Some(name)
}

/// Returns the values to substitute for the upper-case placeholders in the script.
fn values(agreement: &Agreement, lock_prefix: &str) -> BTreeMap<&'static str, String> {
    let text = |text: &str| format!("'{text}'");
    // Each byte is escaped, because the prefix may contain any character.
    let semaphores = lock_prefix.bytes().chain(LockKey::SEMAPHORE.bytes());
    let semaphores: String = semaphores.map(|byte| format!("\\{byte:03}")).collect();
    let mut values = BTreeMap::from([
        // In microseconds.
        ("WINDOW", agreement.window.as_micros().to_string()),
        ("STEP_BACK", Agreement::STEP_BACK.as_micros().to_string()),
        (
            "HIGH_WATER_LAG",
            Agreement::HIGH_WATER_LAG.as_micros().to_string(),
        ),
        // In milliseconds. Command arguments are strings, because Redis converts numbers slowly.
        (
            "FENCE_KEEP",
            text(&agreement.fence_keep().as_millis().to_string()),
        ),
        (
            "RELEASE_KEEP",
            text(&agreement.vote_lifetime().as_millis().to_string()),
        ),
        ("MAX_TTL", agreement.max_ttl.as_millis().to_string()),
        (
            "SAVED_BY_REJOIN",
            agreement.saved_by_rejoin().as_millis().to_string(),
        ),
        ("GENERATION", agreement.generation.to_string()),
        ("MAX_HOLDERS", Mode::MAX_HOLDERS.to_string()),
        ("SHOWN_METADATA", SHOWN_METADATA.to_string()),
        ("SHOWN_HOLDERS", SHOWN_HOLDERS.to_string()),
        ("LOCK_PREFIX_LENGTH", lock_prefix.len().to_string()),
        ("SEMAPHORES", text(&semaphores)),
        ("MARKER", text(MARKER)),
        ("NO_KEY", text(NO_KEY)),
        ("FENCE_PREFIX", text(FENCE_PREFIX)),
        ("HOLDERS_PREFIX", text(HOLDERS_PREFIX)),
        ("ENDS_PREFIX", text(ENDS_PREFIX)),
        ("PLACEHOLDER", text(&LeaseHash::PLACEHOLDER.to_string())),
    ]);
    let answers = answers::ALL.iter();
    values.extend(answers.map(|(name, letter)| (*name, format!("'{}'", char::from(*letter)))));
    values
}

/// Substitutes the placeholders in `script`. Only whole names match.
fn replace_names(script: &str, values: &BTreeMap<&str, String>) -> String {
    let ends_name = |c: char| !c.is_ascii_uppercase() && c != '_';
    let pieces = script.split_inclusive(ends_name);
    let replaced = pieces.map(|piece| {
        let name = piece.trim_end_matches(ends_name);
        match values.get(name) {
            Some(value) => format!("{value}{}", &piece[name.len()..]),
            None => piece.to_owned(),
        }
    });
    replaced.collect()
}
