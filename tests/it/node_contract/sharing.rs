//! Shared locks and semaphores on one node.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use redlockd::protocol::node::Reply;
use redlockd::protocol::{
    AcquireVote, Answer, Ballot, ExtendVote, Holder, InspectVote, Mode, ReleaseVote, Slot, Slots,
};

use super::{
    ACCEPTED, CANCELLED, EXPIRED, NOT_CANCELLED, NOT_HELD, RELEASED, busy_holder, holder, mine,
    stale,
};
use crate::support::{Caller, Subject, agreement};

fn reader(name: &str) -> Caller {
    Caller::new("lock", name).mode(Mode::Shared)
}

fn in_slot(name: &str, number: u16) -> Caller {
    Caller::new("lock", name).mode(Mode::Slot(Slot { number, limit: 3 }))
}

/// Returns ascending ballots that stay above the window for some seconds.
fn ahead(subject: &Subject) -> [Ballot; 3] {
    let first = subject.ahead(agreement().window / 2);
    [first, first.next(), first.next().next()]
}

/// Returns the ballots and slots of all shared leases.
async fn sharers(subject: &Subject) -> BTreeSet<(Ballot, u16)> {
    match subject.ask(reader("carol").inspect()).await {
        Ok(Reply::Inspect(InspectVote::Free)) => BTreeSet::new(),
        Ok(Reply::Inspect(InspectVote::Shared { holders, .. })) => holders
            .iter()
            .map(|sharing| (sharing.holder.ballot.unwrap(), sharing.slot))
            .collect(),
        other => panic!("not shared: {other:?}"),
    }
}

fn taken(answer: Answer<Reply>) -> (Slots, Holder) {
    match answer {
        Ok(Reply::Acquire(AcquireVote::Taken { slots, holder })) => (slots, holder),
        other => panic!("not taken: {other:?}"),
    }
}

pub async fn shared_leases_are_accepted_in_any_order_and_exclude_exclusive_ones(subject: Subject) {
    let [first, second, third] = ahead(&subject);
    let answers = subject
        .batch(vec![
            reader("alice").ttl(Duration::from_secs(60)).acquire(second),
            reader("bob").acquire(first),
        ])
        .await;
    assert_eq!(answers, [ACCEPTED, ACCEPTED]);
    assert_eq!(sharers(&subject).await, [(first, 0), (second, 0)].into());
    let holder = busy_holder(
        subject
            .ask(Caller::new("lock", "carol").acquire(third))
            .await,
    );
    assert!(
        holder.is_shared && holder.ballot == Some(second),
        "{holder:?}"
    );
}

pub async fn an_exclusive_lease_excludes_shared_ones(subject: Subject) {
    let alice = Caller::new("lock", "alice");
    subject.ask(alice.acquire(subject.now())).await.unwrap();
    let holder = busy_holder(subject.ask(reader("bob").acquire(ahead(&subject)[0])).await);
    assert!(
        !holder.is_shared && holder.labels == alice.labels,
        "{holder:?}"
    );
    // The exclusive holder cannot share its lock either.
    busy_holder(
        subject
            .ask(reader("alice").acquire(ahead(&subject)[0]))
            .await,
    );
}

pub async fn an_exclusive_ballot_must_be_above_all_shared_ones(subject: Subject) {
    let [first, second, third] = ahead(&subject);
    let (alice, carol) = (reader("alice"), Caller::new("lock", "carol"));
    subject
        .batch(vec![alice.acquire(third), reader("bob").acquire(first)])
        .await;
    subject
        .batch(vec![alice.cancel(first), reader("bob").release(first)])
        .await;
    assert_eq!(holder(&subject, &carol.key).await, None);
    assert_eq!(subject.ask(carol.acquire(third)).await, stale(third));
    // A shared ballot must be above cancelled, released and exclusive ones only.
    assert_eq!(
        subject.ask(reader("dave").acquire(first)).await,
        stale(first)
    );
    assert_eq!(subject.ask(reader("dave").acquire(second)).await, ACCEPTED);
    subject.ask(reader("dave").release(second)).await.unwrap();
    assert_eq!(subject.ask(carol.acquire(third.next())).await, ACCEPTED);
    subject.ask(carol.release(third.next())).await.unwrap();
    assert_eq!(
        subject.ask(reader("dave").acquire(third.next())).await,
        stale(third.next())
    );
}

