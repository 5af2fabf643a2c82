//! Tells whether a request has passed a proxy.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderName, Version};

/// Whether a request shows that it has passed a proxy. A TCP balancer leaves no sign, nor do
/// HAProxy and a current nginx with their default settings.
pub(crate) struct Proxied(pub bool);

impl<S: Sync> FromRequestParts<S> for Proxied {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        // By default, nginx adds no header, but before 1.29.7 it speaks HTTP/1.0.
        let is_old = parts.version == Version::HTTP_10;
        Ok(Self(is_old || parts.headers.keys().any(is_from_proxy)))
    }
}

fn is_from_proxy(header: &HeaderName) -> bool {
    let name = header.as_str();
    matches!(name, "forwarded" | "via" | "x-real-ip") || name.starts_with("x-forwarded-")
}
