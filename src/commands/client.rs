//! The options that all client commands share, and the advice for their failures.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use hyper::header::HeaderValue;
use redlockd_client::{Client, ClientBuilder, Error, Outage};
use reqwest::Url;

use super::github::JobTokens;
use super::output;
use crate::protocol::{LeaseId, LeaseIdError};
use crate::tls::client::{TlsError, TlsOptions, system_roots};
use crate::util::files::{self, FileError};
use crate::util::outbound::{self, TokenError, UrlError};

const DEFAULT_SERVER: &str = "http://127.0.0.1:8080";

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Gateway options")]
pub(crate) struct ClientArgs {
    /// URL of the gateway, optionally with a path. With a comma-separated list, the next URL is
    /// tried if one does not respond [default: http://127.0.0.1:8080]
    #[arg(
        long = "server",
        env = "REDLOCKD_SERVER",
        value_delimiter = ',',
        value_name = "URL"
    )]
    pub servers: Vec<String>,

    /// File with the bearer token. It is read for every request, unless it is a pipe [default: the token in
    /// REDLOCKD_TOKEN, or that of a GitHub job with id-token: write]
    #[arg(long, env = "REDLOCKD_TOKEN_FILE", value_name = "FILE", value_parser = path_or_empty())]
    pub token_file: Option<PathBuf>,

    /// PEM file with CA certificates to trust, in addition to those of the system
    #[arg(long, env = "REDLOCKD_CA_FILE", value_name = "FILE", value_parser = path_or_empty())]
    pub ca_file: Option<PathBuf>,

    /// PEM file with the client certificate to present
    #[arg(long, env = "REDLOCKD_CERT_FILE", value_name = "FILE", requires = "key_file", value_parser = path_or_empty())]
    pub cert_file: Option<PathBuf>,

    /// PEM file with the private key of the client certificate
    #[arg(long, env = "REDLOCKD_KEY_FILE", value_name = "FILE", requires = "cert_file", value_parser = path_or_empty())]
    pub key_file: Option<PathBuf>,
}