pub async fn a_waiting_exclusive_acquire_holds_back_new_readers(subject: Subject) {
    let [first, second, third] = ahead(&subject);
    let (alice, carol) = (reader("alice"), Caller::new("lock", "carol"));
    subject.ask(alice.acquire(first)).await.unwrap();
    busy_holder(subject.ask(carol.acquire(second)).await);
    assert_eq!(subject.ask(reader("bob").acquire(second)).await, ACCEPTED);
    busy_holder(subject.ask(carol.waiting().acquire(second)).await);
    assert!(busy_holder(subject.ask(reader("dave").acquire(second)).await).is_shared);
    let extended = subject.ask(alice.extend(alice.ttl)).await;
    assert_matches!(extended, Ok(Reply::Extend(ExtendVote::Extended { .. })));
    // When all readers have left, the lock is still reserved for the waiting client.
    subject
        .batch(vec![alice.release(first), reader("bob").release(second)])
        .await;
    assert_eq!(holder(&subject, &carol.key).await, None);
    let reserved = busy_holder(subject.ask(reader("dave").acquire(third)).await);
    assert!(
        reserved.is_shared && reserved.ballot.is_none() && reserved.left.is_some(),
        "{reserved:?}"
    );
    assert_eq!(subject.ask(carol.acquire(third)).await, ACCEPTED);
}

pub async fn each_shared_lease_is_extended_released_and_cancelled_alone(subject: Subject) {
    let [first, second, _] = ahead(&subject);
    let (alice, bob, carol) = (reader("alice"), reader("bob"), reader("carol"));
    subject
        .batch(vec![
            alice.ttl(Duration::from_secs(15)).acquire(first),
            bob.acquire(second),
        ])
        .await;
    assert_eq!(subject.ask(carol.extend(carol.ttl)).await, EXPIRED);
    let Ok(Reply::Extend(ExtendVote::Extended {
        ballot: stored,
        left,
    })) = subject.ask(alice.extend(alice.ttl)).await
    else {
        panic!("not extended")
    };
    assert!(
        stored == first && left > Duration::from_secs(20),
        "{stored} {left:?}"
    );
    // A shared lock does not refuse the release of an unknown lease. An extended lease cannot be
    // cancelled.
    assert_eq!(subject.ask(carol.release(first)).await, NOT_HELD);
    assert_eq!(subject.ask(alice.cancel(first)).await, NOT_CANCELLED);
    assert_eq!(subject.ask(bob.cancel(second)).await, CANCELLED);
    assert_eq!(sharers(&subject).await, [(first, 0)].into());
    assert_eq!(
        subject.ask(alice.release(Ballot::from_micros(1))).await,
        Ok(Reply::Release(ReleaseVote::Newer { ballot: first }))
    );
    assert_eq!(subject.ask(alice.release(first)).await, RELEASED);
    assert!(sharers(&subject).await.is_empty());
}

pub async fn a_release_by_force_of_a_shared_lock_frees_no_ballot_above_its_own(subject: Subject) {
    let [first, second, _] = ahead(&subject);
    let other = reader("carol");
    subject
        .batch(vec![
            reader("alice").acquire(first),
            reader("bob").acquire(second),
        ])
        .await;
    assert_eq!(subject.ask(other.force(first)).await, RELEASED);
    assert_eq!(
        subject.ask(other.force(first)).await,
        Ok(Reply::Release(ReleaseVote::Newer { ballot: second }))
    );
    assert_eq!(sharers(&subject).await, [(second, 0)].into());
}

pub async fn a_retry_of_a_shared_acquire_keeps_its_record(subject: Subject) {
    let [first, second, _] = ahead(&subject);
    let alice = reader("alice");
    subject
        .batch(vec![alice.acquire(first), reader("bob").acquire(first)])
        .await;
    assert_eq!(subject.ask(alice.acquire(first)).await, ACCEPTED);
    let again = alice.attempt(2);
    assert_eq!(mine(subject.ask(again.acquire(second)).await), first);
    assert_eq!(subject.ask(alice.cancel(first)).await, NOT_CANCELLED);
    assert_eq!(
        subject.ask(again.acquire_over(second, Some(first))).await,
        ACCEPTED
    );
    assert_eq!(sharers(&subject).await, [(first, 0), (second, 0)].into());
}

/// The fence does not refuse the lower ballot, because shared leases may arrive in any order.
pub async fn a_retry_of_a_shared_acquire_gets_no_lower_ballot(subject: Subject) {
    let [first, second, _] = ahead(&subject);
    let alice = reader("alice");
    subject.ask(alice.acquire(second)).await.unwrap();
    let again = alice.attempt(2).acquire_over(first, Some(second));
    assert_eq!(subject.ask(again).await, stale(second));
    assert_eq!(sharers(&subject).await, [(second, 0)].into());
}

pub async fn the_number_of_shared_leases_is_limited(subject: Subject) {
    let [first, second, _] = ahead(&subject);
    let all = subject
        .batch(
            (0..Mode::MAX_HOLDERS)
                .map(|name| reader(&name.to_string()).acquire(first))
                .collect(),
        )
        .await;
    assert!(all.iter().all(|answer| *answer == ACCEPTED), "{all:?}");
    let answer = subject.ask(reader("one-more").acquire(first)).await;
    assert_matches!(answer, Ok(Reply::Acquire(AcquireVote::Crowded(_))));
    subject.ask(reader("0").release(first)).await.unwrap();
    assert_eq!(
        subject.ask(reader("one-more").acquire(second)).await,
        ACCEPTED
    );
}

