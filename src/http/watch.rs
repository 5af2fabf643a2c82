//! Watching locks: an event stream, or a long poll that returns when the lock is free.

use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use tokio::time::{Instant, sleep_until};

use super::AppState;
use super::auth::Session;
use super::hold::{MAX_HEARTBEAT_INTERVAL, event, json_event};
use super::problem::Problem;
use super::response::{KeyBody, ListBody, LockBody, NO_BUFFER, NO_STORE};
use super::waited;
use crate::auth::{Action, Caller};
use crate::engine::{Change, FeedEvent, Snapshot};
use crate::protocol::ending::{LeaseEnd, Verdict};
use crate::protocol::{KeyPrefix, LockKey, LockStatus};
use crate::service::Client;

/// The interval at which a stream sends a heartbeat comment and rechecks the client's credentials.
const HEARTBEAT: Duration = MAX_HEARTBEAT_INTERVAL;

/// Returns the status of a lock as soon as it is free, or after `wait` at the latest.
pub(crate) async fn until_free(
    state: &AppState,
    client: &Client,
    key: &LockKey,
    wait: Duration,
) -> Result<LockStatus, Problem> {
    if wait.is_zero() {
        return Ok(state.service.inspect(client, key).await?);
    }
    let deadline = Instant::now() + wait;
    let mut watch = state.service.watch(client, key)?;
    let mut status = watch.next().await?;
    if status == LockStatus::Free {
        return Ok(status);
    }
    let _counted = state.service.observe(client)?;
    while status != LockStatus::Free {
        let began = Instant::now();
        let view = tokio::select! {
            () = state.service.shutdown.cancelled() => Err(Problem::draining()),
            () = sleep_until(deadline) => Ok(None),
            view = watch.next() => view.map(Some).map_err(Problem::from),
        };
        waited::add(began.elapsed());
        match view? {
            Some(next) => status = next,
            None => return Ok(state.service.inspect(client, key).await?),
        }
    }
    Ok(status)
}

/// Returns the event stream for a lock. The first event is its current state.
pub(crate) async fn events(
    state: AppState,
    client: &Client,
    key: LockKey,
    session: Session,
) -> Result<Response, Problem> {
    let mut watch = state.service.watch(client, &key)?;
    let status = watch.next().await?;
    let service = state.service.clone();
    let first = json_event("state", &LockBody::new(&service, &key, &status));
    let watched = (service, key.clone(), watch, Some(Snapshot::new(&status)));
    let changes = stream::unfold(watched, async |(service, key, mut watch, mut seen)| {
        let event = loop {
            match watch.next().await {
                // While no majority agrees on a holder, the last reported state stands.
                Ok(LockStatus::Contended) => {}
                Ok(status) => {
                    let Some(before) = seen.take() else {
                        seen = Some(Snapshot::new(&status));
                        break json_event("state", &LockBody::new(&service, &key, &status));
                    };
                    let after = seen.insert(Snapshot::new(&status));
                    let endings = after.endings(&before, |grant| service.reported_end(&key, grant));
                    if let Some(change) = change_event(&before, after, &endings) {
                        let mut body = LockBody::new(&service, &key, &status);
                        let is_forced = endings.contains(&Verdict::Known(LeaseEnd::Forced));
                        body.ended = is_forced.then_some(LeaseEnd::Forced.as_str());
                        break json_event(change.as_str(), &body);
                    }
                }
                Err(_) if seen.is_none() => {}
                Err(_) => {
                    seen = None;
                    break event("unknown", b"{}");
                }
            }
        };
        Some((event, (service, key, watch, seen)))
    });
    let may_watch = move |caller: &Caller| caller.is_allowed(Action::Inspect, &key);
    Ok(respond(state, session, may_watch, first, changes))
}

