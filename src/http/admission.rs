//! The connection of a request: whether it is within the limits, and whether it stays open.

use std::sync::{Arc, Weak};

use axum::extract::{FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::header::CONNECTION;
use axum::http::request::Parts;
use axum::response::Response;
use http_body::Body;

use super::AppState;
use super::auth::peer;
use super::prefer::prefers_keep_alive;
use super::problem::Close;
use crate::limits::{ConnectionPermit, KeepAlive, Protection, Refused};
use crate::service::Client;

/// How the connection of a request stands to the limits. Extract it after the [`Client`].
#[derive(Clone)]
pub(crate) enum Admission {
    WithinLimits,
    /// Its caller has its share of the connections already, so this one can be evicted.
    OverShare(Weak<ConnectionPermit>),
    /// It exceeds `max_connections`. The server adds this variant to the request.
    OverLimit,
}

impl Admission {
    /// Returns whether an extend may be a long poll. Beyond a limit, it would keep a connection
    /// that other extends need.
    pub(super) fn may_wait(&self) -> bool {
        matches!(self, Self::WithinLimits)
    }

    /// Keeps the connection from being evicted until the result is dropped.
    pub(super) fn protect(&self, client: &Client) -> Option<Protection> {
        match self {
            Self::OverShare(connection) => connection.upgrade()?.protect(&client.id()),
            Self::WithinLimits | Self::OverLimit => None,
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Admission {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        Ok(match &peer(&parts.extensions).permit {
            Some(permit) if !permit.has_caller() => Self::OverShare(Arc::downgrade(permit)),
            _ => parts.extensions.remove().unwrap_or(Self::WithinLimits),
        })
    }
}

/// Marks the connection of a request as busy.
pub(super) fn begin_request(request: &Request) -> Option<Arc<KeepAlive>> {
    let keep_alive = &peer(request.extensions()).permit.as_ref()?.keep_alive;
    keep_alive.set_busy();
    keep_alive.set_kept(prefers_keep_alive(request.headers()));
    Some(Arc::clone(keep_alive))
}

/// Marks a connection as idle, unless the response is a stream. If a gateway that is not ready
/// refuses a client, also closes the client's pool: each connection in it would cost one retry.
/// Keeps all connections open that the budget for closes does not cover, or whose client prefers it.
pub(super) fn end_request(
    keep_alive: Arc<KeepAlive>,
    refused: Refused,
    response: &mut Response,
    state: &AppState,
) {
    if response.body().size_hint().exact().is_some() {
        keep_alive.set_idle();
    }
    if response.status() != StatusCode::SERVICE_UNAVAILABLE {
        return keep_alive.set_served();
    }
    if response.extensions().get() == Some(&Close::ToRetryElsewhere)
        && !keep_alive.may_close(refused)
    {
        response.headers_mut().remove(CONNECTION);
    }
    let state = Arc::clone(state);
    keep_alive.close_pool_if(refused, move || {
        !state.authenticator.is_ready() || !state.service.engine.cluster.has_responsive_quorum()
    });
}
