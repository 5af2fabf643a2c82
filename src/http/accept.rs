//! Content negotiation: decides from the `Accept` header whether a client gets an event stream,
//! JSON or HTML.

use std::cmp::Reverse;

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use axum::http::request::Parts;

use super::problem::Problem;

/// Extracts whether the client gets an event stream. The client must list `text/event-stream`
/// explicitly, with a weight no lower than that of JSON. With equal weights, the type listed first
/// wins.
pub(crate) struct WantsEvents(pub bool);

impl<S: Sync> FromRequestParts<S> for WantsEvents {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        let [events, json] = preferences(&parts.headers);
        Ok(Self(events.is_some() && json < events))
    }
}

/// An extractor for endpoints without an event stream. Rejects a request that accepts an event
/// stream but not JSON.
pub(crate) struct JsonOnly;

impl<S: Sync> FromRequestParts<S> for JsonOnly {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        if let [Some(_), None] = preferences(&parts.headers) {
            let detail =
                "accept: this endpoint does not support text/event-stream; use application/json.";
            return Err(Problem::invalid(detail));
        }
        Ok(Self)
    }
}

/// The rank of a media type: its weight (`q`) in thousandths, then its index in the header. The
/// preferred type compares as greater.
type Preference = (u16, Reverse<usize>);

/// Returns the client's preferences for an event stream and for JSON, in that order. A type that is
/// not listed is `None`, and so is an event stream with weight 0.
fn preferences(headers: &HeaderMap) -> [Option<Preference>; 2] {
    let values = headers.get_all(ACCEPT).iter();
    let strings = values.filter_map(|value| value.to_str().ok());
    let ranges: Vec<_> = strings
        .flat_map(|text| text.split(','))
        .map(parse_media_range)
        .collect();
    let preference = |kinds: &[&str]| {
        let mut ranges = ranges.iter().enumerate();
        let (index, (_, weight)) = ranges.find(|(_, (kind, _))| kinds.contains(&&**kind))?;
        Some((*weight, Reverse(index)))
    };
    let events = preference(&["text/event-stream"]).filter(|(weight, _)| *weight > 0);
    let json = preference(&["application/json"]).or_else(|| preference(&["application/*", "*/*"]));
    [events, json]
}

/// Parses one media range of `Accept` into its lowercase type and its weight in thousandths.
fn parse_media_range(range: &str) -> (String, u16) {
    let range = range.to_ascii_lowercase();
    let mut parts = range.split(';').map(str::trim);
    let kind = parts.next().unwrap_or_default().to_owned();
    let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
    (kind, (weight.unwrap_or(1.0) * 1000.0) as u16)
}

/// Returns whether the client accepts HTML, which is how a browser is recognised.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains("text/html"))
}
