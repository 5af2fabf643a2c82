//! `redlockd release`: releases a lease by its id, or a lock by force.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use redlockd_client::{self as client, Client, Loss, Resource};

use super::client::{ClientArgs, lease_id};
use super::force::{Force, Outcome};
use super::resource::{hint, is_held, resource};
use super::{SUCCESS, output, print};
use crate::protocol::LockKey;

#[derive(Args)]
pub struct ReleaseArgs {
    /// Name of the lock
    #[arg(value_name = "KEY", value_parser = |text: &str| LockKey::new(text))]
    key: LockKey,
    /// KEY is a semaphore, as in redlockd lock --limit
    #[arg(long)]
    semaphore: bool,
    /// Release the lock even though other callers hold it. They are asked to release it first, and
    /// have until their leases expire
    #[arg(long, requires = "reason")]
    force: bool,
    /// Take the lock at once, without asking its holders
    #[arg(long, requires = "force")]
    now: bool,
    /// Reason for the forced release. The gateway logs it and passes it to the holder
    #[arg(long, value_name = "TEXT", requires = "force")]
    reason: Option<String>,
    /// Fencing token of the holder to remove. Other readers and slots stay. An exclusive holder
    /// stays if its token is greater [default: all that hold KEY when the command starts]
    #[arg(long, value_name = "TOKEN", requires = "force", value_parser = fencing_token)]
    fencing_token: Option<u64>,
    /// Release the lock only if this lease holds it. If it holds a slot of the semaphore KEY
    /// instead, free that slot
    #[arg(
        long,
        value_name = "ID",
        allow_hyphen_values = true,
        conflicts_with = "force"
    )]
    lease_id: Option<String>,
    /// Like --lease-id, with the id in a file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["force", "now", "reason", "lease_id"])]
    lease_id_file: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Releases a lock. Without a lease id or `--force`, the exit code is 2, as for any usage error.
pub(super) async fn run(args: ReleaseArgs) -> Result<ExitCode, Box<dyn Error>> {
    // The error of clap would name the options, but not say which one fits.
    if !args.force && args.lease_id.is_none() && args.lease_id_file.is_none() {
        output::message(
            "redlockd: to release your own lease, add --lease-id ID or --lease-id-file FILE; to release another caller's lock, add --force --reason TEXT --fencing-token TOKEN, with the token that redlockd show prints",
        );
        return Ok(ExitCode::from(2));
    }
    let client = args.client.client()?;
    let resource = resource(args.key.as_str(), args.semaphore);
    let text = match lease_id(args.lease_id.as_deref(), args.lease_id_file.as_deref())? {
        Some(id) => release_lease(&client, resource, id.reveal())
            .await
            .map_err(|error| args.client.explain(&error))?,
        None => release_by_force(&client, resource, &args).await?,
    };
    Ok(print(text, SUCCESS)?)
}

/// Releases a lease, which may hold a slot although `resource` is the lock of that name. Returns the
/// text to print.
///
/// After a lost response, the lease counts as released unless it is reported as expired or forced.
async fn release_lease(
    client: &Client,
    resource: Resource<'_>,
    id: &str,
) -> Result<String, client::Error> {
    let (Resource::Lock(key) | Resource::Semaphore(key)) = resource;
    let (semaphore, key) = (Resource::Semaphore(key), output::line(key));
    let mut released = match client.release_held(resource, id).await {
        Ok(true) => return Ok(format!("{key} is released")),
        Err(error) if !matches!(error, client::Error::Lost { .. }) => return Err(error),
        released => released,
    };
    if resource != semaphore {
        match client.release_held(semaphore, id).await {
            Ok(true) => return Ok(format!("{key} is released (a slot of the semaphore)")),
            // If nothing is known of a slot, the lock's response says more.
            Err(client::Error::Lost {
                cause: Loss::Ended,
                is_expired: false,
                ..
            }) => {}
            slot => released = slot,
        }
    }
    released.map(|_| format!("{key} was not held by this lease"))
}

/// Releases the lock of other callers. Returns the text to print.
async fn release_by_force(
    client: &Client,
    resource: Resource<'_>,
    args: &ReleaseArgs,
) -> Result<String, String> {
    let key = output::line(&args.key);
    let force = Force {
        client,
        resource,
        reason: args.reason.as_deref().unwrap_or_default(),
        is_now: args.now,
    };
    let outcome = force.run(args.fencing_token).await;
    Ok(
        match outcome.map_err(|error| args.client.explain(&error))? {
            Outcome::Released => format!("{key} is released"),
            Outcome::Removed(holder) => {
                let token = holder.fencing_token.unwrap_or_default();
                let holder = output::line(holder.to_string());
                format!("{key} is released for one holder: {holder}, token {token}")
            }
            Outcome::NoSuchHolder(token) => {
                let hint = hint(client, resource).await;
                format!("no holder of {key} has the token {token}, so nothing was released{hint}")
            }
            Outcome::NotHeld if is_held(client, resource).await => {
                format!(
                    "{key} has a later holder, who keeps it{}",
                    hint(client, resource).await
                )
            }
            Outcome::NotHeld => format!("{key} was free{}", hint(client, resource).await),
        },
    )
}

/// Parses a fencing token.
fn fencing_token(text: &str) -> Result<u64, String> {
    match text.parse::<u64>() {
        Ok(0) => Err("no holder has the token 0; redlockd show KEY lists the tokens".into()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}
