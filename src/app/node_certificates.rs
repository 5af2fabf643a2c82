//! Reloads the TLS files for the connections to the nodes, and exports their expiry.

use std::path::{Path, PathBuf};
use std::time::Duration;

use prometheus::IntGaugeVec;
use redis::{ClientTlsConfig, TlsCertificates};
use rustls::sign::CertifiedKey;

use crate::config::Config;
use crate::nodes::redis::{NodeAddress, tls};
use crate::ops::metrics::Metrics;
use crate::server::{check_validity, expiry};
use crate::tls::pem::{self, KeyPair};
use crate::tls::provider;
use crate::util::files::{self, FileError};

/// Starts a task that applies changed files to new connections, if any file is configured.
pub(super) fn start_reloading(config: &Config, metrics: &Metrics) {
    let certificate = config.node_tls_cert_file.clone();
    let node_files = NodeTlsFiles {
        ca: config.node_tls_ca_file.clone(),
        client: certificate.zip(config.node_tls_key_file.clone()),
        nodes: config.nodes.clone(),
        expiry: metrics.node_tls_expiry.clone(),
    };
    let paths = node_files.paths();
    if paths.is_empty() {
        return;
    }
    // The configuration has loaded the files already, even if a certificate has expired.
    let contents: Result<Vec<_>, _> = paths.iter().map(|path| files::read(path)).collect();
    if let Ok(contents) = contents {
        node_files.export_expiry(&contents);
    }
    let stale = metrics.node_tls_stale.clone();
    tokio::spawn(async move {
        let name = "the TLS certificates for the nodes";
        files::reload(name, paths, stale, |contents| node_files.apply(contents)).await;
    });
}

/// The files, and where they are used. Methods take their contents in the order of [`Self::paths`].
struct NodeTlsFiles {
    ca: Option<PathBuf>,
    /// The client certificate and its key.
    client: Option<(PathBuf, PathBuf)>,
    nodes: Vec<NodeAddress>,
    expiry: IntGaugeVec,
}

impl NodeTlsFiles {
    fn paths(&self) -> Vec<PathBuf> {
        let client = self.client.iter();
        let client = client.flat_map(|(certificate, key)| [certificate, key]);
        client.chain(&self.ca).cloned().collect()
    }

    /// Uses the files for new connections. Changes nothing if one of them is unusable.
    fn apply(&self, contents: &[String]) -> Result<(), FileError> {
        let ca = self.ca.as_ref().zip(contents.last());
        if let Some((path, text)) = ca {
            pem::certificates(path, text)?;
        }
        let certificates = TlsCertificates {
            client_tls: self.client_certificate(contents)?,
            root_cert: ca.map(|(_, text)| text.clone().into_bytes()),
        };
        // Only a CA certificate can still be malformed.
        let path = self.ca.clone().unwrap_or_default();
        let config = tls::config(&certificates).map_err(|error| FileError::new(&path, error))?;
        self.nodes
            .iter()
            .for_each(|node| node.set_tls(config.clone()));
        self.export_expiry(contents);
        Ok(())
    }

    /// Returns the client certificate, if it is valid now and matches its key.
    fn client_certificate(
        &self,
        contents: &[String],
    ) -> Result<Option<ClientTlsConfig>, FileError> {
        let Some((certificate, key)) = &self.client else {
            return Ok(None);
        };
        let texts = [contents[0].clone(), contents[1].clone()];
        let pair = KeyPair::parse([certificate, key], texts)?;
        check_validity(&pair.chain[0]).map_err(|problem| FileError::new(certificate, problem))?;
        CertifiedKey::from_der(pair.chain, pair.key, &provider()).map_err(|error| {
            let certificate = certificate.display();
            let problem =
                format!("it cannot be used with the first certificate in {certificate}: {error}");
            FileError::new(key, problem)
        })?;
        let [client_cert, client_key] = pair.pem.map(String::into_bytes);
        Ok(Some(ClientTlsConfig {
            client_cert,
            client_key,
        }))
    }

    fn export_expiry(&self, contents: &[String]) {
        let ends = |path: &Path, text: &str| -> Vec<Duration> {
            let certificates = pem::certificates(path, text).unwrap_or_default();
            certificates.iter().filter_map(expiry).collect()
        };
        let export = |setting: &str, end: Option<Duration>| {
            let seconds = end.unwrap_or_default().as_secs() as i64;
            self.expiry.with_label_values(&[setting]).set(seconds);
        };
        if let Some((certificate, _)) = &self.client {
            let chain = ends(certificate, &contents[0]);
            export("node_tls_cert_file", chain.into_iter().min());
        }
        // A chain needs all its certificates, but a CA file often keeps ones that were replaced.
        if let Some((ca, text)) = self.ca.as_ref().zip(contents.last()) {
            export("node_tls_ca_file", ends(ca, text).into_iter().max());
        }
    }
}