/// Returns the event stream for all locks, or all semaphores, under a prefix. The first event is a
/// page of those that are held.
pub(crate) async fn feed(
    state: AppState,
    client: &Client,
    prefix: KeyPrefix,
    limit: usize,
    session: Session,
) -> Result<Response, Problem> {
    let (feed, permit) = state.service.feed(client, prefix.clone())?;
    let (page, _listing) = state.service.list(client, &prefix, None, limit).await?;
    let service = state.service.clone();
    let first = json_event("state", &ListBody::new(&service, &prefix, &page));
    let changes = stream::unfold(
        (service, feed, permit),
        async |(service, mut feed, permit)| {
            let event = match feed.next().await {
                FeedEvent::Changed(key, change, status) => {
                    json_event(change.as_str(), &KeyBody::new(&service, &key, &status))
                }
                FeedEvent::Missed => event("missed", b"{}"),
            };
            Some((event, (service, feed, permit)))
        },
    );
    let may_list = move |caller: &Caller| caller.is_allowed_under(Action::List, prefix.name());
    Ok(respond(state, session, may_list, first, changes))
}

/// Sends events until the gateway shuts down, or the client disconnects or loses its permission.
fn respond(
    state: AppState,
    session: Session,
    is_allowed: impl Fn(&Caller) -> bool + Send + 'static,
    first: Bytes,
    changes: impl Stream<Item = Bytes> + Send + 'static,
) -> Response {
    let open = (state, session, is_allowed, Box::pin(changes), heartbeat());
    let events = stream::unfold(Some(open), async |open| {
        let (state, session, is_allowed, mut changes, mut next_heartbeat) = open?;
        let event = tokio::select! {
            biased;
            () = state.service.shutdown.cancelled() => {
                return Some((event("draining", b"{}"), None));
            }
            () = sleep_until(next_heartbeat) => {
                if !session.caller(&state).is_some_and(|caller| is_allowed(&caller)) {
                    return Some((event("unauthorized", b"{}"), None));
                }
                next_heartbeat = heartbeat();
                Bytes::from_static(b":\n\n")
            }
            change = changes.next() => change?,
        };
        let open = (state, session, is_allowed, changes, next_heartbeat);
        Some((event, Some(open)))
    });
    let events = stream::iter([first]).chain(events);
    let body = Body::from_stream(events.map(Ok::<_, !>));
    let content_type = HeaderValue::from_static("text/event-stream");
    let headers = [(CONTENT_TYPE, content_type), NO_BUFFER, NO_STORE];
    (headers, body).into_response()
}

fn heartbeat() -> Instant {
    Instant::now() + HEARTBEAT
}

/// Returns the event for the change between two snapshots. If several apply, returns the most
/// important one.
fn change_event(before: &Snapshot, after: &Snapshot, endings: &[Verdict]) -> Option<Change> {
    if after.has_new_holder(before) {
        return Some(Change::Acquired);
    }
    if endings.is_empty() {
        return after.has_extension(before).then_some(Change::Extended);
    }
    // Programs wait for `released`, so this stream has no event `forced`.
    let have_expired = endings
        .iter()
        .all(|end| *end == Verdict::Known(LeaseEnd::Expired));
    Some(if have_expired {
        Change::Expired
    } else {
        Change::Released
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Ballot, Holder};

    fn event_between(before: &Snapshot, after: &Snapshot) -> Option<&'static str> {
        change_event(before, after, &after.endings(before, |_| None)).map(Change::as_str)
    }

    #[tokio::test(start_paused = true)]
    async fn two_states_of_a_lock_tell_what_happened_in_between() {
        let held = |micros, left_ms| {
            Snapshot::new(&LockStatus::Held(Holder {
                ballot: Some(Ballot::from_micros(micros)),
                left: Some(Duration::from_millis(left_ms)),
                ..Holder::default()
            }))
        };
        let free = || Snapshot::new(&LockStatus::Free);
        for (before, after, event) in [
            (free(), free(), None),
            (free(), held(1, 100), Some("acquired")),
            (held(1, 100), held(1, 99), None),
            (held(1, 100), held(1, 1000), Some("extended")),
            (held(1, 100), held(2, 100), Some("acquired")),
            (held(1, 100), free(), Some("released")),
        ] {
            assert_eq!(event_between(&before, &after), event);
        }
        let before = held(1, 100);
        tokio::time::advance(Duration::from_millis(101)).await;
        assert_eq!(event_between(&before, &free()), Some("expired"));
    }
}
