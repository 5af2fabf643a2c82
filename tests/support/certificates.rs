//! Certificates for tests.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

/// A certificate authority for servers and clients.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The certificate of the authority.
    pub file: PathBuf,
}

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Authority {
    /// Creates an authority and writes its certificate into `directory`. Two authorities with the
    /// same name have different keys.
    pub fn new(directory: &Path, name: &str) -> Self {
        Self::until(directory, name, 4096)
    }

    /// Creates an authority whose certificate expires on January 1 of `year`.
    pub fn until(directory: &Path, name: &str, year: i32) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer = CertifiedIssuer::self_signed(params, new_key()).unwrap();
        let file = directory.join(format!("{name}.pem"));
        std::fs::write(&file, issuer.pem()).unwrap();
        Self { issuer, file }
    }

    /// Issues a certificate for these DNS names or URIs.
    pub fn issue(&self, names: &[&str]) -> CertificateFiles {
        self.issue_with(names, new_key(), |_| {})
    }

    /// Issues a certificate for this key.
    pub fn issue_for_key(&self, names: &[&str], key: KeyPair) -> CertificateFiles {
        self.issue_with(names, key, |_| {})
    }

    /// Issues a certificate that is valid in these years.
    pub fn issue_for(&self, names: &[&str], years: Range<i32>) -> CertificateFiles {
        self.issue_with(names, new_key(), |params| {
            params.not_before = date_time_ymd(years.start, 1, 1);
            params.not_after = date_time_ymd(years.end, 1, 1);
        })
    }

    /// Issues a certificate that is valid between these times.
    pub fn issue_between(&self, names: &[&str], times: Range<SystemTime>) -> CertificateFiles {
        self.issue_with(names, new_key(), |params| {
            params.not_before = times.start.into();
            params.not_after = times.end.into();
        })
    }

    fn issue_with(
        &self,
        names: &[&str],
        key: KeyPair,
        change: impl FnOnce(&mut CertificateParams),
    ) -> CertificateFiles {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.subject_alt_names = names.iter().map(|name| alternative_name(name)).collect();
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let directory = tempfile::tempdir_in(self.file.parent().unwrap())
            .unwrap()
            .keep();
        let files = CertificateFiles {
            certificate: directory.join("certificate.pem"),
            key: directory.join("key.pem"),
        };
        std::fs::write(&files.certificate, certificate.pem()).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        files
    }

    pub fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(&self.file).unwrap())
            .unwrap();
        roots
    }

    /// Returns the TLS settings of a server for `localhost` that demands a certificate of this
    /// authority.
    pub fn server(&self) -> Arc<ServerConfig> {
        let (provider, files) = (
            Arc::clone(self.client(None).crypto_provider()),
            self.issue(&["localhost"]),
        );
        let verifier =
            WebPkiClientVerifier::builder_with_provider(self.roots().into(), Arc::clone(&provider));
        let chain = vec![CertificateDer::from_pem_file(&files.certificate).unwrap()];
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap())
            .with_single_cert(chain, PrivateKeyDer::from_pem_file(&files.key).unwrap());
        Arc::new(config.unwrap())
    }

    /// Returns the TLS settings of a client that trusts this authority and presents `shown`.
    pub fn client(&self, shown: Option<&CertificateFiles>) -> Arc<ClientConfig> {
        #[allow(deprecated, reason = "the gateway uses ring too")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(self.roots());
        Arc::new(match shown {
            None => builder.with_no_client_auth(),
            Some(files) => {
                let chain = CertificateDer::pem_file_iter(&files.certificate).unwrap();
                let chain = chain.map(Result::unwrap).collect();
                builder
                    .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&files.key).unwrap())
                    .unwrap()
            }
        })
    }
}

/// Generates a key for P-256. With P-384, which is rcgen's default, handshakes are far slower.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap()
}

fn alternative_name(name: &str) -> SanType {
    if name.contains("://") {
        SanType::URI(name.try_into().unwrap())
    } else {
        SanType::DnsName(name.try_into().unwrap())
    }
}
