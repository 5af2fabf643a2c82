//! Finds out whether a nested `redlockd lock` would wait for a command under which it runs.

use redlockd_client::Error;

use super::LockArgs;

/// Has a line for each enclosing `redlockd lock`: its fencing token, a space, and the key if it holds
/// a slot. The name lacks the prefix of the settings, which older versions would warn about.
const VARIABLE: &str = "_REDLOCKD_OUTER_LEASES";

/// Returns the environment variable for a command that runs under this lease.
pub(super) fn variable(args: &LockArgs, fencing_token: u64) -> (&'static str, String) {
    let outer = std::env::var(VARIABLE).unwrap_or_default();
    let semaphore = args.limit.map_or("", |_| args.key.as_str());
    let line = format!("{fencing_token} {semaphore}");
    // With --lease-id, several commands run under one lease.
    let others = outer.lines().filter(|other| *other != line);
    (
        VARIABLE,
        others.chain([line.as_str()]).collect::<Vec<_>>().join("\n"),
    )
}

/// Returns whether the holder in a refusal is an enclosing command, and waiting would not help.
pub(super) fn waits_for_itself(args: &LockArgs, error: &Error) -> bool {
    let Some(token) = error.holder().and_then(|holder| holder.fencing_token) else {
        return false;
    };
    let token = token.to_string();
    let outer = std::env::var(VARIABLE).unwrap_or_default();
    let leases = || outer.lines().filter_map(|line| line.split_once(' '));
    let is_parent = std::env::var("REDLOCKD_FENCING_TOKEN").is_ok_and(|parent| parent == token);
    let is_ancestor = is_parent || !args.no_wait && leases().any(|(outer, _)| outer == token);
    let own_slots = leases()
        .filter(|(_, key)| *key == args.key.as_str())
        .count();
    match args.limit {
        // Another job has a slot, but may itself wait for a second one. Only a time limit ends that.
        Some(limit) if own_slots.max(1) < limit.into() => is_parent && args.wait.is_none(),
        _ => is_ancestor,
    }
}
