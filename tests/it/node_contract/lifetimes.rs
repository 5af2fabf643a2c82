//! `max_lifetime`, `min_hold` and `lock_delay` on one node.

use std::time::{Duration, Instant};

use redlockd::protocol::node::{Command, Reply};
use redlockd::protocol::{Answer, Ballot, ExtendVote, LeaseCopy, Lifetime, Mode, RestoreVote};
use tokio::time::sleep;

use super::{
    ACCEPTED, CANCELLED, EXPIRED, NOT_CANCELLED, NOT_HELD, RELEASED, busy_holder, holder, time_left,
};
use crate::support::{Caller, Subject, agreement, eventually_async, now_us};

const SECOND: Duration = Duration::from_secs(1);
/// The time that a restored lease has left on the other nodes.
const LEFT_ELSEWHERE: Duration = Duration::from_secs(20);

/// Returns a lifetime that starts at the node's current time.
fn from_now(lifetime: impl Fn(u64) -> Lifetime) -> Lifetime {
    lifetime(now_us() / 1000)
}

/// Checks that `left` is what remains of a period of length `full` that started after `begun`.
#[track_caller]
fn assert_remains(left: Duration, full: Duration, begun: Instant) {
    let tolerance = SECOND / 2;
    let least = full.saturating_sub(begun.elapsed() + tolerance);
    assert!(
        (least..=full + tolerance).contains(&left),
        "{left:?} of {full:?}"
    );
}

pub async fn an_extend_respects_the_max_lifetime(subject: Subject) {
    let begun = Instant::now();
    let lifetime = from_now(|now_ms| Lifetime {
        ends_ms: now_ms + 120_000,
        ..Lifetime::default()
    });
    let alice = Caller {
        lifetime,
        ..Caller::new("lock", "alice").ttl(60 * SECOND)
    };
    subject.ask(alice.acquire(subject.now())).await.unwrap();
    for (seconds, expected) in [(90, 90), (240, 120)] {
        let answer = subject.ask(alice.extend(seconds * SECOND)).await;
        let Ok(Reply::Extend(ExtendVote::Extended { left, .. })) = answer else {
            panic!("not extended: {answer:?}")
        };
        assert_remains(left, expected * SECOND, begun);
    }
}

pub async fn a_lock_delay_keeps_an_expired_lock_and_not_a_released_one(subject: Subject) {
    let begun = Instant::now();
    let delayed = |lock, ttl| {
        let lifetime = Lifetime {
            delay_ms: 10_000,
            ..Lifetime::default()
        };
        // The gateway adds the delay to the TTL of the record.
        Caller {
            lifetime,
            ..Caller::new(lock, "alice").ttl(ttl + 10 * SECOND)
        }
    };
    let (alice, ballot) = (delayed("lock", 60 * SECOND), subject.now());
    subject.ask(alice.acquire(ballot)).await.unwrap();
    // The remaining time of the lease excludes the delay. That of the record includes it.
    let answer = subject.ask(alice.extend(120 * SECOND)).await;
    let Ok(Reply::Extend(ExtendVote::Extended { left, .. })) = answer else {
        panic!("not extended: {answer:?}")
    };
    assert_eq!(left.as_secs_f64().round(), 120.0);
    assert_remains(time_left(&subject, &alice.key).await, 130 * SECOND, begun);
    assert_eq!(subject.ask(alice.release(ballot)).await, RELEASED);
    assert_eq!(
        subject
            .ask(Caller::new("lock", "bob").acquire(subject.now().next()))
            .await,
        ACCEPTED
    );
}

pub async fn a_lock_that_is_released_before_min_hold_stays_reserved(subject: Subject) {
    let begun = Instant::now();
    let lifetime = from_now(|now_ms| Lifetime {
        min_hold_until_ms: now_ms + 20_000,
        ..Lifetime::default()
    });
    let (alice, ballot) = (
        Caller {
            lifetime,
            ..Caller::new("lock", "alice")
        },
        subject.now(),
    );
    subject.ask(alice.acquire(ballot)).await.unwrap();
    assert_eq!(subject.ask(alice.release(ballot)).await, RELEASED);
    // The lock is reserved, and names its last holder.
    let kept = busy_holder(
        subject
            .ask(Caller::new("lock", "bob").acquire(subject.now()))
            .await,
    );
    assert_eq!(kept.labels, alice.labels.clone());
    assert_remains(kept.left.unwrap(), 20 * SECOND, begun);
    busy_holder(subject.ask(alice.acquire(subject.now())).await);
    assert_eq!(subject.ask(alice.release(ballot)).await, NOT_HELD);
    assert_eq!(subject.ask(alice.extend(60 * SECOND)).await, EXPIRED);
    assert_eq!(subject.ask(alice.cancel(ballot)).await, NOT_CANCELLED);
    assert!(time_left(&subject, &alice.key).await <= 21 * SECOND);
}

