//! What a job prints while it waits for its lock, and when it does not get it.

use std::pin::pin;
use std::time::Duration;

use redlockd_client::{Error, Guard, Lock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::nesting::{must_give_up, waits_for_itself};
use super::{Ended, LockArgs, report};
use crate::duration;

/// Delay before a wait for another holder is reported. cron mails all output, so short waits print
/// nothing.
const REPORT_HOLDER_AFTER: Duration = Duration::from_secs(2);

/// Waits for the lock. Reports each new reason for the wait, and a failure, on standard error.
pub(crate) async fn acquire(args: &LockArgs, lock: Lock) -> Result<Guard, Ended> {
    let report_holder_at = Instant::now() + REPORT_HOLDER_AFTER;
    let (sender, mut last_error) = watch::channel(None);
    let lock = lock.on_wait(move |error| drop(sender.send_replace(Some(error.clone()))));
    let mut acquiring = pin!(lock.into_future());
    let mut reported = None;
    loop {
        let is_early = Instant::now() < report_holder_at;
        let line = match &*last_error.borrow_and_update() {
            Some(error) if must_give_up(args, error) => return Err(fail(args, error)),
            Some(Error::Locked { .. }) if is_early || args.quiet => None,
            Some(error @ Error::Locked { .. }) => Some(match error.holder() {
                Some(holder) if args.limit.is_none() => {
                    format!("waiting for {holder} to release the lock")
                }
                _ => format!("waiting for the lock: {error}"),
            }),
            Some(error) => Some(format!("still waiting: {}", args.client.explain(error))),
            None => None,
        };
        if let Some(line) = line.filter(|line| reported.as_ref() != Some(line)) {
            report(&args.key, &line);
            reported = Some(line);
        }
        tokio::select! {
            acquired = &mut acquiring => return acquired.map_err(|error| fail(args, &error)),
            Ok(()) = last_error.changed() => {}
            () = sleep_until(report_holder_at), if is_early => {}
        }
    }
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
    let why = args.client.explain(error);
    let line = match (ended, args.wait.map(duration::format)) {
        (Ended::Refused, _) | (Ended::Unavailable, None) => why,
        (_, Some(wait)) => format!("gave up after {wait}: {why}"),
        (_, None) => format!("not started: {why}"),
    };
    report(&args.key, line);
    ended
}
