//! Builds the TLS configurations and HTTP clients for [outbound](crate::util::outbound) requests.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Url};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::VerifierBuilderError;

use super::client_certificate::Identity;
use super::provider;
use super::trust::{ServerVerifier, Trust};
use crate::util::files::{self, FileError};
use crate::util::outbound::USER_AGENT;

/// Connect timeout. Linux retransmits a lost SYN after 1 s and again 2 s later, and this timeout
/// leaves time for both.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The certificates of a TLS client. By default it trusts the system's CA certificates, or those in
/// `SSL_CERT_FILE`, and presents none.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsOptions {
    /// A file with additional trusted CA certificates.
    pub ca: Option<PathBuf>,
    /// The client certificate and its private key.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot set up TLS: {0}")]
    Client(#[from] reqwest::Error),
    #[error("cannot set up TLS: {0}")]
    Trust(#[from] VerifierBuilderError),
}

impl TlsOptions {
    /// Reads the certificate files and builds a rustls client configuration.
    pub(crate) fn config(&self) -> Result<ClientConfig, TlsError> {
        self.config_trusting(&rustls_native_certs::load_native_certs().certs)
    }

    /// Works like [`Self::config`], but trusts `roots` instead of the system's CA certificates.
    pub(crate) fn config_trusting(
        &self,
        roots: &[CertificateDer<'_>],
    ) -> Result<ClientConfig, TlsError> {
        let trust = match &self.ca {
            Some(path) => Trust::parse(path, &files::read(path)?)?,
            None => Trust::default(),
        };
        let verifier = ServerVerifier::new(trust.with_roots(roots))?;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("a provider supports TLS 1.2 or 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let Some((certificate, key)) = &self.certificate else {
            return Ok(builder.with_no_client_auth());
        };
        let identity = Identity::new(certificate.clone(), key.clone())?;
        Ok(builder.with_client_cert_resolver(Arc::new(identity)))
    }

    /// Reads the certificate files and builds an HTTP client that uses no proxy.
    pub(crate) fn client(&self) -> Result<Client, TlsError> {
        build(Client::builder().no_proxy(), self.config()?)
    }

    /// Works like [`Self::client`], but uses the proxy that the environment names.
    pub(crate) fn client_over_proxy(&self) -> Result<Client, TlsError> {
        build(Client::builder(), self.config()?)
    }

    /// Builds a client for a command's requests to `url`. Reads certificates only for https, and
    /// the system's certificates only once per process.
    pub(crate) fn client_for(&self, url: &Url, builder: ClientBuilder) -> Result<Client, TlsError> {
        let config = match url.scheme() {
            "https" => self.config_trusting(system_roots())?,
            _ => Self::default().config_trusting(&[])?,
        };
        build(builder, config)
    }
}

/// Returns the CA certificates of the system as they were at the first call. Loading them opens
/// hundreds of files.
pub(crate) fn system_roots() -> &'static [CertificateDer<'static>] {
    static ROOTS: OnceLock<Vec<CertificateDer>> = OnceLock::new();
    ROOTS.get_or_init(|| rustls_native_certs::load_native_certs().certs)
}

fn build(builder: ClientBuilder, tls: ClientConfig) -> Result<Client, TlsError> {
    let builder = builder
        .user_agent(USER_AGENT)
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT);
    Ok(builder.tls_backend_preconfigured(tls).build()?)
}

#[cfg(test)]
mod tests {
    use hyper::Method;
    use reqwest::Request;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::util::outbound::{MAX_BODY_BYTES, send};

    const LONG_TIMEOUT: Duration = Duration::from_secs(120);

    /// Returns the status or error for a server that sends `response` and keeps the connection
    /// open.
    async fn outcome(response: &str, limit: Duration) -> Result<u16, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/path?secret", listener.local_addr().unwrap());
        let request = Request::new(Method::GET, url.parse().unwrap());
        let response = response.to_owned();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            let _ = stream.write_all(response.as_bytes()).await;
            std::future::pending::<()>().await;
        });
        let client = TlsOptions::default().client().unwrap();
        let answer = send(&client, request, limit).await;
        server.abort();
        match answer {
            Ok(answer) => Ok(answer.status().as_u16()),
            Err(error) => Err(error.to_string()),
        }
    }

    #[tokio::test]
    async fn a_response_is_bounded_in_size_and_time_and_a_redirect_is_not_followed() {
        let empty = "HTTP/1.1 204 No Content\r\n\r\n";
        assert_eq!(outcome(empty, LONG_TIMEOUT).await, Ok(204));
        let redirect =
            "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(outcome(redirect, LONG_TIMEOUT).await, Ok(302));
        let length = MAX_BODY_BYTES + 1;
        let too_long = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
        let error = format!("the response is longer than {MAX_BODY_BYTES} bytes");
        assert_eq!(
            outcome(&(too_long + &"x".repeat(length)), LONG_TIMEOUT).await,
            Err(error)
        );
        for silent in ["", "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf"] {
            let error = outcome(silent, Duration::from_millis(500))
                .await
                .unwrap_err();
            assert!(
                error.starts_with("no response from http://127.0.0.1:")
                    && error.ends_with(" within 500ms"),
                "{error}"
            );
        }
    }

    #[tokio::test]
    async fn an_error_names_the_server_and_the_cause_without_the_url() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let url = format!("http://{address}/path?secret");
        let request = Request::new(Method::GET, url.parse().unwrap());
        let client = TlsOptions::default().client().unwrap();
        let answer = send(&client, request, LONG_TIMEOUT).await;
        let refused = std::io::Error::from(nix::errno::Errno::ECONNREFUSED);
        let expected = format!("cannot connect to http://{address}: {refused}");
        assert_eq!(answer.unwrap_err().to_string(), expected);
    }
}
