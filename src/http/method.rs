//! Method override for clients that cannot send PUT and DELETE. BusyBox wget sends only GET and
//! POST, and some proxies forward no other methods.

use axum::extract::Request;
use axum::http::uri::PathAndQuery;
use axum::http::{Method, Uri};

/// The method that each value of the `action` parameter stands for.
const ACTIONS: [(&str, Method); 2] = [
    ("action=extend", Method::PUT),
    ("action=release", Method::DELETE),
];

/// Returns the `action` parameter of a POST, with its method.
fn action<B>(request: &Request<B>) -> Option<(&'static str, Method)> {
    let query = request
        .uri()
        .query()
        .filter(|_| request.method() == Method::POST)?;
    let mut actions = ACTIONS.into_iter();
    actions.find(|(option, _)| query.split('&').any(|pair| pair == *option))
}

/// Returns the method that the router will see.
pub(crate) fn intended_method<B>(request: &Request<B>) -> Method {
    action(request).map_or_else(|| request.method().clone(), |(_, method)| method)
}

/// Changes the method of a POST to the one that its `action` parameter names, and removes that
/// parameter: `POST …?action=release` becomes a DELETE. Other requests are unchanged.
pub(crate) fn apply_action_parameter<B>(mut request: Request<B>) -> Request<B> {
    if let Some((option, method)) = action(&request) {
        let query = request.uri().query().unwrap_or_default();
        let others: Vec<_> = query.split('&').filter(|pair| *pair != option).collect();
        let target = format!("{}?{}", request.uri().path(), others.join("&"));
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = PathAndQuery::try_from(target).ok();
        if let Ok(uri) = Uri::from_parts(parts) {
            *request.uri_mut() = uri;
            *request.method_mut() = method;
        }
    }
    request
}
