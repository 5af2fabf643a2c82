//! The HTTP API of the gateway: paths, response bodies and problem documents.

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;

use crate::status::millis;
use crate::{Error, Holder, Loss, Outage, ReleaseRequest, Resource};

/// The characters that are percent-encoded in a key. Slashes stay, because some proxies refuse
/// `%2F`.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// A request to the HTTP API, independent of the gateway that it is sent to.
#[derive(Clone)]
pub(crate) struct Call {
    pub method: Method,
    /// The path below the URL of the gateway, percent-encoded and without a leading slash.
    pub path: String,
    pub query: Vec<(String, String)>,
    /// The lease id is a secret, so it is sent as a header. Proxies log the query string.
    pub lease_id: Option<HeaderValue>,
    /// Whether the request may be sent again after a gateway has executed it.
    pub is_idempotent: bool,
    /// Whether it has `Prefer: will-wait`. It then waits briefly at a busy semaphore.
    pub will_wait: bool,
    /// The value of `Prefer: waited`.
    pub waited: Option<Duration>,
    /// The value of `Prefer: key-length`: the bytes of the key in the path, if a proxy that decodes
    /// the path would change it.
    pub key_length: Option<usize>,
    pub traffic: Traffic,
}

/// Selects the connection pool. Requests that stay open would take the connections of the other
/// renewals, and those would have to connect behind all waiters.
#[derive(Clone, Copy)]
pub(crate) enum Traffic {
    /// Requests that end at once, and the wait or long poll of a client's only lease.
    Quick,
    /// Acquires that wait beside other leases or acquires.
    Waits,
    /// The long polls of several leases.
    Polls,
}

impl Call {
    pub(crate) fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            query: Vec::new(),
            lease_id: None,
            is_idempotent: true,
            will_wait: false,
            waited: None,
            key_length: None,
            traffic: Traffic::Quick,
        }
    }

    /// Returns a request for one lock or semaphore.
    pub(crate) fn to(method: Method, resource: Resource<'_>) -> Result<Self, Error> {
        let (collection, key) = match resource {
            Resource::Lock(key) => ("locks", key),
            Resource::Semaphore(key) => ("semaphores", key),
        };
        // A URL parser removes such segments, and the request would name another lock.
        if key.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(Error::Invalid(format!(
                "the key {key:?} is not allowed: segments between slashes must not be empty, \".\" or \"..\""
            )));
        }
        let encoded = utf8_percent_encode(key, ENCODED);
        Ok(Self {
            key_length: key.contains(['#', '%', '?']).then_some(key.len()),
            ..Self::new(method, format!("{collection}/{encoded}"))
        })
    }

    pub(crate) fn option(mut self, name: &str, value: impl Into<String>) -> Self {
        self.query.push((name.to_owned(), value.into()));
        self
    }

    pub(crate) fn lease_id(mut self, lease_id: &str) -> Result<Self, Error> {
        let invalid = |_| Error::Invalid("the lease id contains invalid characters".into());
        let mut value = HeaderValue::from_str(lease_id).map_err(invalid)?;
        value.set_sensitive(true);
        self.lease_id = Some(value);
        Ok(self)
    }

    /// Returns the path and the query.
    pub(crate) fn target(&self) -> String {
        let mut target = self.path.clone();
        for (index, (name, value)) in self.query.iter().enumerate() {
            target.push(if index == 0 { '?' } else { '&' });
            target.extend(utf8_percent_encode(name, ENCODED));
            target.push('=');
            target.extend(utf8_percent_encode(value, ENCODED));
        }
        target
    }
}

/// Formats a duration as the value of an option.
pub(crate) fn duration(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// The response to an acquire or an extend. Its durations count from when the request was sent.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct LeaseBody {
    pub key: Option<String>,
    #[serde(default)]
    pub keys: Vec<String>,
    pub slot: Option<u16>,
    pub fencing_token: u64,
    #[serde(rename = "stop_after_ms", deserialize_with = "millis")]
    pub stop_after: Duration,
    #[serde(rename = "renew_after_ms", deserialize_with = "millis")]
    pub renew_after: Duration,
    pub release_requested: Option<ReleaseRequest>,
}

/// The response to a release.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct ReleaseBody {
    pub released: bool,
    #[serde(flatten)]
    pub ending: Ending,
}

/// The response to the forced release of one holder.
#[derive(Debug, Deserialize)]
pub(crate) struct RemovalBody {
    pub holder: Option<Holder>,
}

/// How a lease had ended before a request, as far as the gateway knows.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Ending {
    pub ended: Option<String>,
    pub reason: Option<String>,
}

impl Ending {
    pub(crate) fn is_released(&self) -> bool {
        self.ended.as_deref() == Some("released")
    }

    /// Converts the ending to [`Error::Lost`]. `detail` is the message, unless the lock was taken
    /// by force.
    pub(crate) fn into_loss(self, code: Option<String>, detail: &str) -> Error {
        let is_released = self.is_released();
        let (cause, detail) = if self.ended.as_deref() == Some("forced") {
            let reason = self.reason.unwrap_or_default();
            (Loss::Forced, format!("it was taken by force: {reason}"))
        } else {
            (Loss::Ended, detail.to_owned())
        };
        Error::Lost {
            cause,
            is_expired: self.ended.as_deref() == Some("expired"),
            is_released,
            code,
            detail,
        }
    }
}

