//! The label values with which counters exist from the start. Prometheus does not see the first
//! event of a series as an increase unless it has scraped the series at 0.

pub(super) const LIMITS: &str = "body body_time connections connections_per_caller first_head_time \
    head lists_per_caller locks_per_caller rate requests waiters waiters_per_caller write_time";

pub(super) const AUTH_REFUSALS: &str =
    "forbidden jwt no_credential no_keys unknown_certificate unknown_credential";

pub(super) const TLS_REFUSALS: &str = "bad_certificate expired hung_up no_certificate protocol \
    refused_by_client timeout unknown_authority";

/// Each operation with its outcomes, besides [`QUORUM_ERRORS`].
pub(super) const OPERATIONS: [(&str, &str); 5] = [
    (
        "acquire",
        "granted replayed locked limit_differs too_many_holders too_many_waiters lease_in_use \
        lease_expired nodes_full invalid_request draining",
    ),
    (
        "extend",
        "extended lease_expired not_holder invalid_request",
    ),
    ("release", "released not_held not_holder"),
    (
        "force",
        "released not_held not_holder contended ambiguous_token",
    ),
    ("inspect", "free held contended"),
];

/// The outcomes that every operation can have.
pub(super) const QUORUM_ERRORS: &str = "no_quorum indeterminate";

pub(super) const VOTES: &str = "accepted mine busy taken other_limit crowded stale ahead extended \
    gone held_by_other freed not_held newer free held viewed shown not_shown restored not_restored \
    cancelled learned not_learned rejoined not_rejoined page quarantined epoch clock_back \
    unreachable refused overloaded silent failed";

pub(super) const ROUTES: &str = "/locks /locks/{key} /semaphores/{key}";
pub(super) const METHODS: &str = "GET POST PUT DELETE";
/// Success, and the failures that count against the error budget. All combinations of route, method
/// and status would be about a thousand series.
pub(super) const STATUSES: &str = "200 500 503";
