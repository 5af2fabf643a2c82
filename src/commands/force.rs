//! `redlockd release --force`: takes a lock from its present holders, and from no later one.

use std::pin::pin;
use std::time::Duration;

use redlockd_client::{Client, Error, Outage, Resource};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::output;
use crate::duration;

/// The remaining time that is assumed for a lease that cannot be inspected: the default `max_ttl`.
const DEFAULT_MAX_TTL: Duration = Duration::from_secs(5 * 60);
/// How long a gateway may take to refuse a release request. After this time, the command assumes
/// that the holder has been asked.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before the holder is asked again. A gateway of 0.3.0 withdraws the previous request
/// when it notices the closed connection, and must not withdraw the new one with it.
const RETRY_DELAY: Duration = Duration::from_millis(100);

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
    let deadline = seen.as_ref().ok().map(|(_, left)| Instant::now() + *left);
    let (newest, left) = seen.unwrap_or((None, DEFAULT_MAX_TTL));
    let wait = (!is_now).then_some(left);
    let mut releasing = pin!(async {
        let Some(token) = token.or(newest) else {
            return without_token(client, resource, reason, wait).await;
        };
        let send = async |wait| {
            client
                .force_release_up_to(resource, token, reason, wait)
                .await
        };
        let result = match deadline {
            Some(deadline) if !is_now => ask_until(deadline, send).await,
            _ => send(wait).await,
        };
        match result {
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
    let result = releasing.await;
    if !is_now && result.as_ref().is_err_and(is_connection_lost) {
        eprintln!(
            "the holder may keep the lock, because the request has ended with its connection: run the command again, or add --now"
        );
    }
    result
}

/// Asks the holders to release the lock, and takes it at `deadline`. `send` sends the forced
/// release with its fencing token, and asks first if it gets a time to wait.
///
/// The request is silent while it waits, so a load balancer may close its connection. That
/// withdraws the request, and this function sends it again.
async fn ask_until(
    deadline: Instant,
    send: impl AsyncFn(Option<Duration>) -> Result<bool, Error>,
) -> Result<bool, Error> {
    // Returns `None` if the connection was lost after the holder had been asked.
    let ask = async || {
        let sent = Instant::now();
        match send(Some(deadline - sent)).await {
            Err(error) if is_connection_lost(&error) && sent.elapsed() >= REFUSAL_TIMEOUT => None,
            result => Some(result),
        }
    };
    if let Some(result) = ask().await {
        return result;
    }
    let result = loop {
        sleep(RETRY_DELAY).await;
        // The gateway would wait for the lease as it has been renewed since.
        match timeout_at(deadline, ask()).await {
            Ok(Some(result)) => break result,
            Ok(None) => {}
            Err(_) => break send(None).await,
        }
    };
    match result {
        Err(error) if error.code() != Some("not_holder") => Err(error),
        // If the lock is free or has a later holder, it was released between two requests.
        _ => Ok(true),
    }
}

fn is_connection_lost(error: &Error) -> bool {
    matches!(
        error,
        Error::Unavailable {
            cause: Outage::Proxy | Outage::Disconnected | Outage::Timeout,
            ..
        }
    )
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
