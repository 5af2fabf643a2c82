//! The TLS configuration for the nodes. The Redis library would build one for each connection, and
//! read all CA certificates of the system for it.

use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, UNIX_EPOCH};

use humantime::format_rfc3339_seconds;
use redis::TlsCertificates;
use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
use rustls::ClientConfig;
use rustls::Error::InvalidCertificate;
use rustls::client::Resumption;

use crate::tls::pem::KeyPair;
use crate::tls::provider;
use crate::tls::trust::{ServerVerifier, Trust};

/// The configuration without any `node_tls_*` setting.
pub(super) static DEFAULT: LazyLock<Result<Arc<ClientConfig>, String>> = LazyLock::new(|| {
    config(&TlsCertificates {
        client_tls: None,
        root_cert: None,
    })
});

/// Builds a configuration. The CAs of `certificates`, if any, replace the system's.
pub(crate) fn config(certificates: &TlsCertificates) -> Result<Arc<ClientConfig>, String> {
    let build = || -> Result<_, Box<dyn std::error::Error>> {
        let text = |pem: &[u8]| String::from_utf8_lossy(pem).into_owned();
        let trust = match &certificates.root_cert {
            Some(pem) => Trust::parse(Path::new("node_tls_ca_file"), &text(pem))?,
            None => Trust::default().with_system(),
        };
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("a provider supports TLS 1.2 or 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(trust)?));
        let Some(client) = &certificates.client_tls else {
            return Ok(builder.with_no_client_auth());
        };
        let paths = ["node_tls_cert_file", "node_tls_key_file"].map(Path::new);
        let pair = KeyPair::parse(paths, [text(&client.client_cert), text(&client.client_key)])?;
        Ok(builder.with_client_auth_cert(pair.chain, pair.key)?)
    };
    let mut config = build().map_err(|error| error.to_string())?;
    // A resumed handshake checks no certificate, so an expired one would go unnoticed until the next
    // restart. Servers with client certificates and `tls-session-caching no` also abort it.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Rewords an error about the validity period of a certificate. The library's message has the
/// current time, so each probe would log it as a new reason.
pub(super) fn with_fixed_date(error: io::Error) -> io::Error {
    let (problem, time) = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(InvalidCertificate(ExpiredContext { not_after, .. })) => ("expired at", not_after),
        Some(InvalidCertificate(NotValidYetContext { not_before, .. })) => {
            ("is not valid before", not_before)
        }
        _ => return error,
    };
    let date = format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()));
    io::Error::new(
        error.kind(),
        format!("the peer certificate {problem} {date}"),
    )
}
