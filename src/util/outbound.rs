//! HTTP requests to servers other than a gateway: issuers of tokens, trace collectors and health
//! checks.
//!
//! All of them use reqwest with the same limits: no redirects, a timeout, and a bounded response.
//! Errors never contain the URL, because its query may hold a secret.

use std::net::IpAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::Response;
use hyper::header::HeaderValue;
use redlockd_client::common;
use reqwest::{Client, Request, Url};

use crate::util::duration;

/// The `User-Agent` header. Some firewalls block requests without one.
pub(crate) const USER_AGENT: &str = concat!("redlockd/", env!("CARGO_PKG_VERSION"));
/// The maximum size of a response body, far more than a set of signing keys needs.
pub(crate) const MAX_BODY_BYTES: usize = 2 * 1024 * 1024;
/// Why a string cannot be used as a URL. Never quotes the string, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("the URL must start with http:// or https:// and name a host")]
    Malformed,
    #[error("a user and password in a URL are not supported")]
    UserInfo,
    #[error(
        "http:// is allowed only for this machine, because an attacker could replace the keys; use https://"
    )]
    NotSecure,
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("cannot connect to {server}: {cause}")]
    Connect { server: String, cause: String },
    #[error("no response from {server} within {}", duration::format(*.within))]
    Timeout { server: String, within: Duration },
    #[error("the connection to {server} failed: {cause}")]
    Connection { server: String, cause: String },
    #[error("the response is longer than {MAX_BODY_BYTES} bytes")]
    TooLong,
}

/// A token that cannot be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token contains characters that are not allowed in an HTTP header")]
pub(crate) struct TokenError;

/// Returns the value of the header `Authorization` for a bearer token.
pub(crate) fn bearer(token: &str) -> Result<HeaderValue, TokenError> {
    common::bearer(token).ok_or(TokenError)
}

/// Parses an absolute URL of HTTP or HTTPS without a user or password.
pub(crate) fn parse_url(text: &str) -> Result<Url, UrlError> {
    let url = Url::parse(text).map_err(|_| UrlError::Malformed)?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(UrlError::Malformed);
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(UrlError::UserInfo);
    }
    Ok(url)
}

/// Parses a URL whose content must not change in transit: HTTPS, or HTTP to this machine.
pub(crate) fn parse_secure_url(text: &str) -> Result<Url, UrlError> {
    let url = parse_url(text)?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let address = host.parse::<IpAddr>();
    let is_local = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
    if url.scheme() == "https" || is_local {
        Ok(url)
    } else {
        Err(UrlError::NotSecure)
    }
}

/// Sends a request and reads the whole response. Fails if that takes longer than `within`, or if
/// the body is too large.
pub(crate) async fn send(
    client: &Client,
    mut request: Request,
    within: Duration,
) -> Result<Response<Bytes>, RequestError> {
    let server = request.url().origin().ascii_serialization();
    let failure = |error: reqwest::Error| {
        let server = server.clone();
        if error.is_timeout() && !error.is_connect() {
            return RequestError::Timeout { server, within };
        }
        let cause = common::explain(common::root_cause(&error));
        if error.is_connect() {
            RequestError::Connect { server, cause }
        } else {
            RequestError::Connection { server, cause }
        }
    };
    *request.timeout_mut() = Some(within);
    let mut answer = client.execute(request).await.map_err(failure)?;
    let mut body = BytesMut::new();
    while let Some(chunk) = answer.chunk().await.map_err(failure)? {
        if body.len() + chunk.len() > MAX_BODY_BYTES {
            return Err(RequestError::TooLong);
        }
        body.extend_from_slice(&chunk);
    }
    let mut response = Response::new(body.freeze());
    *response.status_mut() = answer.status();
    *response.headers_mut() = std::mem::take(answer.headers_mut());
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_http_and_https_urls_are_accepted_and_none_is_repeated() {
        for text in [
            "http://127.0.0.1:8080",
            "https://gateway/readyz?verbose",
            "http://[::1]:8080",
        ] {
            assert!(parse_url(text).is_ok(), "{text}");
        }
        for text in [
            "ftp://gateway",
            "gateway:8080",
            "/readyz",
            "unix://gateway",
            "http://",
            "http://gateway:99999",
        ] {
            assert_eq!(parse_url(text), Err(UrlError::Malformed), "{text}");
        }
        for text in [
            "http://user:secret@gateway",
            "http://:secret@gateway",
            "http://user@gateway",
        ] {
            assert_eq!(parse_url(text), Err(UrlError::UserInfo), "{text}");
        }
    }
}
