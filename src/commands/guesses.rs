//! Tips for command lines in the style of other tools, such as flock, Consul and etcdctl.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::config::names_nodes;

/// Replaces the tips of a usage error by the right form, if the mistake is a common one. `command`
/// is the first argument.
pub(super) fn add_tip(error: &mut clap::Error, command: &str) {
    let unknown = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        _ => None,
    };
    let unknown = unknown.map(ToString::to_string);
    if command == "lock" && unknown.is_some() {
        // clap would advise passing an unknown option as the command.
        error.remove(ContextKind::Suggested);
    }
    let Some(tip) = unknown.and_then(|unknown| tip(command, &unknown)) else {
        return;
    };
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::SuggestedArg);
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![tip.into()]),
    );
}

fn tip(command: &str, unknown: &str) -> Option<&'static str> {
    Some(match (command, unknown) {
        ("unlock", _) => "to release a lock, use 'redlockd release KEY'",
        ("ls" | "list", _) => "to list the held locks, use 'redlockd locks'",
        ("status", _) => {
            "use 'redlockd show KEY' for a lock, or 'redlockd healthcheck' for the gateway"
        }
        ("lock", "-n" | "--nb" | "--nonblock" | "--nonblocking") => {
            "use '--no-wait' to fail at once, or '--limit N' for a semaphore"
        }
        ("lock", "-w" | "-t" | "--timeout") => "use '--wait 5s' to limit the wait, or '--no-wait'",
        ("lock", "-s") => "use '--shared' for a shared lock",
        ("lock", "-x" | "-e" | "--exclusive") => "leave it out: a lock is exclusive by default",
        ("lock", "-c" | "--command") => "to run a line of shell, write: -- sh -c 'COMMAND'",
        ("lock", "-E" | "--conflict-exit-code") => {
            "leave it out: if the lock is held, the exit code is 121"
        }
        ("lock", _) if !unknown.starts_with('-') => {
            "name one KEY, and put '--' before the command: redlockd lock KEY [OPTIONS] -- COMMAND"
        }
        _ if names_nodes(unknown) => {
            "to keep the locks in Redis or Valkey, name each server with --node redis://HOST:PORT"
        }
        _ => return None,
    })
}
