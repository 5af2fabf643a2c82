//! Loads the keys of an issuer (JWKS) from a file or a URL, and reloads them when they change.

use std::path::PathBuf;
use std::time::Duration;

use hyper::StatusCode;
use hyper::header::AUTHORIZATION;
use redlockd_client::proxy::{self, Failed, Fallback, Via};
use reqwest::{Method, Request, Url};
use serde_json::Value;
use tokio::time::sleep;
use tracing::error;

use super::jwks::{KeySet, KeySetError};
use super::verifier::IssuerKeys;
use crate::tls::client::{TlsError, TlsOptions};
use crate::util::files::{self, FileError};
use crate::util::outbound::{self, RequestError, TokenError, UrlError};

/// A file or URL with a JWKS document.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum JwksSource {
    File(PathBuf),
    Url(KeysUrl),
}

/// The URL from which keys are fetched, with the credentials and CA certificates for the request.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct KeysUrl {
    pub url: Url,
    /// Set if `url` is the address of the issuer and not of its keys. The address of the keys is
    /// then found by OpenID Connect discovery.
    pub issuer: Option<String>,
    /// A file with additional trusted CA certificates.
    pub ca: Option<PathBuf>,
    /// A file with a bearer token.
    pub token: Option<PathBuf>,
}

impl From<Url> for KeysUrl {
    fn from(url: Url) -> Self {
        Self {
            url,
            issuer: None,
            ca: None,
            token: None,
        }
    }
}

/// Why the keys cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JwksError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the response status is {0}")]
    Status(StatusCode),
    #[error("the response cannot be read: {0}")]
    NotText(String),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(
        "its discovery document is not valid: it must name {0} as issuer, and a jwks_uri with https"
    )]
    Discovery(String),
    #[error(transparent)]
    KeySet(#[from] KeySetError),
    /// `direct` is empty, or says why no direct connection was possible.
    #[error("{direct}through the proxy in {variable}: {cause}")]
    Proxy {
        direct: String,
        variable: &'static str,
        cause: String,
    },
}

/// The path of the discovery document below the issuer's address (OpenID Connect Discovery 1.0).
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// How often a URL is fetched. An issuer may revoke a key before its tokens expire.
const INTERVAL: Duration = Duration::from_secs(300);
/// How soon a URL is fetched again after a failure, or when no key verifies a token.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// What a deleted or empty file stands for.
const EMPTY_SET: &str = r#"{"keys":[]}"#;

impl JwksSource {
    pub(crate) fn parse(text: &str) -> Result<Self, UrlError> {
        if text.contains("://") {
            outbound::parse_secure_url(text).map(|url| Self::Url(url.into()))
        } else {
            Ok(Self::File(text.into()))
        }
    }

    /// Checks that a file contains a valid key set. A URL is not fetched, because the issuer may be
    /// unavailable while the gateway starts.
    pub(crate) fn check(&self) -> Result<(), JwksError> {
        match self {
            Self::File(path) => Ok(KeySet::parse(&files::read(path)?).map(drop)?),
            Self::Url(_) => Ok(()),
        }
    }

    /// Loads the keys once, and logs the outcome under `name`. After a failure,
    /// [`Self::keep_loading`] retries.
    pub(crate) async fn load_once(&self, name: &str, keys: &IssuerKeys) {
        let fetch = keys.rotation.begin_fetch();
        let text = match self {
            Self::File(path) => files::read(path).map_err(JwksError::from),
            Self::Url(url) => url.fetch(keys).await,
        };
        let outcome = text.and_then(|text| replace(keys, &text));
        if outcome.is_ok() {
            keys.rotation.record_fetch(fetch);
        }
        report(name, keys, outcome);
    }

