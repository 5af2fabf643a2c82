//! Sets: several locks under one lease.

use std::assert_matches;
use std::time::Duration;

use redlockd::protocol::node::{Command, Reply};
use redlockd::protocol::{
    AcquireVote, Ballot, ExtendVote, InspectVote, LeaseCopy, Lifetime, Mode, PrepareVote,
    ReleaseVote,
};

use super::{
    ACCEPTED, CANCELLED, EXPIRED, EXTEND_REFUSED, NOT_CANCELLED, NOT_HELD, RELEASED, busy_holder,
    holder, stale, time_left,
};
use crate::support::{Caller, Subject, agreement, lock_key};

fn ahead(subject: &Subject) -> Ballot {
    subject.ahead(agreement().window / 2)
}

/// Returns the ballots under which these locks are held.
async fn held(subject: &Subject, locks: &[&str]) -> Vec<Option<Ballot>> {
    let mut ballots = Vec::new();
    for lock in locks {
        ballots.push(
            holder(subject, &lock_key(lock))
                .await
                .and_then(|holder| holder.ballot),
        );
    }
    ballots
}

pub async fn a_set_is_acquired_only_as_a_whole(subject: Subject) {
    let (ballot, set) = (ahead(&subject), Caller::of_set(&["a", "b"], "alice"));
    assert_eq!(subject.ask(set.acquire(ballot)).await, ACCEPTED);
    assert_eq!(subject.ask(set.acquire(ballot)).await, ACCEPTED);
    assert_eq!(
        held(&subject, &["a", "b"]).await,
        [Some(ballot), Some(ballot)]
    );
    busy_holder(
        subject
            .ask(Caller::of_set(&["b", "c"], "bob").acquire(ballot.next()))
            .await,
    );
    assert_eq!(held(&subject, &["c"]).await, [None]);
    let answer = subject.ask(set.inspect()).await;
    let Ok(Reply::Inspect(InspectVote::Held { members, .. })) = answer else {
        panic!("not held: {answer:?}")
    };
    assert_eq!(members, set.members);
}

pub async fn a_refused_set_names_the_lock_that_is_held(subject: Subject) {
    let ballot = ahead(&subject);
    subject
        .ask(Caller::new("b", "bob").acquire(ballot))
        .await
        .unwrap();
    let holder = busy_holder(
        subject
            .ask(Caller::of_set(&["a", "b"], "alice").acquire(ballot.next()))
            .await,
    );
    assert_eq!((holder.member, holder.ballot), (Some(1), Some(ballot)));
}

pub async fn the_ballot_of_a_set_must_be_above_the_fences_of_its_locks(subject: Subject) {
    let ballot = ahead(&subject);
    let bob = Caller::new("b", "bob");
    subject
        .batch(vec![bob.acquire(ballot.next()), bob.release(ballot.next())])
        .await;
    let set = Caller::of_set(&["a", "b"], "alice");
    assert_eq!(subject.ask(set.acquire(ballot)).await, stale(ballot.next()));
    assert_eq!(held(&subject, &["a", "b"]).await, [None, None]);
    assert_eq!(
        subject.ask(set.acquire(ballot.next().next())).await,
        ACCEPTED
    );
}

pub async fn a_set_is_extended_only_as_a_whole(subject: Subject) {
    let (ballot, set) = (
        ahead(&subject),
        Caller::of_set(&["a", "b"], "alice").ttl(Duration::from_secs(15)),
    );
    let one = |lock| Caller {
        key: lock_key(lock),
        members: [].into(),
        ..set.clone()
    };
    subject.ask(set.acquire(ballot)).await.unwrap();
    let left = |answer| match answer {
        Ok(Reply::Extend(ExtendVote::Extended {
            ballot: stored,
            left,
        })) if stored == ballot => left,
        other => panic!("not extended: {other:?}"),
    };
    assert!(left(subject.ask(set.extend(Duration::from_secs(30))).await) > Duration::from_secs(20));
    for lock in ["a", "b"] {
        assert!(
            time_left(&subject, &lock_key(lock)).await > Duration::from_secs(20),
            "{lock}"
        );
    }
    subject.ask(one("b").release(ballot)).await.unwrap();
    assert_eq!(
        subject.ask(set.extend(Duration::from_secs(60))).await,
        EXPIRED
    );
    subject
        .ask(Caller::new("b", "bob").acquire(ballot.next()))
        .await
        .unwrap();
    assert_eq!(
        subject.ask(set.extend(Duration::from_secs(60))).await,
        EXTEND_REFUSED
    );
    assert!(time_left(&subject, &lock_key("a")).await <= Duration::from_secs(30));
}

