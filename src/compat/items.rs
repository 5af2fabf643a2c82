//! Former types, constants and functions.

use std::io::stderr;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use rustls::RootCertStore;
use serde::Serialize;
use tracing::Level;
use tracing_subscriber::util::SubscriberInitExt;

use crate::auth::PermissionError;
use crate::files::FileError;
use crate::ops::logs::{LogFormat, has_colours, subscriber};
use crate::protocol::{Ballot, InspectVote, LearnedLease, rejoin};
use crate::tls::pem;

pub const OUT_OF_MEMORY: &str = "it is out of memory, so it cannot write and does not vote; raise its maxmemory, or keep other data elsewhere";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimited {
    pub retry_after: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", PermissionError::UnknownAction(.0.clone()))]
pub struct UnknownAction(pub String);

impl From<UnknownAction> for PermissionError {
    fn from(UnknownAction(action): UnknownAction) -> Self {
        Self::UnknownAction(action)
    }
}

/// An entry for [`AuditLog::write`](crate::ops::audit::AuditLog::write).
#[derive(Serialize)]
pub struct Event<'a> {
    pub time: String,
    pub event: &'static str,
    pub outcome: &'static str,
    pub key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub who: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known_by: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSettings {
    pub level: Level,
    pub format: LogFormat,
}

/// Starts logging to standard error, unless the process has a subscriber already.
pub fn init(LogSettings { level, format }: LogSettings) {
    let _ = subscriber(level, format, stderr, has_colours()).try_init();
}

/// Adds all certificates in `contents`, which was read from `path`, to the trusted `roots`.
pub fn add_roots(roots: &mut RootCertStore, path: &Path, contents: &str) -> Result<(), FileError> {
    let mut certificates = pem::certificates(path, contents)?.into_iter();
    let added = certificates.try_for_each(|certificate| roots.add(certificate));
    added.map_err(|error| FileError::new(path, error))
}

/// Returns the leases of one lock that a quarantined node must learn, each with the same margin.
pub fn to_learn<'a>(
    views: impl IntoIterator<Item = &'a InspectVote>,
    newest: Ballot,
    margin: Duration,
) -> Vec<LearnedLease> {
    rejoin::to_learn(views, newest, margin.into())
}
