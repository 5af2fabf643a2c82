//! Extends, inspections, scans and batches on one node.

use std::collections::BTreeSet;
use std::time::Duration;

use redlockd::protocol::node::{Command, Page, Reply, SHOWN_HOLDERS};
use redlockd::protocol::{Answer, Ballot, ExtendVote, InspectVote, LockKey, Mode, ReleaseVote};

use super::{
    ACCEPTED, EXPIRED, EXTEND_REFUSED, NOT_CANCELLED, ballot_of, busy_holder, holder, time_left,
};
use crate::support::{Caller, Subject, eventually_async, lock_key};

const SECOND: Duration = Duration::from_secs(1);

fn extended(answer: Answer<Reply>) -> (Ballot, Duration) {
    match answer {
        Ok(Reply::Extend(ExtendVote::Extended { ballot, left })) => (ballot, left),
        other => panic!("not extended: {other:?}"),
    }
}

pub async fn an_extend_never_shortens_a_lease(subject: Subject) {
    let (alice, ballot) = (Caller::new("lock", "alice"), subject.now());
    subject
        .ask(alice.ttl(40 * SECOND).acquire(ballot))
        .await
        .unwrap();
    assert_eq!(
        extended(subject.ask(alice.extend(100 * SECOND)).await),
        (ballot, 100 * SECOND)
    );
    let (_, left) = extended(subject.ask(alice.extend(SECOND)).await);
    assert!(left > 50 * SECOND && left <= 100 * SECOND, "{left:?}");
    assert!(time_left(&subject, &alice.key).await > 50 * SECOND);
}

pub async fn an_extend_creates_no_lock(subject: Subject) {
    let alice = Caller::new("lock", "alice");
    assert_eq!(subject.ask(alice.extend(SECOND)).await, EXPIRED);
    assert_eq!(holder(&subject, &alice.key).await, None);
}

pub async fn an_extend_of_another_lease_is_refused(subject: Subject) {
    let (alice, bob) = (Caller::new("lock", "alice"), Caller::new("lock", "bob"));
    subject.ask(alice.acquire(subject.now())).await.unwrap();
    assert_eq!(subject.ask(bob.extend(100 * SECOND)).await, EXTEND_REFUSED);
    assert!(time_left(&subject, &alice.key).await <= alice.ttl);
}

pub async fn an_extended_lease_cannot_be_cancelled(subject: Subject) {
    let (alice, ballot) = (Caller::new("lock", "alice"), subject.now());
    subject.ask(alice.acquire(ballot)).await.unwrap();
    // The TTL is shorter than the time left, so the extend only protects the record from cancels.
    extended(subject.ask(alice.extend(SECOND)).await);
    assert_eq!(subject.ask(alice.cancel(ballot)).await, NOT_CANCELLED);
}

pub async fn an_inspection_shows_the_holder(subject: Subject) {
    let (alice, ballot) = (Caller::new("lock", "alice"), subject.now());
    assert_eq!(
        subject.ask(alice.inspect()).await,
        Ok(Reply::Inspect(InspectVote::Free))
    );
    subject.ask(alice.acquire(ballot)).await.unwrap();
    let Ok(Reply::Inspect(InspectVote::Held { lease, holder, .. })) =
        subject.ask(alice.inspect()).await
    else {
        panic!("not held")
    };
    assert!(lease == Some(alice.lease), "another lease");
    assert_eq!((holder.ballot, holder.labels), (Some(ballot), alice.labels));
    assert!(holder.left.unwrap() <= alice.ttl);
}