pub async fn a_set_is_released_and_cancelled_as_a_whole(subject: Subject) {
    let (ballot, set) = (ahead(&subject), Caller::of_set(&["a", "b"], "alice"));
    subject.ask(set.acquire(ballot)).await.unwrap();
    assert_eq!(
        subject.ask(set.attempt(2).cancel(ballot)).await,
        NOT_CANCELLED
    );
    assert_eq!(subject.ask(set.cancel(ballot)).await, CANCELLED);
    assert_eq!(held(&subject, &["a", "b"]).await, [None, None]);
    assert_eq!(subject.ask(set.acquire(ballot.next())).await, ACCEPTED);
    let newer = Ok(Reply::Release(ReleaseVote::Newer {
        ballot: ballot.next(),
    }));
    assert_eq!(subject.ask(set.release(ballot)).await, newer);
    let others = Caller::of_set(&["a", "c"], "alice");
    assert_eq!(subject.ask(others.release(ballot.next())).await, NOT_HELD);
    assert_eq!(subject.ask(others.extend(others.ttl)).await, EXPIRED);
    assert_eq!(subject.ask(set.release(ballot.next())).await, RELEASED);
    assert_eq!(held(&subject, &["a", "b"]).await, [None, None]);
    assert_eq!(subject.ask(set.release(ballot.next())).await, NOT_HELD);
    // An acquire that arrives after its release is refused, although the fences of the individual
    // locks are lower.
    subject
        .ask(set.release(ballot.next().next()))
        .await
        .unwrap();
    assert_eq!(
        subject.ask(set.acquire(ballot.next().next())).await,
        stale(ballot.next().next())
    );
}

pub async fn a_retry_of_a_set_keeps_it_and_a_partial_set_has_no_time_left(subject: Subject) {
    let (ballot, set) = (ahead(&subject), Caller::of_set(&["a", "b"], "alice"));
    subject.ask(set.acquire(ballot)).await.unwrap();
    let again = set.attempt(2);
    let mine = |answer| match answer {
        Ok(Reply::Acquire(AcquireVote::Mine {
            ballot: stored,
            left,
            ..
        })) if stored == ballot => left,
        other => panic!("not mine: {other:?}"),
    };
    assert!(mine(subject.ask(again.acquire(ballot.next())).await) > Duration::ZERO);
    assert_eq!(subject.ask(set.cancel(ballot)).await, NOT_CANCELLED);
    subject
        .ask(
            Caller {
                key: lock_key("b"),
                members: [].into(),
                ..set.clone()
            }
            .release(ballot),
        )
        .await
        .unwrap();
    assert_eq!(
        mine(subject.ask(again.acquire(ballot.next())).await),
        Duration::ZERO
    );
    assert_eq!(
        subject
            .ask(again.acquire_over(ballot.next(), Some(ballot)))
            .await,
        ACCEPTED
    );
    assert_eq!(
        held(&subject, &["a", "b"]).await,
        [Some(ballot.next()), Some(ballot.next())]
    );
}

pub async fn a_lease_id_that_holds_a_set_cannot_acquire_another_set(subject: Subject) {
    let ballot = ahead(&subject);
    subject
        .ask(Caller::of_set(&["a", "b"], "alice").acquire(ballot))
        .await
        .unwrap();
    let holder = busy_holder(
        subject
            .ask(Caller::of_set(&["a", "c"], "alice").acquire(ballot.next()))
            .await,
    );
    assert_eq!((holder.member, holder.ballot), (None, Some(ballot)));
    assert_eq!(held(&subject, &["c"]).await, [None]);
}

