//! How operations on locks end, for the audit log and the metrics.

use crate::protocol::ErrorCode;

/// The outcome of an operation on a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    Granted,
    /// A retried request got the lease that it had already been granted.
    Replayed,
    Extended,
    Released,
    /// The lease to release had already ended.
    NotHeld,
    /// The client disconnected before the operation finished.
    Abandoned,
    /// The connection that held the lock ended, and the lease was left to its TTL.
    Left,
    /// The inspected lock had no holder.
    Free,
    /// The inspected lock had a holder.
    Held,
    Error(ErrorCode),
}

impl Outcome {
    pub(crate) fn of_grant(is_replayed: bool) -> Self {
        if is_replayed {
            Self::Replayed
        } else {
            Self::Granted
        }
    }

    pub(crate) fn of_release(held: bool) -> Self {
        if held { Self::Released } else { Self::NotHeld }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Granted => "granted",
            Self::Replayed => "replayed",
            Self::Extended => "extended",
            Self::Released => "released",
            Self::NotHeld => "not_held",
            Self::Abandoned => "abandoned",
            Self::Left => "left",
            Self::Free => "free",
            Self::Held => "held",
            Self::Error(code) => code.as_str(),
        }
    }
}
