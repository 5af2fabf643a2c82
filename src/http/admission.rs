//! Tells an extend whether it was served in spite of a connection limit.

use std::convert::Infallible;
use std::sync::{Arc, Weak};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use super::auth::peer;
use crate::limits::{ConnectionPermit, Protection};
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
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(match &peer(&parts.extensions).permit {
            Some(permit) if !permit.has_caller() => Self::OverShare(Arc::downgrade(permit)),
            _ => parts.extensions.remove().unwrap_or(Self::WithinLimits),
        })
    }
}