pub async fn a_set_is_shown_for_a_repair_only_as_a_whole(subject: Subject) {
    let (ballot, set) = (ahead(&subject), Caller::of_set(&["a", "b"], "ada"));
    // Only a restore can store a lease that is already old enough for a repair.
    let granted = subject.behind(6 * agreement().window);
    let restore = Command::Restore {
        key: set.key.clone(),
        lease: set.lease,
        copy: LeaseCopy {
            ballot: granted,
            attempt: None,
            labels: set.labels.clone(),
            lifetime: set.lifetime,
            mode: set.mode,
            left: set.ttl,
            members: set.members.clone(),
        },
        ballot,
    };
    subject.ask(restore).await.unwrap();
    let prepare = || Command::Prepare {
        key: set.key.clone(),
        lease: set.lease,
        ballot,
    };
    let whole = subject.ask(prepare()).await;
    assert_matches!(whole, Ok(Reply::Prepare(PrepareVote::Held(_))));

    let part = Caller::new("b", "ada");
    assert_eq!(subject.ask(part.release(granted)).await, RELEASED);
    assert_eq!(
        subject.ask(prepare()).await,
        Ok(Reply::Prepare(PrepareVote::NotHeld))
    );
}

pub async fn a_set_is_not_extended_after_one_of_its_locks_was_acquired_again(subject: Subject) {
    for mode in [Mode::Exclusive, Mode::Shared] {
        let name = mode.to_string();
        let (ballot, set) = (ahead(&subject), Caller::of_set(&["a", "b"], &name));
        subject.ask(set.acquire(ballot)).await.unwrap();
        // The lease is the same, but another client may have held the lock in between.
        let again = Caller {
            members: [].into(),
            key: lock_key("b"),
            ..set.mode(mode)
        };
        subject
            .batch(vec![again.release(ballot), again.acquire(ballot.next())])
            .await;
        assert_eq!(
            subject.ask(set.extend(Duration::from_secs(60))).await,
            EXPIRED,
            "{mode}"
        );
        subject
            .batch(vec![
                again.release(ballot.next()),
                set.release(ballot.next()),
            ])
            .await;
    }
}

pub async fn a_set_cannot_be_acquired_again_during_its_lock_delay(subject: Subject) {
    let lifetime = Lifetime {
        delay_ms: 20_000,
        ..Lifetime::default()
    };
    let over = Caller {
        lifetime,
        ..Caller::of_set(&["a", "b"], "alice").ttl(Duration::from_secs(20))
    };
    let ballot = ahead(&subject);
    subject.ask(over.acquire(ballot)).await.unwrap();
    assert_eq!(
        subject.ask(over.extend(Duration::from_secs(60))).await,
        EXPIRED
    );
    let others = Caller {
        members: [lock_key("c")].into(),
        ..over.clone()
    };
    for (caller, member) in [(over, Some(0)), (others, None)] {
        assert_eq!(
            busy_holder(subject.ask(caller.attempt(2).acquire(ballot.next())).await).member,
            member
        );
    }
}

pub async fn a_waiting_set_holds_back_new_readers(subject: Subject) {
    let (ballot, reader) = (ahead(&subject), |name| {
        Caller::new("b", name).mode(Mode::Shared)
    });
    subject.ask(reader("alice").acquire(ballot)).await.unwrap();
    let set = Caller::of_set(&["a", "b"], "carol");
    assert!(busy_holder(subject.ask(set.acquire(ballot.next())).await).is_shared);
    assert_eq!(
        subject.ask(reader("bob").acquire(ballot.next())).await,
        ACCEPTED
    );
    assert!(busy_holder(subject.ask(set.waiting().acquire(ballot.next())).await).is_shared);
    let reserved = busy_holder(subject.ask(reader("dave").acquire(ballot.next())).await);
    assert!(
        reserved.is_shared && reserved.ballot.is_none(),
        "{reserved:?}"
    );
}
