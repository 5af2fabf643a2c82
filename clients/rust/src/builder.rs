//! The settings of a client.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;
use rustls::ClientConfig;

use crate::common::unquote;
use crate::http::Gateways;
use crate::tls::Tls;
use crate::token::{self, Tokens};
use crate::{BoxError, Client, Error, TokenSource};

const DEFAULT_SERVER: &str = "http://127.0.0.1:8080";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const USER_AGENT: &str = concat!("redlockd-client/", env!("CARGO_PKG_VERSION"));

/// Configures a [`Client`].
///
/// ```
/// # use std::time::Duration;
/// # use redlockd_client::{ClientBuilder, Error};
/// # #[tokio::main] async fn main() -> Result<(), Error> {
/// let client = ClientBuilder::from_env()?
///     .user_agent("billing/1.4")
///     .timeout(Duration::from_secs(3))
///     .build()?;
/// client.ready().await?;
/// # Ok(()) }
/// ```
#[derive(Default)]
#[must_use]
pub struct ClientBuilder {
    servers: Vec<String>,
    token: Option<Token>,
    tls: Tls,
    user_agent: Option<String>,
    timeout: Option<Duration>,
}

enum Token {
    Fixed(String),
    File(PathBuf),
    Source(Box<dyn TokenSource>),
}

impl ClientBuilder {
    /// Starts with the settings in the environment. See [Settings](crate#settings).
    pub fn from_env() -> Result<Self, Error> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let text = |name| {
            let text = variable(name).map(|value| value.into_string()).transpose();
            text.map_err(|_| Error::Invalid(format!("{name} is not UTF-8")))
        };
        let mut builder = Self::default();
        if let Some(servers) = text("REDLOCKD_SERVER")? {
            builder = builder.servers(servers.split(','));
        }
        if let Some(path) = variable("REDLOCKD_TOKEN_FILE") {
            builder = builder.token_file(path);
        } else if let Some(token) = text("REDLOCKD_TOKEN")? {
            builder = builder.token(token);
        }
        if let Some(path) = variable("REDLOCKD_CA_FILE") {
            builder = builder.ca_file(path);
        }
        match ["REDLOCKD_CERT_FILE", "REDLOCKD_KEY_FILE"].map(variable) {
            [Some(certificate), Some(key)] => Ok(builder.client_certificate(certificate, key)),
            [None, None] => Ok(builder),
            _ => Err(Error::Invalid(
                "only one of REDLOCKD_CERT_FILE and REDLOCKD_KEY_FILE is set; set both or neither"
                    .into(),
            )),
        }
    }

    /// Sets the URLs of the gateways. If one does not respond, the client tries the next one. A URL
    /// may have a path, such as `https://example.com/tools/locks`.
    ///
    /// The default is `http://127.0.0.1:8080`, also for an empty list. Blank entries are skipped,
    /// but a list of only those is an error.
    pub fn servers(mut self, urls: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.servers = urls.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the API token. An empty string means that there is none.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(Token::Fixed(token.into()));
        self
    }

    /// Reads the API token from a file before each request, so the file can be replaced at any
    /// time.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(Token::File(path.into()));
        self
    }

    /// Takes the API token of each request from `source`.
    pub fn token_source(mut self, source: impl TokenSource) -> Self {
        self.token = Some(Token::Source(Box::new(source)));
        self
    }

    /// Trusts the CA certificates in a PEM file, in addition to those of the system. The file is
    /// read again when it changes.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.ca_file = Some(path.into());
        self
    }

    /// Presents a client certificate. The two PEM files are read again when they change.
    pub fn client_certificate(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.tls.identity = Some((certificate.into(), key.into()));
        self
    }

    /// Takes the whole TLS configuration from `load`, for example to use your own verifier.
    ///
    /// The client calls `load` if a gateway has an https URL: in [`Self::build`], and whenever a
    /// file of [`Self::ca_file`] or [`Self::client_certificate`] has changed.
    pub fn tls_config(
        mut self,
        load: impl Fn() -> Result<ClientConfig, BoxError> + Send + Sync + 'static,
    ) -> Self {
        self.tls.loader = Some(Box::new(load));
        self
    }

    /// Sets the header `User-Agent`. The default is `redlockd-client/VERSION`.
    pub fn user_agent(mut self, user_agent: impl Into<String>) -> Self {
        self.user_agent = Some(user_agent.into());
        self
    }

    /// Sets how long one gateway may take for [`Client::get`], a page of [`Client::list`] and the
    /// other requests that hold no lease. The default is 10 s. The timeouts of a lease follow
    /// from its TTL.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Checks the settings and reads the files. Sends no request.
    pub fn build(self) -> Result<Client, Error> {
        let urls: Vec<Url> = if self.servers.is_empty() {
            vec![base_url(DEFAULT_SERVER)?]
        } else {
            let named = self.servers.iter().filter(|url| !url.trim().is_empty());
            named.map(|url| base_url(url)).collect::<Result<_, _>>()?
        };
        if urls.is_empty() {
            let problem = "the list of gateways has only blank entries; name one, such as";
            return Err(Error::Invalid(format!("{problem} {DEFAULT_SERVER}")));
        }
        let tokens = match self.token {
            Some(Token::Fixed(text)) => match unquote(&text) {
                "" => Tokens::None,
                token => Tokens::Fixed(token::bearer(token)?),
            },
            Some(Token::File(path)) => Tokens::from_file(path)?,
            Some(Token::Source(source)) => Tokens::Source(source),
            None => Tokens::None,
        };
        // A gateway takes the owner label from the token or the certificate, if there is one.
        let is_anonymous = matches!(tokens, Tokens::None) && self.tls.identity.is_none();
        let owner = is_anonymous.then(hostname).flatten();
        let user_agent = self.user_agent.unwrap_or_else(|| USER_AGENT.into());
        let gateways = Gateways::new(urls, tokens, self.tls, user_agent)?;
        let timeout = self.timeout.unwrap_or(DEFAULT_TIMEOUT);
        Ok(Client::with(gateways, owner, timeout))
    }
}

/// Leaves out the URLs, which are not checked yet and may contain a password, and the token.
impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder")
            .field("user_agent", &self.user_agent)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// Parses the URL of a gateway. The error does not quote the URL, which may contain a password.
fn base_url(text: &str) -> Result<Url, Error> {
    let invalid = |problem| Error::Invalid(format!("the URL of a gateway {problem}"));
    let url = Url::parse(text).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url =
        url.ok_or_else(|| invalid("must start with http:// or https:// and name a host"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid("must not contain a user or a password"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("must not contain a query or a fragment"));
    }
    url.set_path(&format!("{}/", url.path().trim_end_matches('/')));
    Ok(url)
}

#[cfg(unix)]
fn hostname() -> Option<String> {
    nix::unistd::gethostname().ok()?.into_string().ok()
}

#[cfg(not(unix))]
fn hostname() -> Option<String> {
    std::env::var("COMPUTERNAME").ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_may_be_below_a_path() {
        for (text, base) in [
            (" http://a:1 ", "http://a:1/"),
            ("https://a/tools/locks", "https://a/tools/locks/"),
            ("https://a/tools/locks//", "https://a/tools/locks/"),
        ] {
            assert_eq!(base_url(text).unwrap().as_str(), base);
        }
    }

    #[test]
    fn an_invalid_url_is_refused_without_quoting_it() {
        for text in ["a:1", "ftp://a", "http://u:secret@a", "http://a?secret", ""] {
            let error = base_url(text).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