pub async fn a_reserved_lock_can_be_released_by_force(subject: Subject) {
    let lifetime = from_now(|now_ms| Lifetime {
        min_hold_until_ms: now_ms + 20_000,
        ..Lifetime::default()
    });
    for released in [false, true] {
        let lock = if released { "released" } else { "held" };
        let (alice, ballot) = (
            Caller {
                lifetime,
                ..Caller::new(lock, "alice")
            },
            subject.now(),
        );
        subject.ask(alice.acquire(ballot)).await.unwrap();
        if released {
            subject.ask(alice.release(ballot)).await.unwrap();
        }
        assert_eq!(subject.ask(alice.force(ballot)).await, RELEASED, "{lock}");
        assert_eq!(holder(&subject, &alice.key).await, None, "{lock}");
    }
}

pub async fn a_lease_is_over_during_its_lock_delay(subject: Subject) {
    let lifetime = Lifetime {
        delay_ms: 20_000,
        ..Lifetime::default()
    };
    let [alone, shared] =
        [("alone", Mode::Exclusive), ("shared", Mode::Shared)].map(|(lock, mode)| {
            // The record lasts only as long as the delay, so the lease itself has already expired.
            Caller {
                lifetime,
                ..Caller::new(lock, "alice").mode(mode).ttl(20 * SECOND)
            }
        });
    for alice in [alone, shared] {
        let ballot = subject.now();
        subject.ask(alice.acquire(ballot)).await.unwrap();
        assert_eq!(subject.ask(alice.extend(60 * SECOND)).await, EXPIRED);
        let left = busy_holder(subject.ask(alice.attempt(2).acquire(subject.now())).await)
            .left
            .unwrap();
        assert!(left <= 20 * SECOND, "{left:?}");
        // A late release ends the delay.
        assert_eq!(subject.ask(alice.release(ballot)).await, RELEASED);
        assert_eq!(subject.ask(alice.acquire(subject.now())).await, ACCEPTED);
    }
}

pub async fn an_extend_lasts_no_longer_than_max_ttl(subject: Subject) {
    let (alice, max_ttl) = (Caller::new("lock", "alice"), agreement().max_ttl);
    subject.ask(alice.acquire(subject.now())).await.unwrap();
    let answer = subject.ask(alice.extend(2 * max_ttl)).await;
    let Ok(Reply::Extend(ExtendVote::Extended { left, .. })) = answer else {
        panic!("not extended: {answer:?}")
    };
    assert_eq!(left, max_ttl);
}

pub async fn an_extend_with_lock_delay_respects_max_ttl(subject: Subject) {
    let (lifetime, max_ttl) = (
        Lifetime {
            delay_ms: 20_000,
            ..Lifetime::default()
        },
        agreement().max_ttl,
    );
    for (lock, mode) in [("alone", Mode::Exclusive), ("shared", Mode::Shared)] {
        let alice = Caller {
            lifetime,
            ..Caller::new(lock, "alice").mode(mode)
        };
        subject.ask(alice.acquire(subject.now())).await.unwrap();
        let answer = subject.ask(alice.extend(max_ttl)).await;
        let Ok(Reply::Extend(ExtendVote::Extended { left, .. })) = answer else {
            panic!("not extended: {answer:?}")
        };
        assert_eq!(
            left.as_secs_f64().round(),
            (max_ttl - 20 * SECOND).as_secs_f64(),
            "{lock}"
        );
    }
}

pub async fn a_reservation_ends_with_its_record(subject: Subject) {
    // A reservation can exceed the TTL when the ballot is ahead of the node's clock.
    let lifetime = from_now(|now_ms| Lifetime {
        min_hold_until_ms: now_ms + 60_000,
        ..Lifetime::default()
    });
    let (alice, ballot) = (
        Caller {
            lifetime,
            ..Caller::new("lock", "alice")
        },
        subject.now(),
    );
    subject.ask(alice.acquire(ballot)).await.unwrap();
    subject.ask(alice.release(ballot)).await.unwrap();
    assert!(time_left(&subject, &alice.key).await <= alice.ttl);
}