pub async fn a_view_shows_locks_until_it_has_many_holders(subject: Subject) {
    let reader =
        |lock: &str, number| Caller::new(lock, &format!("reader-{number}")).mode(Mode::Shared);
    let alice = Caller::new("d", "alice");
    let mut readers = Vec::new();
    for (lock, count) in [("a", 1), ("b", SHOWN_HOLDERS), ("e", 1)] {
        readers.extend((0..count).map(|number| reader(lock, number)));
    }
    let acquires = readers.iter().chain([&alice]);
    let acquires = acquires
        .map(|caller| caller.acquire(subject.now()))
        .collect();
    let answers = subject.batch(acquires).await;
    assert!(answers.iter().all(|answer| *answer == ACCEPTED));
    for (locks, shown) in [("d c a", 3), ("c a d b e", 4), ("b d", 1)] {
        let keys: Vec<_> = locks.split(' ').map(lock_key).collect();
        let inspect = |key: &LockKey| Command::Inspect { key: key.clone() };
        let inspections = subject.batch(keys.iter().map(inspect).collect()).await;
        let views = subject.ask(Command::View { keys: keys.into() }).await;
        let Ok(Reply::Views(views)) = views else {
            panic!("no views: {views:?}")
        };
        let holders = |view: &InspectVote| view.leases().len();
        let inspected = inspections.iter().map(|answer| match answer {
            Ok(Reply::Inspect(view)) => holders(view),
            other => panic!("no view: {other:?}"),
        });
        let inspected: Vec<_> = inspected.take(shown).collect();
        assert_eq!(
            views.iter().map(holders).collect::<Vec<_>>(),
            inspected,
            "{locks}"
        );
    }
}

pub async fn a_lock_is_free_after_its_ttl(subject: Subject) {
    let (alice, bob) = (Caller::new("lock", "alice"), Caller::new("lock", "bob"));
    let acquired = subject
        .batch(vec![
            alice.ttl(20 * SECOND / 1000).acquire(subject.now()),
            bob.acquire(subject.now()),
        ])
        .await;
    assert_eq!(busy_holder(acquired[1].clone()).labels, alice.labels);
    let free = async || (subject.ask(bob.acquire(subject.now())).await == ACCEPTED).then_some(());
    eventually_async("the lock is free", free).await;
}

pub async fn a_scan_pages_through_every_key_once(subject: Subject) {
    let names: BTreeSet<String> = (0..100).map(|n| format!("orders/{n}")).collect();
    for name in names
        .iter()
        .map(String::as_str)
        .chain(["order", "orders", "others/1"])
    {
        subject
            .ask(
                Caller::new(name, "alice")
                    .ttl(300 * SECOND)
                    .acquire(subject.now()),
            )
            .await
            .unwrap();
    }
    let found = scan(&subject, "orders/").await;
    assert!(found.len() == names.len() && found.into_iter().collect::<BTreeSet<_>>() == names);
}

pub async fn a_prefix_with_pattern_characters_is_taken_literally(subject: Subject) {
    let names = ["*/a", "?/a", "[ab]/a", "[ab]/b", "a/a", "b/a", "\\*/a"];
    for name in names {
        subject
            .ask(
                Caller::new(name, "alice")
                    .ttl(300 * SECOND)
                    .acquire(subject.now()),
            )
            .await
            .unwrap();
    }
    for (prefix, expected) in [
        ("*", &["*/a"][..]),
        ("?", &["?/a"]),
        ("[ab]/", &["[ab]/a", "[ab]/b"]),
        ("\\", &["\\*/a"]),
        ("[a-b]", &[]),
    ] {
        let mut found = scan(&subject, prefix).await;
        found.sort();
        assert_eq!(found, expected, "{prefix:?}");
    }
}

pub async fn a_batch_replies_to_each_command_in_order(subject: Subject) {
    let (alice, bob) = (Caller::new("lock", "alice"), Caller::new("lock", "bob"));
    let other = Caller::new("other", "bob");
    let ballot = subject.now();
    let commands = vec![
        alice.acquire(ballot),
        other.acquire(ballot),
        bob.release(ballot),
        alice.release(ballot),
        alice.inspect(),
    ];
    let votes = |vote| Ok(Reply::Release(vote));
    let expected = [
        ACCEPTED,
        ACCEPTED,
        votes(ReleaseVote::HeldByOther),
        votes(ReleaseVote::Freed),
        Ok(Reply::Inspect(InspectVote::Free)),
    ];
    assert_eq!(subject.batch(commands).await, expected);
    assert_eq!(ballot_of(&subject, &other.key).await, Some(ballot));
}

/// Returns all keys under `prefix`, read page by page.
async fn scan(subject: &Subject, prefix: &str) -> Vec<String> {
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = Command::Scan {
            prefix: prefix.to_owned(),
            cursor,
            limit: 7,
            in_quarantine: false,
        };
        let Ok(Reply::Page(Page { keys, next })) = subject.ask(page).await else {
            panic!("no page")
        };
        found.extend(keys.iter().map(ToString::to_string));
        match next {
            Some(next) => cursor = next,
            None => return found,
        }
    }
}
