//! Semaphores: acquire one of several slots, extend, release, inspect.

use axum::extract::State;
use axum::response::{IntoResponse, Response};

use super::accept::{JsonOnly, WantsEvents};
use super::auth::Session;
use super::extract::{KeyPath, Params, SemaphoreKeyPath};
use super::json::Json;
use super::locks::{self, Delivery};
use super::params::{
    AcquireLockParams, AcquireSlotParams, ExtendParams, LeaseHeader, ListParams, NewLeaseHeader,
    NoParams, ReleaseHeader, ReleaseParams,
};
use super::problem::{AnyProblem, Problem, ProblemBody};
use super::response::{LeaseBody, ListBody, NO_STORE, ReleaseBody, SemaphoreBody, earlier};
use super::{Admission, AppState};
use crate::protocol::{KeyPrefix, Mode, Slot};
use crate::service::Client;

/// Acquire a semaphore slot
///
/// At most `limit` callers hold a slot at the same time, each with its own slot number. While slots are held, a request with a different `limit` is refused. The fencing token is greater than that of every slot granted before.
///
/// `wait` and `Accept: text/event-stream` work as for a lock.
#[utoipa::path(
    post, path = "/semaphores/{*key}", operation_id = "acquire_slot", tag = "semaphores",
    params(SemaphoreKeyPath, NewLeaseHeader),
    request_body(content = AcquireSlotParams),
    responses(
        (status = 200, description = "You hold a slot. With `Accept: text/event-stream` the response is an event stream, as for a lock.",
            body = LeaseBody,
            headers(("Lease-Id" = String, description = "As in the body."), ("Fencing-Token" = u64, description = "As in the body."))),
        (status = 409, description = "`limit_differs`: the current holders use a different limit, or the lock with this key is held exclusively. `lease_in_use`: this `lease_id` belongs to a lease of another owner.", body = ProblemBody, content_type = "application/problem+json"),
        (status = 410, description = "`lease_expired`: this `lease_id` was released while the request was in progress.", body = ProblemBody, content_type = "application/problem+json"),
        (status = 423, description = "`locked`: every slot is held, or the free ones are left to waiting requests. `holder`, if present, is the one whose lease lasts longest.", body = ProblemBody, content_type = "application/problem+json",
            headers(("Retry-After" = u64, description = "Seconds until the last lease ends. A slot may be free sooner."))),
        AnyProblem,
    )
)]
pub(crate) async fn acquire(
    State(state): State<AppState>,
    client: Client,
    KeyPath(key): KeyPath,
    delivery: Delivery,
    Params(params): Params<AcquireSlotParams>,
) -> Result<Response, Problem> {
    let slot = Slot {
        // The engine chooses a free slot.
        number: 0,
        limit: params.limit.0,
    };
    let params = AcquireLockParams {
        mode: Some(Mode::Slot(slot)),
        ..params.into()
    };
    locks::acquire_locks(state, client, key.into(), params, delivery).await
}

/// Extend the lease of a slot
///
/// Extends the lease to at least `ttl` from now, subject to its `max_lifetime` and `lock_delay`. Never shortens or creates a lease.
#[utoipa::path(
    put, path = "/semaphores/{*key}", operation_id = "extend_slot", tag = "semaphores",
    params(SemaphoreKeyPath, LeaseHeader),
    request_body(content = ExtendParams),
    responses(
        (status = 200, description = "The lease was extended, or already lasted long enough.", body = LeaseBody),
        (status = 410, description = "`lease_expired`: the lease has ended. Stop the work that it protected.", body = ProblemBody, content_type = "application/problem+json"),
        AnyProblem,
    )
)]
pub(crate) async fn extend(
    state: State<AppState>,
    client: Client,
    admission: Admission,
    key: KeyPath,
    params: Params<ExtendParams>,
) -> Result<Response, Problem> {
    locks::extend(state, client, admission, key, params).await
}

/// Release a semaphore slot
///
/// Safe to retry: `released` is false if the lease no longer held a slot. With `force=true`, a `reason` and the holder's `fencing_token`, frees the slot of another caller. If earlier holders exist, add `exact=true` to free only its slot, or `exact=false` to free theirs as well.
#[utoipa::path(
    delete, path = "/semaphores/{*key}", operation_id = "release_slot", tag = "semaphores",
    params(SemaphoreKeyPath, Params<ReleaseParams>, ReleaseHeader),
    responses(
        (status = 200, description = "The lease no longer holds a slot.", body = ReleaseBody),
        (status = 409, description = "`not_holder`: the same lease holds a slot under a newer fencing token, or a forced release without `exact=true` finds only holders with tokens above its `fencing_token`. Nothing was released. With `force`, also `contended`: no majority of the nodes agrees on the holders.", body = ProblemBody, content_type = "application/problem+json"),
        AnyProblem,
    )
)]
pub(crate) async fn release(
    state: State<AppState>,
    client: Client,
    key: KeyPath,
    params: Params<ReleaseParams>,
) -> Result<Response, Problem> {
    locks::release(state, client, key, params).await
}

/// Inspect a semaphore
///
/// Returns how many slots are held and by which owners, according to a majority of the nodes. The state may change a moment later.
#[utoipa::path(
    get, path = "/semaphores/{*key}", operation_id = "inspect_semaphore", tag = "semaphores",
    params(SemaphoreKeyPath),
    responses(
        (status = 200, description = "The holders and their slots. The limit is unknown while no slot is held.", body = SemaphoreBody),
        AnyProblem,
    )
)]
pub(crate) async fn inspect(
    State(state): State<AppState>,
    client: Client,
    KeyPath(key): KeyPath,
    _: JsonOnly,
    _: Params<NoParams>,
) -> Result<Response, Problem> {
    let status = state.service.inspect(&client, &key).await?;
    let mut body = SemaphoreBody::new(&state.service, &key, &status);
    body.earlier = earlier(&state.service, &key);
    Ok(([NO_STORE], Json(body)).into_response())
}

/// List semaphores
///
/// Returns one page of the semaphores that have holders, or a stream of events, as for locks.
#[utoipa::path(
    get, path = "/semaphores", operation_id = "list_semaphores", tag = "semaphores",
    params(Params<ListParams>),
    responses(
        (status = 200, description = "A page of semaphores, or a stream of events.", body = ListBody),
        AnyProblem,
    )
)]
pub(crate) async fn list(
    state: State<AppState>,
    client: Client,
    wants_events: WantsEvents,
    session: Session,
    Params(params): Params<ListParams>,
) -> Result<Response, Problem> {
    let prefix = params.prefix.as_deref().unwrap_or_default();
    let prefix = KeyPrefix::of_semaphores(&state.names.prefix(prefix));
    locks::list_keys(state, client, wants_events, session, prefix, params).await
}