/// A node that has learned a lease from other nodes retains it a little longer than `max_ttl`.
pub async fn a_restored_lease_lasts_no_longer_than_max_ttl(subject: Subject) {
    let begun = Instant::now();
    let max_ttl = agreement().max_ttl;
    let (alice, ballot) = (
        Caller::new("lock", "alice").ttl(max_ttl + 60 * SECOND),
        subject.now(),
    );
    subject.ask(alice.acquire(ballot)).await.unwrap();
    assert!(time_left(&subject, &alice.key).await > max_ttl);
    restore(&subject, &alice, ballot).await;
    let left = time_left(&subject, &alice.key).await;
    assert_remains(left, max_ttl, begun);
    assert!(left <= max_ttl, "{left:?}");
}

/// Without this limit, a lease would last longer with each restart of a node.
pub async fn a_restored_lease_lasts_no_longer_than_elsewhere(subject: Subject) {
    // Imitates a learned lease: it counts as expired, but still blocks other callers.
    let lifetime = Lifetime {
        delay_ms: 60_000,
        ..Lifetime::default()
    };
    let ballot = subject.now();
    let learned = Caller {
        lifetime,
        ..Caller::new("lock", "alice").ttl(60 * SECOND)
    };
    subject.ask(learned.acquire(ballot)).await.unwrap();
    restore(&subject, &Caller::new("lock", "alice"), ballot).await;
    assert!(time_left(&subject, &learned.key).await <= LEFT_ELSEWHERE);
}

/// A gateway that saw the lease before its release may still try to copy it.
pub async fn a_released_lease_is_not_restored(subject: Subject) {
    let alice = Caller::new("lock", "alice");
    // Uses an old ballot, because the fence would already refuse a newer one.
    let ballot = eventually_async("the ballot arrives within the window", async || {
        let ballot = subject.behind(agreement().window - SECOND);
        (subject.ask(alice.acquire(ballot)).await == ACCEPTED).then_some(ballot)
    })
    .await;
    sleep(SECOND).await;
    assert_eq!(subject.ask(alice.release(ballot)).await, RELEASED);
    let refused = Reply::Restore(RestoreVote::Refused);
    assert_eq!(try_to_restore(&subject, &alice, ballot).await, Ok(refused));
}

pub async fn a_copy_of_a_reader_does_not_replace_its_newer_grant(subject: Subject) {
    let alice = Caller::new("lock", "alice").mode(Mode::Shared);
    let older = subject.behind(SECOND);
    subject.ask(alice.acquire(subject.now())).await.unwrap();
    let refused = Reply::Restore(RestoreVote::Refused);
    assert_eq!(try_to_restore(&subject, &alice, older).await, Ok(refused));
}

pub async fn a_cancel_removes_a_copy_unless_the_copy_replaced_another_attempt(subject: Subject) {
    for (lock, attempt, answer) in [("same", 1, CANCELLED), ("other", 2, NOT_CANCELLED)] {
        let (alice, ballot) = (Caller::new(lock, "alice"), subject.behind(SECOND));
        subject
            .ask(alice.attempt(attempt).acquire(ballot))
            .await
            .unwrap();
        restore(&subject, &alice, ballot).await;
        assert_eq!(subject.ask(alice.cancel(ballot)).await, answer);
    }
}

async fn restore(subject: &Subject, caller: &Caller, ballot: Ballot) {
    let restored = Reply::Restore(RestoreVote::Restored);
    assert_eq!(try_to_restore(subject, caller, ballot).await, Ok(restored));
}

/// Restores a lease for [`LEFT_ELSEWHERE`], and returns the node's reply.
async fn try_to_restore(subject: &Subject, caller: &Caller, ballot: Ballot) -> Answer<Reply> {
    let restore = Command::Restore {
        key: caller.key.clone(),
        lease: caller.lease,
        copy: LeaseCopy {
            ballot,
            attempt: Some(caller.attempt),
            labels: caller.labels.clone(),
            lifetime: caller.lifetime,
            mode: caller.mode,
            left: LEFT_ELSEWHERE,
            members: [].into(),
        },
        ballot: subject.now(),
    };
    subject.ask(restore).await
}
