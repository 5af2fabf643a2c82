//! Certificates and keys, for the gateway's listener and for its connections to other servers.

pub(crate) mod certificate;
pub mod client_certificate;
pub mod pem;
pub mod trust;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the crypto provider that the process has installed, or else that of ring.
#[allow(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but aws-lc takes minutes to compile"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    let installed = CryptoProvider::get_default().cloned();
    installed.unwrap_or_else(|| Arc::new(rustls::crypto::ring::default_provider()))
}
