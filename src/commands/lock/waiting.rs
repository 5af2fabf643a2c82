//! What a job prints while it waits for its lock, and when it does not get it.

use std::io::{IsTerminal, stderr};
use std::pin::pin;
use std::time::Duration;

use redlockd_client::{Error, Guard, Lock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::nesting::{must_give_up, waits_for_itself};
use super::{Ended, LockArgs, report};
use crate::commands::client::is_set;
use crate::util::duration;

/// Delay before a wait for another holder is reported. cron mails all output, so short waits print
/// nothing.
const REPORT_HOLDER_AFTER: Duration = Duration::from_secs(2);

/// Waits for the lock. Reports each new reason for the wait, and a failure, on standard error.
/// At a terminal and in a CI job, also prints a reminder with the first refusal of each minute. An
/// earlier refusal could name a holder that has left.
pub(crate) async fn acquire(args: &LockArgs, lock: Lock) -> Result<Guard, Ended> {
    let started = Instant::now();
    let report_holder_at = started + REPORT_HOLDER_AFTER;
    // CircleCI cancels a step that prints nothing for ten minutes. cron would mail the reminders.
    let may_remind = !args.quiet && (stderr().is_terminal() || is_set("CI"));
    let (sender, mut last_error) = watch::channel(None);
    let lock = lock.on_wait(move |error| drop(sender.send_replace(Some(error.clone()))));
    let mut acquiring = pin!(lock.into_future());
    let (mut reported, mut reminded_at_minute) = (None, 0);
    loop {
        let waited = started.elapsed();
        let is_early = waited < REPORT_HOLDER_AFTER;
        if let Some(error) = &*last_error.borrow_and_update() {
            if must_give_up(args, error, waited) {
                return Err(fail(args, error));
            }
            let is_silent = matches!(error, Error::Locked { .. }) && (is_early || args.quiet);
            let line = reason(args, error);
            if !is_silent && reported.as_ref() != Some(&line) {
                report(&args.key, &line);
                reported = Some(line);
            }
            let minute = waited.as_secs() / 60;
            if may_remind && minute > reminded_at_minute {
                report(&args.key, reminder(args, minute, error));
                reminded_at_minute = minute;
            }
        }
        tokio::select! {
            acquired = &mut acquiring => return acquired.map_err(|error| fail(args, &error)),
            Ok(()) = last_error.changed() => {}
            () = sleep_until(report_holder_at), if is_early => {}
        }
    }
}

/// Returns the line that says why the job waits. It has no times, so it changes only with the
/// reason.
fn reason(args: &LockArgs, error: &Error) -> String {
    match (error, error.holder()) {
        (_, Some(holder)) if args.limit.is_none() && !is_behind_writer(error) => {
            format!("waiting for {holder} to release the lock")
        }
        (Error::Locked { .. }, _) => format!("waiting for the lock: {error}"),
        _ => format!("still waiting: {}", args.client.explain(error)),
    }
}

/// Returns the line that says how long the job has waited, who holds the lock, and since when.
fn reminder(args: &LockArgs, minutes: u64, error: &Error) -> String {
    let held = error
        .holder()
        .and_then(|holder| Some((holder, duration::rounded(holder.held_for?))));
    let why = match held {
        Some((holder, time)) if args.limit.is_some() => {
            format!("{holder} has held one of the slots for {time}")
        }
        Some((holder, time)) if is_behind_writer(error) => {
            format!("a writer waits for the lock, which {holder} has held for {time}")
        }
        Some((holder, time)) => format!("{holder} has held the lock for {time}"),
        None => args.client.explain(error),
    };
    let waited = duration::format(Duration::from_secs(60 * minutes));
    format!("still waiting after {waited}: {why}")
}

/// Returns whether a reader was refused because a writer waits. The holder is then not the cause.
fn is_behind_writer(error: &Error) -> bool {
    matches!(error, Error::Locked { writer_waits, .. } if *writer_waits)
}

/// Returns whether a refusal of the options speaks of the TTL. All such refusals have one code, and
/// only a note on their wording depends on this.
fn mentions_ttl(error: &Error) -> bool {
    let is_invalid = matches!(error, Error::Invalid(_)) || error.code() == Some("invalid_request");
    let text = error.to_string().to_lowercase();
    // A quoted key may contain the letters, as `throttle` does.
    is_invalid && (text.starts_with("ttl:") || text.contains("the ttl"))
}

/// Reports why the command does not start.
fn fail(args: &LockArgs, error: &Error) -> Ended {
    if waits_for_itself(args, error) {
        report(
            &args.key,
            "this command already runs under the lock, so it would wait for itself: remove the inner redlockd lock, or use another name",
        );
        if args.limit.is_some_and(|limit| limit > 1) && args.wait.is_none() {
            report(
                &args.key,
                "to wait for the slot of another job, add --wait DURATION",
            );
        }
        return Ended::Refused;
    }
    if args.adopts() && matches!(error, Error::Lost { .. }) {
        report(&args.key, format!("not started: {error}"));
        return Ended::Lost;
    }
    let ended = match error {
        Error::Locked { .. } if args.quiet => return Ended::Contended,
        Error::Locked { .. } => Ended::Contended,
        Error::Unavailable { .. } => Ended::Unavailable,
        _ => Ended::Refused,
    };
    let mut why = args.client.explain(error);
    if mentions_ttl(error) {
        why += &args.note_on_ttl();
    }
    let line = match (ended, args.wait.map(duration::format)) {
        (Ended::Refused, _) | (Ended::Unavailable, None) => why,
        (_, Some(wait)) => format!("gave up after {wait}: {why}"),
        (_, None) => format!("not started: {why}"),
    };
    report(&args.key, line);
    ended
}
