//! JSON responses. Each is one line with a trailing newline, so that a shell prompt appears below
//! it.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

/// A JSON response.
pub(crate) struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let json = line(&self.0);
        ([(CONTENT_TYPE, content_type(&json))], json).into_response()
    }
}

/// Returns the content type for a JSON body. It names the charset if the body is not ASCII, because
/// some clients otherwise decode it as Latin-1.
pub(crate) fn content_type(json: &[u8]) -> &'static str {
    if json.is_ascii() {
        "application/json"
    } else {
        "application/json; charset=utf-8"
    }
}

/// Serializes the body, followed by a newline.
pub(crate) fn line(body: &impl Serialize) -> Vec<u8> {
    // Most responses fit in this capacity.
    let mut json = Vec::with_capacity(256);
    serde_json::to_writer(&mut json, body).expect("numbers and texts can be serialised");
    json.push(b'\n');
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_one_line() {
        assert_eq!(line(&["a\nb"]), b"[\"a\\nb\"]\n");
    }
}
