//! The web UI: `/` shows the locks, and `/try` demonstrates why they need fencing tokens. Both use
//! only the public API.

use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, VARY};
use axum::response::IntoResponse;
use axum::routing::get;

use super::guides::{LOCALIZED_HEADERS, overview};
use crate::http::AppState;
use crate::http::accept::is_browser;

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, the content type and the content of each file.
const FILES: [(&str, &str, &str); 14] = [
    ("/", HTML, include_str!("assets/locks.html")),
    ("/try", HTML, include_str!("assets/try.html")),
    (
        "/page/style.css",
        "text/css; charset=utf-8",
        include_str!("assets/style.css"),
    ),
    (
        "/page/details.js",
        SCRIPT,
        include_str!("assets/details.js"),
    ),
    ("/page/dialog.js", SCRIPT, include_str!("assets/dialog.js")),
    ("/page/dom.js", SCRIPT, include_str!("assets/dom.js")),
    (
        "/page/gateway.js",
        SCRIPT,
        include_str!("assets/gateway.js"),
    ),
    ("/page/list.js", SCRIPT, include_str!("assets/list.js")),
    ("/page/locks.js", SCRIPT, include_str!("assets/locks.js")),
    ("/page/nodes.js", SCRIPT, include_str!("assets/nodes.js")),
    (
        "/page/session.js",
        SCRIPT,
        include_str!("assets/session.js"),
    ),
    (
        "/page/streams.js",
        SCRIPT,
        include_str!("assets/streams.js"),
    ),
    ("/page/try.js", SCRIPT, include_str!("assets/try.js")),
    ("/page/view.js", SCRIPT, include_str!("assets/view.js")),
];

/// The content security policy: the web UI loads only its own files, and cannot be embedded in a
/// frame.
const POLICY: &str =
    "default-src 'self'; img-src 'self' data:; base-uri 'none'; frame-ancestors 'none'";

pub(crate) fn router() -> Router<AppState> {
    let serve = |router: Router<AppState>, (path, kind, text)| {
        let headers = [
            (CONTENT_TYPE, kind),
            (CONTENT_SECURITY_POLICY, POLICY),
            (CACHE_CONTROL, "no-cache"),
        ];
        let handler = async move |State(state): State<AppState>, request: HeaderMap| {
            if path == "/" && !is_browser(&request) {
                return (LOCALIZED_HEADERS, overview(&state, &request)).into_response();
            }
            let vary = (path == "/").then_some([(VARY, "Accept")]);
            (vary, headers, text).into_response()
        };
        router.route(path, get(handler))
    };
    FILES.into_iter().fold(Router::new(), serve)
}