pub async fn a_refused_slot_names_the_slots_that_are_held(subject: Subject) {
    let [first, second, third] = ahead(&subject);
    subject
        .batch(vec![
            in_slot("alice", 1).acquire(first),
            in_slot("bob", 3).acquire(second),
        ])
        .await;
    let (slots, holder) = taken(subject.ask(in_slot("carol", 3).acquire(third)).await);
    assert_eq!(slots, [1, 3].into_iter().collect());
    assert!(holder.is_shared);
    assert_eq!(
        subject.ask(in_slot("carol", 2).acquire(third)).await,
        ACCEPTED
    );
    assert_eq!(
        sharers(&subject).await,
        [(first, 1), (second, 3), (third, 2)].into()
    );
    busy_holder(
        subject
            .ask(Caller::new("lock", "dave").acquire(third))
            .await,
    );
}

pub async fn later_slots_need_higher_ballots(subject: Subject) {
    let [_, second, third] = ahead(&subject);
    subject
        .ask(in_slot("alice", 1).acquire(second))
        .await
        .unwrap();
    assert_eq!(
        subject.ask(in_slot("bob", 2).acquire(second)).await,
        stale(second)
    );
    subject
        .ask(in_slot("alice", 1).release(second))
        .await
        .unwrap();
    assert_eq!(
        subject.ask(in_slot("bob", 1).acquire(second)).await,
        stale(second)
    );
    assert_eq!(
        subject.ask(in_slot("bob", 1).acquire(third)).await,
        ACCEPTED
    );
}

pub async fn a_lease_keeps_its_slot(subject: Subject) {
    let [first, second, third] = ahead(&subject);
    let alice = in_slot("alice", 1);
    subject.ask(alice.acquire(first)).await.unwrap();
    let elsewhere = Caller {
        ttl: alice.ttl,
        ..in_slot("alice", 2)
    }
    .attempt(2);
    let answer = subject
        .ask(elsewhere.acquire_over(second, Some(first)))
        .await;
    assert_matches!(
        answer,
        Ok(Reply::Acquire(AcquireVote::Mine { slot: 1, .. }))
    );
    // Another attempt can take over the record if it asks for the same slot.
    subject
        .ask(in_slot("bob", 3).acquire(second))
        .await
        .unwrap();
    let moved = |number| in_slot("alice", number).attempt(3);
    assert_eq!(
        subject.ask(moved(1).acquire_over(third, Some(first))).await,
        ACCEPTED
    );
    assert_eq!(sharers(&subject).await, [(second, 3), (third, 1)].into());
}

pub async fn another_limit_is_refused_while_a_slot_is_held(subject: Subject) {
    let [first, second, _] = ahead(&subject);
    subject
        .ask(in_slot("alice", 1).acquire(first))
        .await
        .unwrap();
    let of_five = Caller::new("lock", "bob").mode(Mode::Slot(Slot {
        number: 5,
        limit: 5,
    }));
    let limit = |answer| match answer {
        Ok(Reply::Acquire(AcquireVote::OtherLimit { limit, .. })) => limit,
        other => panic!("the same limit: {other:?}"),
    };
    assert_eq!(limit(subject.ask(of_five.acquire(second)).await), 3);
    assert_eq!(limit(subject.ask(reader("bob").acquire(second)).await), 3);
    subject
        .ask(in_slot("alice", 1).release(first))
        .await
        .unwrap();
    assert_eq!(subject.ask(of_five.acquire(second)).await, ACCEPTED);
}

pub async fn a_full_semaphore_names_the_slots_that_are_held(subject: Subject) {
    let (limit, begin) = (Mode::MAX_HOLDERS, ahead(&subject)[0].micros());
    let take = |name: &str, number: u16, ballot: u64| {
        let caller = Caller::new("lock", name).mode(Mode::Slot(Slot { number, limit }));
        caller.acquire(Ballot::from_micros(begin + ballot))
    };
    let all = subject
        .batch(
            (1..=limit)
                .map(|number| take(&number.to_string(), number, number.into()))
                .collect(),
        )
        .await;
    assert!(all.iter().all(|answer| *answer == ACCEPTED), "{all:?}");
    let (slots, _) = taken(subject.ask(take("one-more", 7, 300)).await);
    assert_eq!(slots.iter().count(), usize::from(limit));
}

pub async fn the_longest_wait_of_an_exclusive_acquire_holds_back_readers(subject: Subject) {
    let [first, second, _] = ahead(&subject);
    let carol = Caller::new("lock", "carol").waiting();
    subject.ask(reader("alice").acquire(first)).await.unwrap();
    let briefly = Caller {
        holds_back: Duration::from_millis(1),
        ..carol.clone()
    };
    for caller in [carol, briefly] {
        busy_holder(subject.ask(caller.acquire(second)).await);
    }
    subject.ask(reader("alice").release(first)).await.unwrap();
    let reserved = busy_holder(subject.ask(reader("dave").acquire(second)).await);
    assert!(
        reserved.left.unwrap() > Duration::from_millis(100),
        "{reserved:?}"
    );
}