    /// Reloads the keys from a file when it changes, and from a URL periodically. Never returns.
    pub(crate) async fn keep_loading(&self, name: &str, keys: &IssuerKeys) {
        if let Self::File(path) = self {
            let is_empty = |text: &str| text.trim().is_empty();
            let apply = |text: &str| replace(keys, if is_empty(text) { EMPTY_SET } else { text });
            let report = |outcome| report(name, keys, outcome);
            return files::watch_credentials(path, is_empty, report, apply).await;
        }
        loop {
            // Rate-limit the fetches, because anyone can send a token that names an unknown key.
            keys.rotation.may_fetch.send_replace(false);
            sleep(RETRY_INTERVAL).await;
            keys.rotation.may_fetch.send_replace(true);
            if !keys.are_stale() {
                tokio::select! {
                    () = sleep(INTERVAL - RETRY_INTERVAL) => {}
                    () = keys.unknown.notified() => {}
                }
            }
            self.load_once(name, keys).await;
        }
    }
}

/// Replaces the keys by those in `text`. A valid set without a usable key is an error too, but
/// revokes the previous keys (SPIFFE Trust Domain and Bundle, 4.1.3). Other errors keep them.
fn replace(keys: &IssuerKeys, text: &str) -> Result<(), JwksError> {
    let parsed = KeySet::parse(text);
    if matches!(parsed, Err(KeySetError::NoKey)) {
        keys.replace(KeySet::default());
    }
    let set = parsed?;
    keys.rotation.note_ids(set.ids());
    keys.replace(set);
    Ok(())
}

fn report(name: &str, keys: &IssuerKeys, outcome: Result<(), JwksError>) {
    keys.stale.send_replace(outcome.is_err());
    match outcome {
        Err(JwksError::KeySet(cause @ KeySetError::NoKey)) => {
            error!("{name} are revoked, so none of its tokens is accepted: {cause}");
        }
        outcome => files::log_outcome(name, outcome),
    }
}

impl KeysUrl {
    /// Fetches the key set, after the discovery document if one is needed.
    async fn fetch(&self, state: &IssuerKeys) -> Result<String, JwksError> {
        let Some(issuer) = &self.issuer else {
            return self.get(&self.url, &state.keys_fallback).await;
        };
        let invalid = || JwksError::Discovery(issuer.clone());
        let description = format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'));
        let url = outbound::parse_secure_url(&description).map_err(|_| invalid())?;
        let description = self.get(&url, &state.discovery_fallback).await?;
        let description: Value = serde_json::from_str(&description).map_err(|_| invalid())?;
        let keys = description["jwks_uri"]
            .as_str()
            .map(outbound::parse_secure_url);
        match keys {
            Some(Ok(url)) if description["issuer"] == **issuer => {
                self.get(&url, &state.keys_fallback).await
            }
            _ => Err(invalid()),
        }
    }

    /// Fetches a document. Falls back to the proxy in the environment if a direct request gets no
    /// response, but only for https, because the proxy could otherwise replace the keys.
    async fn get(&self, url: &Url, fallback: &Fallback) -> Result<String, JwksError> {
        // A firewall that drops packets causes a timeout. It is safe to send a GET twice.
        fn is_unreachable(error: &JwksError) -> bool {
            matches!(
                error,
                JwksError::Request(RequestError::Connect { .. } | RequestError::Timeout { .. })
            )
        }
        let variable = proxy::variable(url).filter(|_| url.scheme() == "https");
        let send = |via| self.get_via(url.clone(), via);
        let result = fallback.send(variable, send, is_unreachable).await;
        result.map_err(|failed| match failed {
            Failed::Direct(error) => error,
            Failed::Proxy {
                variable,
                error,
                direct,
            } => JwksError::Proxy {
                direct: direct.map(|error| format!("{error}; ")).unwrap_or_default(),
                variable,
                cause: error.to_string(),
            },
        })
    }

    async fn get_via(&self, url: Url, via: Via) -> Result<String, JwksError> {
        let tls = TlsOptions {
            ca: self.ca.clone(),
            certificate: None,
        };
        let mut request = Request::new(Method::GET, url);
        if let Some(path) = &self.token {
            let token = files::read(path)?;
            let value = outbound::bearer(token.trim())?;
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        let client = match via {
            Via::Direct => tls.client()?,
            Via::Proxy => tls.client_over_proxy()?,
        };
        let response = outbound::send(&client, request, FETCH_TIMEOUT).await?;
        if !response.status().is_success() {
            return Err(JwksError::Status(response.status()));
        }
        files::decode(response.body()).map_err(JwksError::NotText)
    }
}
