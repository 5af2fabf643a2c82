//! `redlockd release --force`: takes a lock from its present holders, and from no later one.

use std::pin::pin;
use std::time::Duration;

use redlockd_client::{Client, Error, Resource};
use tokio::time::timeout;

use super::output;
use crate::duration;

/// The remaining time that is assumed for a lease that cannot be inspected: the default `max_ttl`.
const DEFAULT_MAX_TTL: Duration = Duration::from_secs(5 * 60);
/// How long a gateway may take to refuse a release request. After this time, the command assumes
/// that the holder has been asked.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Releases the lock of the holders up to `token`, or else of those that have it now. Unless
/// `is_now`, asks them first. Returns whether there were any.
pub(super) async fn release(
    client: &Client,
    resource: Resource<'_>,
    token: Option<u64>,
    reason: &str,
    is_now: bool,
) -> Result<bool, Error> {
    // The operator may lack the permission to inspect the lock.
    let seen = holders(client, resource).await;
    let (newest, left) = seen.unwrap_or((None, DEFAULT_MAX_TTL));
    let wait = (!is_now).then_some(left);
    let mut releasing = pin!(async {
        let Some(token) = token.or(newest) else {
            return without_token(client, resource, reason, wait).await;
        };
        match client
            .force_release_up_to(resource, token, reason, wait)
            .await
        {
            // Older gateways refuse the token, so this command compares it.
            Err(Error::Refused { status: 400, .. }) => match holders(client, resource).await? {
                (Some(newest), _) if newest <= token => {
                    without_token(client, resource, reason, wait).await
                }
                _ => Ok(false),
            },
            Err(error) if error.code() == Some("not_holder") => {
                match holders(client, resource).await {
                    Ok((Some(newest), _)) if token < newest => Ok(false),
                    _ => Err(error),
                }
            }
            result => result,
        }
    });
    // A gateway responds at once if it refuses the request, or if the lock is free.
    if let Ok(result) = timeout(REFUSAL_TIMEOUT, &mut releasing).await {
        return result;
    }
    if !is_now {
        let (Resource::Lock(key) | Resource::Semaphore(key)) = resource;
        let (key, left) = (output::line(key), duration::format(left));
        eprintln!(
            "the holder is asked to release {key}, and has {left} for that (--now takes it at once)"
        );
    }
    releasing.await
}

/// Returns the greatest fencing token of the holders, and the time until their leases expire.
async fn holders(
    client: &Client,
    resource: Resource<'_>,
) -> Result<(Option<u64>, Duration), Error> {
    let holders = client.get(resource).await?.holders;
    let newest = holders.iter().filter_map(|of| of.fencing_token).max();
    let left = holders.iter().filter_map(|of| of.expires_in).max();
    let seconds = left.unwrap_or_default().as_secs_f64().ceil() as u64;
    Ok((newest, Duration::from_secs(seconds)))
}

async fn without_token(
    client: &Client,
    resource: Resource<'_>,
    reason: &str,
    wait: Option<Duration>,
) -> Result<bool, Error> {
    let Some(wait) = wait else {
        return client.force_release(resource, reason).await;
    };
    match client.request_release(resource, reason, wait).await {
        // Still older gateways refuse to ask. If the reason was invalid, this fails too.
        Err(Error::Refused { status: 400, .. }) => {
            let released = client.force_release(resource, reason).await?;
            eprintln!("this gateway cannot ask the holder, so the lock is taken at once");
            Ok(released)
        }
        result => result,
    }
}
