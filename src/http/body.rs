//! Parses the options in a request body: JSON, a URL-encoded form or a multipart form. A body that
//! starts with `{` is parsed as JSON even if `Content-Type` does not say so, because many clients
//! omit that header or send a wrong one.

use std::fmt;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use encoding_rs::UTF_8;
use futures_util::stream;
use http_body::Body as _;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use multer::{Multipart, parse_boundary};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use tokio::time::timeout;

use super::charset;
use super::problem::{Problem, excerpt};

/// Maximum body size. 16 keys of 512 bytes take up to 24 KiB if their non-ASCII characters are
/// escaped.
const MAX_BODY: usize = 32 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The options in a body.
pub(crate) enum Options {
    Json(Vec<(String, Value)>),
    /// A URL-encoded form: `name=value&…`.
    Form(String),
    Multipart(Vec<(String, String)>),
}

/// Returns the `Content-Type` header, or an empty string if it is missing or not UTF-8.
pub(crate) fn content_type(headers: &HeaderMap) -> &str {
    let value = headers.get(CONTENT_TYPE);
    let value = value.and_then(|value| str::from_utf8(value.as_bytes()).ok());
    value.unwrap_or_default()
}

/// Reads and parses a whole body, within [`MAX_BODY`] and [`BODY_TIMEOUT`]. `content_type` is the
/// value of the `Content-Type` header.
pub(crate) async fn read(body: Body, content_type: &str) -> Result<Options, Problem> {
    let body = read_bytes(body).await?;
    if body.is_empty() {
        return Ok(Options::Form(String::new()));
    }
    let stated = charset::stated(content_type);
    // OkHttp sends a form as `multipart/mixed`, unless its user sets the type.
    if let Ok(boundary) = parse_boundary(content_type.replacen("/mixed", "/form-data", 1)) {
        return multipart(body, boundary, stated)
            .await
            .map(Options::Multipart);
    }
    let (text, encoding, is_malformed) = UTF_8.decode(&body);
    if is_malformed || text.contains('\0') {
        return Err(Problem::invalid(
            "body: it is not UTF-8, or contains a NUL; send JSON or a form as UTF-8, without compression.",
        ));
    }
    let form = text.trim_ascii();
    let is_json = content_type.to_ascii_lowercase().contains("json") && !form.is_empty();
    if is_json || form.starts_with('{') {
        // The byte-order mark of UTF-16 overrides the stated charset.
        charset::check_utf_8(&text, stated.filter(|_| encoding == UTF_8))
            .map_err(|error| Problem::invalid(format!("body: {error}.")))?;
        let Object(pairs) = serde_json::from_str(&text).map_err(json_problem)?;
        return Ok(Options::Json(pairs));
    }
    if content_type.to_ascii_lowercase().starts_with("multipart/") {
        return Err(Problem::invalid(
            "body: its Content-Type names no boundary; let your client set this header.",
        ));
    }
    if form == "[object Object]" {
        let advice = "send JSON.stringify(options), with your options instead of this string";
        return Err(Problem::invalid(format!("body: it is {form}; {advice}.")));
    }
    Ok(Options::Form(form.to_owned()))
}

async fn read_bytes(body: Body) -> Result<Bytes, Problem> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    if body.size_hint().lower() > MAX_BODY as u64 {
        return Err(Problem::body_too_large(MAX_BODY));
    }
    let Ok(read) = timeout(BODY_TIMEOUT, Limited::new(body, MAX_BODY).collect()).await else {
        return Err(Problem::body_timeout(BODY_TIMEOUT));
    };
    match read {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(Problem::body_too_large(MAX_BODY)),
        Err(_) => Err(Problem::invalid("body: it ended before it was complete.")),
    }
}

/// Parses a multipart form. `request_charset` is the charset in the request's `Content-Type`.
async fn multipart(
    body: Bytes,
    boundary: String,
    request_charset: Option<&str>,
) -> Result<Vec<(String, String)>, Problem> {
    let bad = |error| Problem::invalid(format!("body: it is not a valid multipart form: {error}."));
    let body = stream::iter([Ok::<_, !>(body)]);
    let mut parts = Multipart::new(body, boundary);
    let mut fields = Vec::new();
    let mut form_charset = None;
    while let Some(part) = parts.next_field().await.map_err(bad)? {
        let Some(name) = part.name().map(str::to_owned) else {
            return Err(Problem::invalid(
                "body: the name of a part is missing or not UTF-8; name each part after its option.",
            ));
        };
        let headers = part.headers().clone();
        let bytes = part.bytes().await.map_err(bad)?;
        if is_transfer_encoded(&headers, &bytes) {
            let name = excerpt(&name);
            return Err(Problem::invalid(format!(
                "body: the part {name:?} has a Content-Transfer-Encoding, which is not supported; send it as plain UTF-8."
            )));
        }
        // This field names the charset of all parts that state none (RFC 7578, section 4.6).
        if name == "_charset_" && form_charset.is_none() {
            form_charset = Some(bytes.trim_ascii().escape_ascii().to_string());
        } else {
            fields.push((name, headers, bytes));
        }
    }
    let form_charset = form_charset.as_deref().filter(|label| !label.is_empty());
    let mut pairs = Vec::new();
    for (name, headers, bytes) in fields {
        let part_charset = charset::stated(content_type(&headers)).or(form_charset);
        let text = charset::decode_part(&bytes, part_charset, request_charset);
        let text = text.map_err(|error| {
            Problem::invalid(format!("body: the part {:?}: {error}.", excerpt(&name)))
        })?;
        pairs.push((name, text));
    }
    Ok(pairs)
}

/// Returns whether the `Content-Transfer-Encoding` of a part makes its bytes differ from its value.
fn is_transfer_encoded(headers: &HeaderMap, bytes: &[u8]) -> bool {
    let encoding = headers.get("content-transfer-encoding");
    encoding.is_some_and(|encoding| {
        let has_encoding = |name: &str| encoding.as_bytes().eq_ignore_ascii_case(name.as_bytes());
        has_encoding("base64") || has_encoding("quoted-printable") && bytes.contains(&b'=')
    })
}

/// A JSON object as a list of its members, so that duplicate names can be detected. `null` is
/// parsed as an empty object.
struct Object(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Pairs;
        impl<'de> Visitor<'de> for Pairs {
            type Value = Object;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_unit<E>(self) -> Result<Object, E> {
                Ok(Object(Vec::new()))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object, A::Error> {
                let mut pairs = Vec::new();
                while let Some(pair) = map.next_entry::<_, Value>()? {
                    pairs.push(pair);
                }
                // Some languages serialize an unset option as `null`.
                pairs.retain(|(_, value)| !value.is_null());
                Ok(Object(pairs))
            }
        }
        deserializer.deserialize_any(Pairs)
    }
}

/// Reports the position of a JSON error, without echoing the body.
fn json_problem(error: serde_json::Error) -> Problem {
    if error.is_data() {
        return Problem::invalid("body: it must be a JSON object, such as {\"ttl\":\"30s\"}.");
    }
    let (line, column) = (error.line(), error.column());
    Problem::invalid(format!(
        "body: it is not JSON, see line {line} column {column}."
    ))
}
