//! The errors of the client: why a lock was not granted, or how it was lost.

use crate::Holder;

/// The error of every operation of the client. No error contains a lease id or an API token.
///
/// ```
/// # use redlockd_client::{Client, Error};
/// # #[tokio::main] async fn main() -> Result<(), Error> {
/// # let client = Client::from_env()?;
/// let guard = client.lock("docs/error").owner("worker-7").await?;
///
/// let error = client.lock("docs/error").no_wait().await.unwrap_err();
/// assert!(matches!(error, Error::Locked { .. }));
/// assert_eq!(error.code(), Some("locked"));
/// assert_eq!(error.holder().unwrap().owner.as_deref(), Some("worker-7"));
/// # guard.release().await }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another caller holds the lock.
    #[error("{detail}")]
    #[non_exhaustive]
    Locked {
        /// The holder, if the gateway names one.
        holder: Option<Box<Holder>>,
        /// Whether a reader was refused because a writer waits. The holder, another reader, is
        /// then not the cause.
        writer_waits: bool,
        /// A human-readable description of the conflict.
        detail: String,
    },
    /// The lease has ended, or is about to end. Work that needs the lock has to stop.
    #[error("the lock is lost: {detail}")]
    #[non_exhaustive]
    Lost {
        /// How the lease ended.
        cause: Loss,
        /// Whether a gateway reports that the lease has expired.
        is_expired: bool,
        /// Whether a gateway reports that the lease was released by its id, as by another process.
        is_released: bool,
        /// The error code, if a gateway has reported the loss with one.
        code: Option<String>,
        /// A human-readable description of the loss.
        detail: String,
    },
    /// No gateway can serve the request now. The same request may succeed later.
    #[error("{detail}")]
    #[non_exhaustive]
    Unavailable {
        /// How the last request failed.
        cause: Outage,
        /// The error code, such as `no_quorum`, if a gateway has responded.
        code: Option<String>,
        /// A human-readable description of the failure.
        detail: String,
    },
    /// The server refuses the request, for example because of an option or a permission.
    #[error("{detail}")]
    #[non_exhaustive]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The error code, such as `forbidden`. `None` if the server is not a gateway.
        code: Option<String>,
        /// A human-readable reason for the refusal.
        detail: String,
    },
    /// A setting or an argument is invalid, so no request was sent.
    #[error("{0}")]
    Invalid(String),
}

/// How a lease ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// No renewal succeeded in time, or the process was paused for too long.
    NotRenewed,
    /// The lease has reached its [`max_lifetime`](crate::Lock::max_lifetime).
    MaxLifetime,
    /// An operator asked for the lock, and the time to release it is over.
    Requested,
    /// An operator took the lock by force.
    Forced,
    /// A gateway reports that the lease has ended, and does not know of a forced release.
    Ended,
    /// The guard was released, dropped or abandoned, or the lease was handed over.
    Released,
}

/// The cause of a temporary failure. The same request may succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outage {
    /// A gateway responded that it cannot serve the request now.
    Gateway,
    /// A proxy responded with an error instead of the gateway.
    Proxy,
    /// No connection could be opened.
    Connect,
    /// No trusted CA has signed the certificate of the server.
    UntrustedCertificate,
    /// The server requires a client certificate, or rejects the one that was presented.
    ClientCertificate,
    /// TLS failed for another reason, such as an expired certificate of the server.
    Tls,
    /// The connection broke before the response was complete.
    Disconnected,
    /// No response arrived in time.
    Timeout,
    /// The API token could not be obtained.
    Token,
}

impl Error {
    /// Returns the stable error code of the gateway, such as `locked` or `no_quorum`, if a gateway
    /// has reported this error.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Locked { .. } => Some("locked"),
            Self::Lost { code, .. }
            | Self::Unavailable { code, .. }
            | Self::Refused { code, .. } => code.as_deref(),
            Self::Invalid(_) => None,
        }
    }

    /// Returns the caller that holds the lock, if the error is [`Error::Locked`] and names one.
    pub fn holder(&self) -> Option<&Holder> {
        match self {
            Self::Locked { holder, .. } => holder.as_deref(),
            _ => None,
        }
    }

    /// Returns whether the lock has as many readers as it can have.
    pub(crate) fn is_crowded(&self) -> bool {
        self.code() == Some("too_many_holders")
    }

    /// Returns whether the gateway grants no new lock, but still extends leases.
    pub(crate) fn lacks_room(&self) -> bool {
        matches!(self.code(), Some("too_many_locks" | "nodes_full"))
    }

    pub(crate) fn outage(&self) -> Option<Outage> {
        match self {
            Self::Unavailable { cause, .. } => Some(*cause),
            _ => None,
        }
    }

    /// Returns an [`Error::Locked`] without a holder, for tests of code that handles it.
    pub fn locked(detail: impl Into<String>) -> Self {
        Self::Locked {
            holder: None,
            writer_waits: false,
            detail: detail.into(),
        }
    }

    /// Returns an [`Error::Lost`] without a code.
    pub fn lost(cause: Loss, detail: impl Into<String>) -> Self {
        Self::Lost {
            cause,
            is_expired: false,
            is_released: false,
            code: None,
            detail: detail.into(),
        }
    }

    /// Returns an [`Error::Unavailable`] without a code.
    pub fn unavailable(cause: Outage, detail: impl Into<String>) -> Self {
        Self::Unavailable {
            cause,
            code: None,
            detail: detail.into(),
        }
    }
}

impl Outage {
    /// Returns whether the token, a certificate or the use of TLS is wrong, so that waiting for a
    /// gateway does not help.
    pub(crate) fn is_misconfiguration(self) -> bool {
        matches!(
            self,
            Self::UntrustedCertificate | Self::ClientCertificate | Self::Tls | Self::Token
        )
    }

    /// Returns whether a gateway may have executed the request without the client learning of it.
    pub(crate) fn is_response_lost(self) -> bool {
        matches!(self, Self::Proxy | Self::Disconnected | Self::Timeout)
    }
}