/// A page of a list of locks or semaphores.
#[derive(Deserialize)]
pub(crate) struct Page {
    #[serde(alias = "semaphores")]
    pub locks: Vec<Value>,
    pub next_cursor: Option<String>,
}

/// A failed request.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub error: Error,
    /// How long the gateway asks the client to wait before it retries.
    pub retry_after: Option<Duration>,
    /// Whether the gateway reports that the holder has released the lease.
    pub is_released: bool,
    /// Whether the gateway allows a retry to wait for only half the TTL.
    pub allows_short_waits: bool,
    /// The token of the newest holder, if a forced release has named none.
    pub fencing_token: Option<u64>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self {
            error,
            retry_after: None,
            is_released: false,
            allows_short_waits: false,
            fencing_token: None,
        }
    }
}

/// A problem document (RFC 9457).
#[derive(Deserialize)]
struct Problem {
    code: String,
    detail: String,
    holder: Option<Box<Holder>>,
    #[serde(default)]
    allows_short_waits: bool,
    #[serde(default)]
    writer_waits: bool,
    #[serde(default)]
    set_waits: bool,
    fencing_token: Option<u64>,
    #[serde(flatten)]
    ending: Ending,
}

impl Failure {
    /// Decodes a response to `call` whose status is not 2xx.
    pub(crate) fn decode(
        call: &Call,
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Self {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let problem = header(CONTENT_TYPE)
            .filter(|kind| kind.starts_with("application/problem+json"))
            .and_then(|_| serde_json::from_slice::<Problem>(body).ok());
        let ending = problem.as_ref().map(|problem| &problem.ending);
        let is_released = ending.is_some_and(Ending::is_released);
        let allows_short_waits = problem
            .as_ref()
            .is_some_and(|problem| problem.allows_short_waits);
        let fencing_token = problem.as_ref().and_then(|problem| problem.fencing_token);
        let error = match problem {
            Some(problem) => problem.into_error(call, status),
            None => not_a_gateway(status),
        };
        let seconds = header(RETRY_AFTER).and_then(|seconds| seconds.parse().ok());
        Self {
            error,
            retry_after: seconds.map(Duration::from_secs),
            is_released,
            allows_short_waits,
            fencing_token,
        }
    }
}

impl Problem {
    fn into_error(self, call: &Call, status: StatusCode) -> Error {
        // For a held or lost lock, use only the first sentence. The others are advice for callers
        // of the plain HTTP API.
        let first_sentence = self.detail.split(". ").next().unwrap_or_default();
        let first_sentence = first_sentence.trim_end_matches('.');
        match self.code.as_str() {
            "locked" => Error::Locked {
                detail: match &self.holder {
                    _ if self.set_waits => "reserved for a set of locks that waits".to_owned(),
                    Some(holder) if self.writer_waits => {
                        format!("a writer waits for the lock, which {holder} holds as a reader")
                    }
                    Some(holder) if call.path.starts_with("semaphores/") => {
                        format!("all slots are held, one of them by {holder}")
                    }
                    Some(holder) if call.path == "locks" => {
                        format!("{holder} holds one of the locks")
                    }
                    Some(holder) if holder.is_shared => {
                        format!("{holder} holds the lock, as one of its readers")
                    }
                    Some(holder) => format!("{holder} holds the lock"),
                    None if self.writer_waits => "a writer waits for the lock".to_owned(),
                    None => first_sentence.to_owned(),
                },
                holder: self.holder,
                writer_waits: self.writer_waits,
            },
            "lease_expired" | "not_holder" => {
                self.ending.into_loss(Some(self.code), first_sentence)
            }
            _ if is_temporary(status) => Error::Unavailable {
                cause: Outage::Gateway,
                code: Some(self.code),
                detail: self.detail,
            },
            _ => Error::Refused {
                status: status.as_u16(),
                code: Some(self.code),
                detail: self.detail,
            },
        }
    }
}

/// Returns the error for a response that no gateway would send.
pub(crate) fn not_a_gateway(status: StatusCode) -> Error {
    let detail = format!("the server responded with {status}, and not as a redlockd gateway does");
    if is_temporary(status) {
        return Error::unavailable(Outage::Proxy, detail);
    }
    Error::Refused {
        status: status.as_u16(),
        code: None,
        detail,
    }
}

fn is_temporary(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status.as_u16(), 408 | 429)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_and_its_options_are_encoded() {
        let call = Call::to(Method::GET, "a/b c?%\\ü".into()).unwrap();
        let target = call.option("metadata[a]", "1&2+").target();
        assert_eq!(
            target,
            "locks/a/b%20c%3F%25%5C%C3%BC?metadata%5Ba%5D=1%262%2B"
        );
    }

    #[test]
    fn a_key_that_a_url_parser_would_change_is_refused() {
        for key in ["", "a/../b", "./a", "a//b", "a/", ".."] {
            let call = Call::to(Method::POST, key.into());
            assert!(matches!(call, Err(Error::Invalid(_))), "{key}");
        }
    }
}
