//! The embedded node: persistence and restarts.

use std::assert_matches;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use redlockd::nodes::{EmbeddedError, EmbeddedNode};
use redlockd::protocol::Abstention;
use redlockd::protocol::node::Agreement;

use super::{ACCEPTED, RELEASED, holder, stale};
use crate::support::{
    Caller, Subject, agreement, data_directory, embedded_node, first_probe, lone_clock,
};

async fn opened(directory: &Path, agreement: Agreement) -> (Subject, Duration) {
    let clock = lone_clock();
    let node = embedded_node(directory, agreement, &clock);
    let quarantine_left = first_probe(&node, false).await.unwrap().quarantine_left;
    (Subject::new(node, clock, ()), quarantine_left)
}

#[tokio::test]
async fn a_node_in_a_new_directory_votes_at_once() {
    let directory = data_directory();
    let (subject, quarantine_left) = opened(directory.path(), agreement()).await;
    assert_eq!(quarantine_left, Duration::ZERO);
    assert_eq!(
        subject
            .ask(Caller::new("lock", "alice").acquire(subject.now()))
            .await,
        ACCEPTED
    );
}

#[tokio::test]
async fn a_reopened_node_remembers_locks_and_fences() {
    let directory = data_directory();
    let (held, freed) = (Caller::new("held", "alice"), Caller::new("freed", "alice"));
    let (before, _) = opened(directory.path(), agreement()).await;
    // The ballot is far enough in the future that it is still above the window after the restart.
    let ballot = before.ahead(agreement().window / 2);
    before
        .batch(vec![
            held.acquire(ballot),
            freed.acquire(ballot),
            freed.release(ballot),
        ])
        .await;
    drop(before);
    let (after, quarantine_left) = opened(directory.path(), agreement()).await;
    assert_eq!(quarantine_left, Duration::ZERO);
    assert_eq!(
        holder(&after, &held.key).await.unwrap().ballot,
        Some(ballot)
    );
    assert_eq!(
        after.ask(Caller::new("freed", "bob").acquire(ballot)).await,
        stale(ballot)
    );
}

#[tokio::test]
async fn a_directory_serves_one_node_only() {
    let directory = data_directory();
    let (_first, _) = opened(directory.path(), agreement()).await;
    let second = EmbeddedNode::open(
        directory.path(),
        agreement(),
        false,
        "run".into(),
        Arc::clone(&lone_clock()),
    );
    assert!(matches!(second, Err(EmbeddedError::InUse(_))));
}

#[tokio::test]
async fn an_emptied_data_file_is_refused() {
    let directory = data_directory();
    std::fs::File::create(EmbeddedNode::path(directory.path())).unwrap();
    let emptied = EmbeddedNode::open(
        directory.path(),
        agreement(),
        false,
        "run".into(),
        Arc::clone(&lone_clock()),
    );
    assert!(matches!(emptied, Err(EmbeddedError::Emptied(_))));
}

#[tokio::test]
async fn other_users_cannot_read_the_data_directory() {
    let directory = data_directory();
    let data = directory.path().join("new/data");
    drop(opened(&data, agreement()).await);
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&data), 0o700);
    assert_eq!(mode(&EmbeddedNode::path(&data)), 0o600);
}

#[tokio::test]
async fn a_longer_ttl_needs_no_quarantine() {
    let directory = data_directory();
    drop(opened(directory.path(), agreement()).await);
    let longer = Agreement {
        max_ttl: 2 * agreement().max_ttl,
        ..agreement()
    };
    assert_eq!(opened(directory.path(), longer).await.1, Duration::ZERO);
}

#[tokio::test]
async fn a_changed_window_starts_a_quarantine_that_allows_releases() {
    let directory = data_directory();
    let alice = Caller::new("lock", "alice");
    let (before, _) = opened(directory.path(), agreement()).await;
    let ballot = before.now();
    before.ask(alice.acquire(ballot)).await.unwrap();
    drop(before);
    let wider = Agreement {
        window: 2 * agreement().window,
        ..agreement()
    };
    let (after, quarantine_left) = opened(directory.path(), wider).await;
    let windows = 6 * wider.window + Agreement::STEP_BACK;
    assert!(
        windows / 2 < quarantine_left && quarantine_left <= windows + Duration::from_millis(10),
        "{quarantine_left:?}"
    );
    let answers = after
        .batch(vec![alice.extend(alice.ttl), alice.release(ballot)])
        .await;
    assert_matches!(
        answers[0],
        Err(Abstention::Quarantined { .. }),
        "{answers:?}"
    );
    assert_eq!(answers[1], RELEASED);
}
