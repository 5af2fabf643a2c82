//! The TLS configuration of the client: trusted CAs and the client certificate.

use std::fs::Metadata;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::SystemTime;

use rustls::client::WantsClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use crate::{BoxError, Error, files, no_crypto};

/// The root certificates of the system. Loading them opens hundreds of files, so it happens once,
/// and only for https.
static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

type Loader = dyn Fn() -> Result<ClientConfig, BoxError> + Send + Sync;

#[derive(Default)]
pub(crate) struct Tls {
    pub ca_file: Option<PathBuf>,
    /// The files with the client certificate and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// A function that replaces the default way to build the configuration from the files.
    pub loader: Option<Box<Loader>>,
}

/// The size and the time of the last change of each file that exists.
pub(crate) type Fingerprint = Vec<Option<(u64, SystemTime)>>;

impl Tls {
    /// Returns a value that changes when one of the files is replaced.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let version = |path: &PathBuf| {
            let file = path.metadata().ok()?;
            Some((file.len(), changed_at(&file)?))
        };
        self.files().map(version).collect()
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let identity = self.identity.iter().flat_map(|(chain, key)| [chain, key]);
        self.ca_file.iter().chain(identity)
    }

    /// Builds the configuration from the files, or with the loader if there is one.
    pub(crate) fn config(&self) -> Result<ClientConfig, Error> {
        if let Some(loader) = &self.loader {
            return loader().map_err(|error| Error::Invalid(error.to_string()));
        }
        let provider = provider().ok_or_else(|| Error::Invalid(no_crypto::ADVICE.into()))?;
        let mut roots = SYSTEM_ROOTS.clone();
        if let Some(path) = &self.ca_file {
            for certificate in certificates(path)? {
                let added = roots.add(certificate);
                added.map_err(|error| files::invalid(path, error))?;
            }
        }
        let Some((chain, key_file)) = &self.identity else {
            return Ok(trusting(provider, roots)?.with_no_client_auth());
        };
        // The error of the parser might quote the key.
        let problem = "it contains no private key in the PEM format, or the key has a password";
        let key = PrivateKeyDer::from_pem_slice(files::read(key_file)?.as_bytes());
        let key = key.map_err(|_| files::invalid(key_file, problem))?;
        let config = trusting(provider, roots)?.with_client_auth_cert(certificates(chain)?, key);
        config.map_err(|error| files::invalid(key_file, error))
    }
}

/// Returns the change time of the inode. The modification time is not enough, because `cp -p` and
/// some image builders preserve it.
#[cfg(unix)]
fn changed_at(file: &Metadata) -> Option<SystemTime> {
    use std::os::unix::fs::MetadataExt;
    let (seconds, nanos) = (file.ctime().try_into(), file.ctime_nsec().try_into());
    SystemTime::UNIX_EPOCH.checked_add(std::time::Duration::new(seconds.ok()?, nanos.ok()?))
}

#[cfg(not(unix))]
fn changed_at(file: &Metadata) -> Option<SystemTime> {
    file.modified().ok()
}

/// Returns a configuration for a client that never uses TLS. It reads no file, and needs no crypto
/// provider.
pub(crate) fn unused_config() -> Result<ClientConfig, Error> {
    let provider = provider().unwrap_or_else(|| Arc::new(no_crypto::provider()));
    Ok(trusting(provider, RootCertStore::empty())?.with_no_client_auth())
}

/// Starts a configuration that trusts `roots`.
fn trusting(
    provider: Arc<CryptoProvider>,
    roots: RootCertStore,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| Error::Invalid(error.to_string()))?;
    Ok(builder.with_root_certificates(roots))
}

/// Returns the crypto provider that the program has installed, or else that of a feature. rustls
/// would panic if it had to choose between two.
#[allow(
    deprecated,
    reason = "newer versions of rustls advise aws-lc-rs, which is optional"
)]
fn provider() -> Option<Arc<CryptoProvider>> {
    let enabled: &[fn() -> CryptoProvider] = &[
        #[cfg(feature = "aws-lc-rs")]
        rustls::crypto::aws_lc_rs::default_provider,
        #[cfg(feature = "ring")]
        rustls::crypto::ring::default_provider,
    ];
    let installed = CryptoProvider::get_default().cloned();
    installed.or_else(|| enabled.first().map(|create| Arc::new(create())))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_slice_iter(files::read(path)?.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| files::invalid(path, "it contains no certificate in the PEM format"))
}
