//! `redlockd show`: prints the holders, the waiters and the history of one lock.

use std::error::Error;
use std::fmt;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use redlockd_client::{State, Waiter};
use serde::Deserialize;

use super::client::ClientArgs;
use super::holders::{seconds, table};
use super::resource::{hint, resource};
use super::{output, print};
use crate::protocol::LockKey;

const HISTORY_LIMITS: &str = "(not listed: leases shorter than 1 s, those that ended before this gateway started, and those whose gateway stopped first; the audit log has them)";

#[derive(Args)]
pub struct ShowArgs {
    /// Name of the lock
    #[arg(value_name = "KEY", value_parser = |text: &str| LockKey::new(text))]
    key: LockKey,
    /// KEY is a semaphore, as in redlockd lock --limit
    #[arg(long)]
    semaphore: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Prints one lock. The exit code is 0 if it is held, 1 if it is free, and 2 if the nodes do not
/// agree.
pub(super) async fn run(args: ShowArgs) -> Result<ExitCode, Box<dyn Error>> {
    let client = args.client.client()?;
    let key = args.key.as_str();
    let resource = resource(key, args.semaphore);
    let status = client.get(resource).await;
    let status = status.map_err(|error| args.client.explain(&error))?;
    let code = match status.state {
        State::Held => 0,
        State::Free => 1,
        State::Contended => 2,
    };
    if args.json {
        return Ok(print(output::json(&status.json), code)?);
    }
    if !status.waiters.is_empty() {
        let waiters: Vec<_> = status.waiters.iter().map(describe_waiter).collect();
        let waiters = waiters.join(", ");
        output::hint(format!("waiting in the gateway that responded: {waiters}"));
        let listed = status.waiters.len();
        if let Some(waiting) = status.waiting.filter(|waiting| *waiting > listed) {
            output::hint(format!("these are the first {listed} of {waiting}"));
        }
    }
    if status.waiters_elsewhere > 0 {
        output::hint(format!(
            "waiting in other gateways: {}",
            status.waiters_elsewhere
        ));
    }
    let reservation = Waiter::deserialize(&status.json["waiting_set"])
        .map(|set| describe_waiter(&set))
        .map(|set| output::line(format!("reserved for a set of locks that waits: {set}")));
    if let Ok(reservation) = &reservation
        && status.state != State::Free
    {
        output::hint(reservation);
    }
    if let Ok(earlier) = Vec::<Earlier>::deserialize(&status.json["earlier"]) {
        for lease in earlier {
            output::hint(format!("earlier: {lease}"));
        }
        output::hint(HISTORY_LIMITS);
    } else if status.state == State::Free {
        output::hint("no earlier holder is known");
        output::hint(HISTORY_LIMITS);
    }
    let key_text = output::line(key);
    let text = match status.state {
        State::Held => table([(key, &status)].into_iter()),
        State::Free => match reservation {
            Ok(reservation) => format!("{key_text} has no holder, but is {reservation}"),
            Err(_) => format!("{key_text} is free{}", hint(&client, resource).await),
        },
        State::Contended => {
            format!("{key_text} is contended: no majority of the nodes agrees on its holder")
        }
    };
    Ok(print(text, code)?)
}

fn describe_waiter(waiter: &Waiter) -> String {
    let owner = waiter.owner.as_deref().unwrap_or("-");
    let waited = seconds(waiter.waits_for);
    match &waiter.mode {
        Some(mode) => format!("{owner} ({mode}, for {waited})"),
        None => format!("{owner} (for {waited})"),
    }
}

/// A lease that has ended.
#[derive(Deserialize)]
struct Earlier {
    owner: Option<String>,
    fencing_token: Option<u64>,
    held_for_ms: u64,
    ended_before_ms: u64,
    end: String,
}

impl fmt::Display for Earlier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [held, ago] = [self.held_for_ms, self.ended_before_ms]
            .map(|ms| seconds(Duration::from_millis(ms.saturating_add(500))));
        let (owner, end) = (self.owner.as_deref().unwrap_or("-"), &self.end);
        write!(f, "{owner} held it for {held}, {end} {ago} ago")?;
        self.fencing_token
            .map_or(Ok(()), |token| write!(f, " (token {token})"))
    }
}
