//! The handling of tokens and connection errors that the client shares with the redlockd program.

use std::error::Error;
use std::io;

use reqwest::header::HeaderValue;
use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
use rustls::InvalidMessage::InvalidContentType;

/// Removes white space, and the quotes that env files have around values.
pub fn unquote(token: &str) -> &str {
    token.trim().trim_matches(['"', '\''])
}

/// Returns the value of the header `Authorization`, unless no header can contain the token.
pub fn bearer(token: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
    header.set_sensitive(true);
    token.is_ascii().then_some(header)
}

/// Returns the innermost error, such as "Connection refused". The outer errors of reqwest contain
/// the URL.
pub fn root_cause<'a>(mut cause: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    loop {
        // `source` of an `io::Error` skips the error that it wraps.
        let wrapped = cause.downcast_ref().and_then(io::Error::get_ref);
        match wrapped.map(|wrapped| wrapped as _).or(cause.source()) {
            Some(inner) => cause = inner,
            None => return cause,
        }
    }
}

/// Describes a [`root_cause`] for people.
pub fn explain(cause: &(dyn Error + 'static)) -> String {
    match cause.downcast_ref() {
        Some(rustls::Error::InvalidMessage(InvalidContentType)) => {
            "it speaks HTTP without TLS; use http://".into()
        }
        // The library's messages have the current time, so each retry would report a new error.
        Some(rustls::Error::InvalidCertificate(ExpiredContext { .. })) => {
            "invalid peer certificate: certificate expired; renew it on the server".into()
        }
        Some(rustls::Error::InvalidCertificate(NotValidYetContext { .. })) => {
            "invalid peer certificate: certificate not valid yet; check this machine's clock".into()
        }
        _ => cause.to_string(),
    }
}
