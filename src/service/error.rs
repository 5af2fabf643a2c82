//! The errors of the service.

use crate::auth::Action;
use crate::protocol::{ErrorCode, LockKey};

/// The error of an operation: the service refused it, or it failed with `E`.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError<E> {
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    #[error("{0}")]
    Failed(E),
}

/// The caller lacks a permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// The permission for one of the locks is missing.
    #[error("not allowed to {action} {key}")]
    Lock { action: Action, key: LockKey },
    /// The caller may not list all locks under this prefix.
    #[error("not allowed to list {prefix:?}")]
    Prefix {
        prefix: String,
        /// The prefixes that the caller may list.
        allowed: Vec<String>,
    },
}

/// The caller has reached one of its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverLimit {
    #[error("the caller would hold more than {max} locks")]
    Locks { max: usize },
    #[error("{max} lists for the caller are in progress, which is the limit")]
    Lists { max: usize },
    #[error("{max} streams of the caller watch a prefix, which is the limit")]
    Feeds { max: usize },
    #[error("{max} requests of the caller wait, which is the limit")]
    Waiters { max: usize },
    #[error("{max} operations of the caller are in progress, and the client has left")]
    Operations { max: usize },
}

impl OverLimit {
    pub(crate) fn code(self) -> ErrorCode {
        match self {
            Self::Locks { .. } => ErrorCode::TooManyLocks,
            Self::Lists { .. } | Self::Feeds { .. } => ErrorCode::TooManyLists,
            Self::Waiters { .. } => ErrorCode::TooManyWaiters,
            Self::Operations { .. } => ErrorCode::Overloaded,
        }
    }
}
