//! Parses the options in a request body: JSON, a URL-encoded form or a multipart form. A body that
//! starts with `{` is parsed as JSON even if `Content-Type` does not say so, because many clients
//! omit that header or send a wrong one.

use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http_body::Body as _;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use multer::{Multipart, parse_boundary};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use tokio::time::timeout;

use super::problem::Problem;
use crate::files::BYTE_ORDER_MARK;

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

/// Reads and parses a whole body, within [`MAX_BODY`] and [`BODY_TIMEOUT`]. `content_type` is the
/// value of the `Content-Type` header.
pub(crate) async fn read(body: Body, content_type: &str) -> Result<Options, Problem> {
    let mut body = read_bytes(body).await?;
    if body.is_empty() {
        return Ok(Options::Form(String::new()));
    }
    // OkHttp sends a form as `multipart/mixed`, unless its user sets the type.
    if let Ok(boundary) = parse_boundary(content_type.replacen("/mixed", "/form-data", 1)) {
        return multipart(body, boundary).await.map(Options::Multipart);
    }
    if body.starts_with(BYTE_ORDER_MARK) {
        body = body.slice(BYTE_ORDER_MARK.len()..);
    }
    let text = std::str::from_utf8(&body).map_err(|_| {
        Problem::invalid(
            "body: it is not UTF-8; send JSON or a form as UTF-8, without compression.",
        )
    })?;
    let form = text.trim_ascii();
    let is_json = content_type.to_ascii_lowercase().contains("json") && !form.is_empty();
    if is_json || form.starts_with('{') {
        let Object(pairs) = serde_json::from_str(text).map_err(json_problem)?;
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

async fn multipart(body: Bytes, boundary: String) -> Result<Vec<(String, String)>, Problem> {
    let bad = |error| Problem::invalid(format!("body: it is not a valid multipart form: {error}."));
    let body = stream::iter([Ok::<_, Infallible>(body)]);
    let mut parts = Multipart::new(body, boundary);
    let mut pairs = Vec::new();
    while let Some(part) = parts.next_field().await.map_err(bad)? {
        let name = part.name().unwrap_or_default().to_owned();
        pairs.push((name, part.text().await.map_err(bad)?));
    }
    Ok(pairs)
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
