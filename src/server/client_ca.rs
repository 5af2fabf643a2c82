//! Loads and reloads `tls_client_ca_file`, which says whose certificates the gateway accepts.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use humantime::format_rfc3339_seconds;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, warn};

use crate::tls::trust::{ClientVerifier, Trust};
use crate::util::files::{self, FileError};
use crate::util::warning;

/// The interval between checks for expired CA certificates.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// What a usable file contains.
#[derive(PartialEq)]
enum Contents {
    Certificates,
    Nothing,
}

pub(super) fn read(path: &Path) -> Result<Arc<ClientVerifier>, FileError> {
    parse(path, &files::read(path)?)
}

fn parse(path: &Path, text: &str) -> Result<Arc<ClientVerifier>, FileError> {
    let trust = Trust::parse(path, text)?;
    if let Some(name) = &trust.accidental_ca {
        let problem = format!(
            "the certificate {name:?} looks like that of one client, but is a CA, so its holder could act as any client; issue it again with the same key, and with basicConstraints=CA:FALSE, or with keyUsage=keyCertSign if it is meant as a CA"
        );
        return Err(FileError::new(path, problem));
    }
    let verifier = ClientVerifier::new(trust);
    Ok(Arc::new(
        verifier.map_err(|error| FileError::new(path, error))?,
    ))
}

/// Passes each version of the file to `trust`, for new connections, and then to `clients`, for open
/// ones. Tells `report` whether the file is unusable or empty. Never returns.
pub(super) async fn reload(
    path: &Path,
    clients: &watch::Sender<Arc<ClientVerifier>>,
    trust: impl Fn(Arc<ClientVerifier>),
    report: impl Fn(bool),
) {
    warning::log_new(&clients.borrow().trust.warnings, &[]);
    let apply = |text: &str| {
        let (new, contents) = if is_empty(text) {
            (Arc::default(), Contents::Nothing)
        } else {
            (parse(path, text)?, Contents::Certificates)
        };
        trust(Arc::clone(&new));
        let old = clients.send_replace(Arc::clone(&new));
        warning::log_new(&new.trust.warnings, &old.trust.warnings);
        Ok(contents)
    };
    let report = |outcome: Result<Contents, FileError>| {
        report(outcome != Ok(Contents::Certificates));
        match outcome {
            Ok(Contents::Nothing) => error!(
                "tls_client_ca_file {} is deleted or empty, so every client is refused; restore it",
                path.display()
            ),
            outcome => files::log_outcome("the client CAs", outcome.map(drop)),
        }
    };
    tokio::join!(
        files::watch_credentials(path, is_empty, report, apply),
        warn_about_expired(clients.subscribe()),
    );
}

/// Returns whether a file has only comments. Other text without a certificate may be a mistake, such
/// as a certificate in another encoding.
fn is_empty(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    lines.all(|line| line.is_empty() || line.starts_with('#'))
}

/// Warns once about each CA certificate that has expired. Client certificates that it issued are
/// still accepted, because rejecting them would end all leases at that moment.
async fn warn_about_expired(clients: watch::Receiver<Arc<ClientVerifier>>) {
    let mut known = BTreeSet::new();
    loop {
        let verifier = Arc::clone(&clients.borrow());
        for (name, end) in verifier.trust.expired() {
            if known.insert(name.to_owned()) {
                let end = format_rfc3339_seconds(end);
                warn!(
                    "the CA certificate {name:?} in tls_client_ca_file expired at {end}; its clients are still accepted"
                );
            }
        }
        sleep(EXPIRY_CHECK_INTERVAL).await;
    }
}
