//! The release after the command has ended, which may show that the lock had been lost.
//!
//! A loss stays unnoticed if the response is lost, very late or a 503. A loss is reported wrongly
//! if a proxy repeats the release at a gateway that knows nothing of the lease, or if the command
//! has released its own lock and no gateway reports that within 1.2 s.

use redlockd_client::{Client, Error, Guard, Loss, Resource};
use tokio::time::sleep;

use super::{LockArgs, report};
use crate::protocol::delays::GOSSIP_INTERVAL;

/// How often a gateway is asked again whether the command has released its own lock.
const REPEATS: usize = 6;

/// What a release shows about the work before it.
pub(super) enum Released {
    /// Nothing shows that the work ran without the lock. The release itself may have failed.
    InTime,
    /// The lease had ended before the work did, and no gateway reports a release.
    TooLate,
}

/// Releases the lock, and reports a problem. A lease from `--lease-id` is extended instead, which
/// also shows whether it has lasted.
pub(super) async fn release(guard: Guard, client: &Client, args: &LockArgs) -> Released {
    let lease = guard.lease();
    let result = if args.adopts() {
        extend_once_more(guard).await
    } else {
        guard.release().await
    };
    match result {
        Ok(())
        | Err(Error::Lost {
            is_released: true, ..
        }) => Released::InTime,
        // The lease has run out while the release was under way.
        Err(Error::Lost { cause, .. }) if cause != Loss::Forced && lease.expires_in().is_zero() => {
            Released::InTime
        }
        Err(Error::Lost {
            cause,
            is_expired,
            detail,
            ..
        }) => {
            let is_unexplained = cause == Loss::Ended && !is_expired;
            if is_unexplained && was_released(lease.id(), client, args).await {
                return Released::InTime;
            }
            let what = "the lock was lost while the command ran";
            report(&args.key, format!("{what}: {detail}"));
            // After any other loss, the lease was still valid when the work ended.
            if matches!(cause, Loss::Forced | Loss::Ended) {
                Released::TooLate
            } else {
                Released::InTime
            }
        }
        Err(error) => {
            let what = "the lock was not released, and expires by itself";
            let why = args.client.explain(&error);
            report(&args.key, format!("{what}: {why}"));
            Released::InTime
        }
    }
}

/// Extends an adopted lease, and stops renewing it. Fails only if a gateway reports its end: after
/// any other error, the lease was still valid when the work ended.
async fn extend_once_more(guard: Guard) -> Result<(), Error> {
    match guard.hand_over().await {
        Err(
            loss @ Error::Lost {
                cause: Loss::Forced | Loss::Ended,
                ..
            },
        ) => Err(loss),
        _ => Ok(()),
    }
}

/// Returns whether a lease that has ended was released, as by the command itself. The granting
/// gateway learns of a release through another gateway only a moment later.
async fn was_released(id: &str, client: &Client, args: &LockArgs) -> bool {
    let resource = match args.limit {
        Some(_) => Resource::Semaphore(args.key.as_str()),
        None => Resource::Lock(args.key.as_str()),
    };
    for _ in 0..REPEATS {
        sleep(2 * GOSSIP_INTERVAL).await;
        // An adopted lease must not be released, and its caller may lack the permission.
        let result = if args.adopts() {
            args.lock(client).adopt(id).no_wait().await.map(drop)
        } else {
            client.release_held(resource, id).await.map(drop)
        };
        match result {
            Err(Error::Lost {
                is_released: true, ..
            }) => return true,
            Err(Error::Lost {
                cause: Loss::Ended,
                is_expired: false,
                ..
            }) => {}
            result => return result.is_ok(),
        }
    }
    false
}
