//! Machine-readable error codes.

/// Declares [`ErrorCode`], with a string for each variant.
macro_rules! error_codes {
    ($($code:ident = $text:literal,)*) => {
        /// A machine-readable error code. It appears in responses, the audit log and metrics, so
        /// its string must never change.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum ErrorCode {
            $($code,)*
        }

        impl ErrorCode {
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => $text,)*
                }
            }
        }
    };
}

error_codes! {
    InvalidRequest = "invalid_request",
    Unauthorized = "unauthorized",
    Forbidden = "forbidden",
    CrossOrigin = "cross_origin",
    UnknownHost = "unknown_host",
    NotFound = "not_found",
    MethodNotAllowed = "method_not_allowed",
    BodyTimeout = "body_timeout",
    NotHolder = "not_holder",
    LeaseInUse = "lease_in_use",
    LimitDiffers = "limit_differs",
    Contended = "contended",
    LeaseExpired = "lease_expired",
    BodyTooLarge = "body_too_large",
    Locked = "locked",
    RateLimited = "rate_limited",
    TooManyLocks = "too_many_locks",
    TooManyLists = "too_many_lists",
    TooManyWaiters = "too_many_waiters",
    TooManyHolders = "too_many_holders",
    NoQuorum = "no_quorum",
    NodesFull = "nodes_full",
    Indeterminate = "indeterminate",
    Draining = "draining",
    NoKeys = "no_keys",
    Overloaded = "overloaded",
    TooManyConnections = "too_many_connections",
    Internal = "internal",
    AmbiguousToken = "ambiguous_token",
}
