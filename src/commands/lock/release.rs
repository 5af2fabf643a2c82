//! The release after the command has ended, which may show that the lock had been lost.

use redlockd_client::{Error, Guard, Loss};

use super::{LockArgs, report};

/// What a release shows about the work before it.
pub(super) enum Released {
    /// Nothing shows that the work ran without the lock. The release itself may have failed.
    InTime,
    /// The gateway reports that the lease was forced, or had expired before the work ended.
    TooLate,
}

/// Releases the lock, and reports a problem. The guard of a lease from `--lease-id` only stops
/// renewing it.
pub(super) async fn release(guard: Guard, args: &LockArgs) -> Released {
    let lease = guard.lease();
    match guard.release().await {
        Ok(()) => Released::InTime,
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
            let what = "the lock was lost while the command ran";
            report(&args.key, format!("{what}: {detail}"));
            // Otherwise the command may have released its own lock through another gateway.
            if cause == Loss::Forced || is_expired {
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