/// Returns a path parser that accepts an empty string, because an empty environment variable means
/// that there is no file.
fn path_or_empty() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// An error in the options of a client command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("--server: {0}")]
    Url(#[from] UrlError),
    #[error(
        "--server: write the URL of the gateway without a query or a fragment, such as https://example.com/locks"
    )]
    Path,
    #[error("--server: the list has no URL; name a gateway, such as {DEFAULT_SERVER}")]
    NoServer,
    #[error("--token-file: {0}")]
    TokenFile(#[from] FileError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("one of --cert-file and --key-file is empty; set both or neither")]
    HalfIdentity,
    #[error(transparent)]
    Client(#[from] Error),
    #[error("--lease-id: {0}")]
    LeaseId(LeaseIdError),
    #[error("--lease-id-file: {0}")]
    LeaseIdFile(FileError),
}

/// Returns the id from `--lease-id` or `--lease-id-file`, if one of them is given. The id is not
/// validated by clap, whose errors quote the value.
pub(super) fn lease_id(
    text: Option<&str>,
    file: Option<&Path>,
) -> Result<Option<LeaseId>, ClientError> {
    let Some(path) = file else {
        return text
            .map(LeaseId::new)
            .transpose()
            .map_err(ClientError::LeaseId);
    };
    let text = files::read_once(path).map_err(ClientError::LeaseIdFile)?;
    let id = match text.trim() {
        "" => Err(FileError::new(path, "it is empty")),
        id => LeaseId::new(id).map_err(|error| FileError::new(path, error)),
    };
    id.map(Some).map_err(ClientError::LeaseIdFile)
}

impl ClientArgs {
    /// Returns the URLs of the gateways, at least one.
    pub(crate) fn urls(&self) -> Result<Vec<Url>, ClientError> {
        let parse = |text: &String| match outbound::parse_url(text)? {
            url if url.query().is_none() && url.fragment().is_none() => Ok(url),
            _ => Err(ClientError::Path),
        };
        if self.servers.is_empty() {
            return Ok(vec![outbound::parse_url(DEFAULT_SERVER)?]);
        }
        let named = self.servers.iter().filter(|text| !text.trim().is_empty());
        let urls: Vec<Url> = named.map(parse).collect::<Result<_, _>>()?;
        if urls.is_empty() {
            return Err(ClientError::NoServer);
        }
        Ok(urls)
    }

    /// Returns whether a token or a client certificate is configured.
    pub(crate) fn has_credentials(&self) -> bool {
        self.has_token() || file(&self.cert_file).is_some()
    }

    fn has_token(&self) -> bool {
        file(&self.token_file).is_some() || is_set("REDLOCKD_TOKEN")
    }

    /// Returns the source of GitHub Actions identity tokens, if the job can get them and no other
    /// credentials are configured.
    pub(crate) fn job_tokens(&self) -> Result<Option<JobTokens>, ClientError> {
        let gateway = &self.urls()?[0];
        let needed = (!self.has_credentials()).then(|| JobTokens::for_gateway(gateway));
        Ok(needed.flatten())
    }

    /// Returns the header that authenticates the caller, if there is a token.
    pub(crate) fn authorization(&self) -> Result<Option<HeaderValue>, ClientError> {
        let file = file(&self.token_file);
        let token = match &file {
            Some(path) => Some(files::read_once(path)?),
            None => std::env::var("REDLOCKD_TOKEN").ok(),
        };
        let token = redlockd_client::common::unquote(token.as_deref().unwrap_or_default());
        match &file {
            // Fail, because without a token the permissions of a client certificate would apply.
            Some(path) if token.is_empty() => {
                return Err(FileError::new(path, "it is empty").into());
            }
            None if token.is_empty() => return Ok(None),
            _ => {}
        }
        Ok(Some(outbound::bearer(token)?))
    }

    pub(crate) fn tls(&self) -> TlsOptions {
        TlsOptions {
            ca: file(&self.ca_file),
            certificate: file(&self.cert_file).zip(file(&self.key_file)),
        }
    }

    /// Returns the client that a command uses for all its requests.
    pub(super) fn client(&self) -> Result<Client, ClientError> {
        Ok(self.builder()?.build()?)
    }

    /// Returns a client builder for these options. Validates them first, so that an error names the
    /// option and no request is sent.
    pub(super) fn builder(&self) -> Result<ClientBuilder, ClientError> {
        let tls = self.tls();
        self.authorization()?;
        tls.config_trusting(&[])?;
        if file(&self.cert_file).is_some() != file(&self.key_file).is_some() {
            return Err(ClientError::HalfIdentity);
        }
        let builder = Client::builder()
            .servers(self.urls()?)
            .user_agent(outbound::USER_AGENT);
        let mut builder = match (file(&self.token_file), self.job_tokens()?) {
            (Some(path), _) if files::is_pipe(&path) => builder.token(files::read_once(&path)?),
            (Some(path), _) => builder.token_file(path),
            (None, Some(tokens)) => builder.token_source(tokens),
            (None, None) => builder.token(std::env::var("REDLOCKD_TOKEN").unwrap_or_default()),
        };
        if let Some(path) = &tls.ca {
            builder = builder.ca_file(path);
        }
        if let Some((certificate, key)) = &tls.certificate {
            builder = builder.client_certificate(certificate, key);
        }
        // The commands verify certificates by the same rules as the gateway.
        Ok(builder.tls_config(move || Ok(tls.config_trusting(system_roots())?)))
    }

    /// Describes a failure in one line, with the advice that fits it and these options.
    pub(super) fn explain(&self, error: &Error) -> String {
        output::line(match (error, self.advice(error)) {
            (Error::Lost { detail, .. }, _) => detail.clone(),
            (_, Some(advice)) => format!("{}. {advice}", error.to_string().trim_end_matches('.')),
            (_, None) => error.to_string(),
        })
    }

    fn advice(&self, error: &Error) -> Option<&'static str> {
        let cause = match error {
            Error::Refused {
                status: 401,
                code: Some(_),
                ..
            } => return self.token_advice(),
            Error::Unavailable { cause, .. } => cause,
            _ => return None,
        };
        let tls = self.tls();
        Some(match cause {
            Outage::Connect => "Start a gateway with redlockd, or name another one with --server.",
            Outage::UntrustedCertificate if tls.ca.is_some() => {
                "No CA in --ca-file has signed the certificate of the server."
            }
            Outage::UntrustedCertificate => {
                "Name the CA certificate of the gateway with --ca-file or REDLOCKD_CA_FILE."
            }
            Outage::ClientCertificate if tls.certificate.is_some() => {
                "The gateway does not accept the certificate in --cert-file."
            }
            Outage::ClientCertificate => {
                "Present a client certificate with --cert-file and --key-file."
            }
            _ => return None,
        })
    }

    /// Returns the advice for a 401 response. There is none if a token was sent, because the
    /// gateway then says what is wrong with it.
    fn token_advice(&self) -> Option<&'static str> {
        if self.has_token() || matches!(self.job_tokens(), Ok(Some(_))) {
            return None;
        }
        Some(if is_set("REDLOCKD_LEASE_ID") {
            "REDLOCKD_TOKEN is removed by the outer redlockd lock: put the token into a file, and name the file in REDLOCKD_TOKEN_FILE."
        } else if is_set("GITHUB_ACTIONS") && !is_set("ACTIONS_ID_TOKEN_REQUEST_URL") {
            "Pass an API token with --token-file FILE, set REDLOCKD_TOKEN, or give the job the permission id-token: write."
        } else {
            "Pass an API token with --token-file FILE, or set REDLOCKD_TOKEN."
        })
    }
}

fn file(option: &Option<PathBuf>) -> Option<PathBuf> {
    option.clone().filter(|path| !path.as_os_str().is_empty())
}

pub(super) fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}
