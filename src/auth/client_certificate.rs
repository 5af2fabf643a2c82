//! Client certificates, which are checked for each request and not only during the TLS handshake.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::sync::watch;
use x509_cert::der::Decode;

use crate::tls::certificate::{Certificate, names};
use crate::tls::trust::ClientVerifier;

/// A client certificate that was verified during the TLS handshake.
pub struct ClientCertificate {
    pub(crate) names: Vec<String>,
    chain: Vec<CertificateDer<'static>>,
    expires: SystemTime,
    verifier: watch::Receiver<Arc<ClientVerifier>>,
    /// The verifier that last accepted the certificate. The chain is verified again when the
    /// current verifier is a different one.
    verified_by: Mutex<Arc<ClientVerifier>>,
}

/// The current validity of a client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Valid,
    Expired,
    /// It is revoked, or the issuing CA is no longer trusted.
    Withdrawn,
}

/// How long a certificate is still accepted after it expires, to allow for clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

impl ClientCertificate {
    /// Parses the client's certificate chain. Returns `None` if the chain is empty or its first
    /// certificate is malformed. `verified_by` is the verifier from before the handshake, which may
    /// have been replaced during it.
    pub(crate) fn of(
        chain: &[CertificateDer<'_>],
        verifier: watch::Receiver<Arc<ClientVerifier>>,
        verified_by: Arc<ClientVerifier>,
    ) -> Option<Self> {
        let certificate = Certificate::from_der(chain.first()?).ok()?;
        let end = certificate.tbs_certificate().validity().not_after;
        Some(Self {
            names: names(&certificate),
            chain: chain.iter().map(|der| der.clone().into_owned()).collect(),
            expires: end.to_system_time(),
            verifier,
            verified_by: verified_by.into(),
        })
    }

    pub(crate) fn standing(&self) -> Standing {
        let now = SystemTime::now();
        let current = Arc::clone(&self.verifier.borrow());
        let mut verified_by = self.verified_by.lock();
        if !Arc::ptr_eq(&verified_by, &current) {
            // Verify an expired certificate as of its expiry time, so that it is reported as
            // expired below and not as withdrawn.
            let time = now.min(self.expires).duration_since(SystemTime::UNIX_EPOCH);
            let time = UnixTime::since_unix_epoch(time.unwrap_or_default());
            let verified = current.verify_client_cert(&self.chain[0], &self.chain[1..], time);
            if verified.is_err() {
                return Standing::Withdrawn;
            }
            *verified_by = current;
        }
        if self.expires + CLOCK_SKEW < now {
            Standing::Expired
        } else {
            Standing::Valid
        }
    }

    /// Returns the time until the certificate expires.
    pub(crate) fn left(&self) -> Duration {
        let left = self.expires.duration_since(SystemTime::now());
        left.unwrap_or_default()
    }
}
