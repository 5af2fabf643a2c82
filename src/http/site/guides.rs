//! Built-in documentation for clients that know only the gateway's address: a plain-text overview
//! at `/` for clients other than browsers, and the guides under `/docs`.

use std::sync::LazyLock;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::{CONTENT_TYPE, VARY};
use axum::response::{Html, IntoResponse, Redirect, Response};

use super::markdown;
use super::pages::{Content, File, MOVED, SECTIONS, to_root};
use crate::duration;
use crate::http::AppState;
use crate::http::accept::is_browser;
use crate::http::response::in_frames;

const LAYOUT: &str = include_str!("assets/guide.html");
const OVERVIEW: &str = include_str!("assets/guide.txt");
/// The TTL that most examples use.
const EXAMPLE_TTL: Duration = Duration::from_secs(300);

/// Returns the guide or image with this URL under `/docs/`, if there is one. A browser gets a guide
/// as HTML. Other clients get its Markdown, with the address of this gateway in the examples.
pub(crate) fn guide(url: &str, state: &AppState, headers: &HeaderMap) -> Option<Response> {
    let vary = [(VARY, "Accept")];
    let file = match MOVED.iter().find(|(old, ..)| *old == url) {
        Some((_, page, anchor)) if is_browser(headers) => {
            let target = format!("{}{page}#{anchor}", to_root(url));
            return Some((vary, Redirect::temporary(&target)).into_response());
        }
        // No redirect, because curl does not follow one by default.
        Some((_, page, _)) => File::at(page)?,
        None => File::at(url)?,
    };
    Some(match file.content {
        Content::Image { media_type, bytes } => in_frames(media_type, bytes.into(), ()),
        Content::Markdown(text) if is_browser(headers) => {
            (vary, Html(as_html(file, text, url))).into_response()
        }
        Content::Markdown(text) => {
            let text = markdown::with_links(text, |target| file.link(target, url));
            let kind = [(CONTENT_TYPE, "text/markdown; charset=utf-8")];
            (vary, kind, localized(&text, state, headers)).into_response()
        }
    })
}

/// Returns the error reference. The `type` of every problem document links to one of its sections.
pub(crate) async fn errors() -> Html<&'static str> {
    static PAGE: LazyLock<String> = LazyLock::new(|| {
        let file = File::at("reference/errors.md").expect("the page is in the list");
        let Content::Markdown(text) = file.content else {
            unreachable!("the page is Markdown");
        };
        as_html(file, text, "errors")
    });
    Html(&PAGE)
}

/// Renders `text`, the content of `file`, as a complete page that is served at `url`.
fn as_html(file: &File, text: &str, url: &str) -> String {
    let root = to_root(url);
    let mut navigation = String::new();
    for (section, pages) in SECTIONS {
        navigation += &format!("<h2>{section}</h2>");
        for page in pages {
            let current = match page.url() == file.url() {
                true => " aria-current=page",
                false => "",
            };
            let (url, title) = (page.url(), page.title().replace('`', ""));
            navigation += &format!("<a href=\"{root}{url}\"{current}>{title}</a>");
        }
    }
    let content = markdown::to_html(text, |target| file.link(target, url));
    LAYOUT
        .replace("{root}", &root)
        .replace("{title}", &file.title().replace('`', ""))
        .replace("{navigation}", &navigation)
        .replace("{content}", &content)
}

/// Adapts the examples in a document to this gateway: its address, and a TTL that it allows.
fn localized(text: &str, state: &AppState, headers: &HeaderMap) -> String {
    let ttl = EXAMPLE_TTL.min(state.settings.ttl_bounds.max);
    text.replace("http://127.0.0.1:8080", &address(state, headers))
        .replace("ttl=5m", &format!("ttl={}", duration::format(ttl)))
}

/// Returns the base URL by which the client addressed this gateway.
fn address(state: &AppState, headers: &HeaderMap) -> String {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let scheme = if state.settings.is_tls {
        "https"
    } else {
        "http"
    };
    let scheme = header("x-forwarded-proto").unwrap_or(scheme);
    format!("{scheme}://{}", header("host").unwrap_or("127.0.0.1:8080"))
}

/// Returns the plain-text overview, with the address and the limits of this gateway filled in.
pub(crate) fn overview(state: &AppState, headers: &HeaderMap) -> String {
    let authentication = match state.authenticator.reads_tokens() {
        true => "\nSend your token with each request: -H 'Authorization: Bearer TOKEN'",
        false => "",
    };
    let settings = &state.settings;
    localized(OVERVIEW, state, headers)
        .replace(
            "{default_ttl}",
            &duration::format(settings.default_ttl.get()),
        )
        .replace("{max_ttl}", &duration::format(settings.ttl_bounds.max))
        .replace("{max_wait}", &duration::format(settings.max_wait))
        .replace("{authentication}", authentication)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_fits_on_a_screen() {
        assert!(OVERVIEW.lines().count() <= 40);
    }
}
