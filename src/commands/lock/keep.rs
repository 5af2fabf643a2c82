//! `redlockd lock --keep`: prints the lease id, and leaves the lock held.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use redlockd_client::Guard;
use tokio::task::spawn_blocking;

use super::{Ended, LockArgs, release, report};
use crate::commands::client::is_set;
use crate::commands::signals::Signals;

const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// Prints the lease id and stops renewing the lease. If the id cannot be printed, or a signal
/// arrives first, releases the lock, because nobody else could.
pub(super) async fn hand_over(guard: Guard, signals: &mut Signals, args: &LockArgs) -> Ended {
    let ended = tokio::select! {
        biased;
        signal = signals.next() => Ended::Command(128 + signal as u8),
        loss = guard.lost() => {
            report(&args.key, loss);
            Ended::Lost
        }
        printed = print(format!("{}\n", guard.id())) => match printed {
            Ok(()) => Ended::Command(0),
            Err(error) => {
                report(&args.key, format!("cannot print the lease id, so the lock is not kept: {error}"));
                Ended::Refused
            }
        },
    };
    match ended {
        Ended::Command(0) => {
            if args.ttl == DEFAULT_TTL && !args.quiet {
                warn_of_default_ttl(args);
            }
            guard.abandon();
        }
        // Dropping the guard releases what is left of the lease, without a second report.
        Ended::Lost => drop(guard),
        _ => release(guard, args).await,
    }
    ended
}

/// Warns at a terminal, and in a CI job that has left out `--ttl`. Cron would mail the warning.
fn warn_of_default_ttl(args: &LockArgs) {
    // `args` does not tell a default from a given value. With --keep, all arguments are redlockd's.
    let has_ttl = std::env::args_os().any(|word| word.as_encoded_bytes().starts_with(b"--ttl"));
    if io::stderr().is_terminal() || is_set("CI") && !has_ttl {
        report(&args.key, "kept for 30s only; --ttl sets a longer time");
    }
}

/// Writes to standard output on another thread, so that a full pipe does not delay a signal.
async fn print(line: String) -> io::Result<()> {
    let write = move || {
        let mut stdout = io::stdout().lock();
        stdout.write_all(line.as_bytes())?;
        stdout.flush()
    };
    spawn_blocking(write).await.map_err(io::Error::other)?
}
