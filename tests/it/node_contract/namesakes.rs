//! A lock and a semaphore of one name on one node.

use std::assert_matches;
use std::time::Duration;

use redlockd::protocol::node::Reply;
use redlockd::protocol::{AcquireVote, ExtendVote, LockKey, Mode, Slot};

use super::ACCEPTED;
use crate::support::{Caller, Subject, agreement, lock_key};

fn worker(name: &str) -> Caller {
    let slot = Slot {
        number: 1,
        limit: 2,
    };
    let mut caller = Caller::new("gpu", name).mode(Mode::Slot(slot));
    caller.key = LockKey::of_semaphore(&lock_key("gpu"));
    caller
}

pub async fn a_lock_and_a_slot_of_one_name_refuse_each_other(subject: Subject) {
    let mut ballot = subject.ahead(agreement().window / 2);
    for (holder, rival, member) in [
        (worker("a"), Caller::new("gpu", "b"), None),
        (worker("c"), Caller::of_set(&["disk", "gpu"], "d"), Some(1)),
        (Caller::new("gpu", "e"), worker("f"), None),
        (Caller::of_set(&["disk", "gpu"], "g"), worker("h"), None),
    ] {
        assert_eq!(subject.ask(holder.acquire(ballot)).await, ACCEPTED);
        assert_matches!(
            subject.ask(rival.acquire(ballot.next())).await,
            Ok(Reply::Acquire(AcquireVote::Namesake(named)))
                if named.ballot == Some(ballot) && named.member == member
        );
        subject.ask(holder.release(ballot)).await.unwrap();
        ballot = ballot.next();
    }
}

pub async fn a_reader_is_accepted_beside_a_slot_of_its_name(subject: Subject) {
    let ballot = subject.ahead(agreement().window / 2);
    let reader = Caller::new("gpu", "bob").mode(Mode::Shared);
    for caller in [worker("alice"), reader.clone()] {
        assert_eq!(subject.ask(caller.acquire(ballot)).await, ACCEPTED);
    }
    subject.ask(worker("alice").release(ballot)).await.unwrap();
    let answer = subject.ask(worker("carol").acquire(ballot.next())).await;
    assert_eq!(answer, ACCEPTED);
}

pub async fn a_holder_retries_and_extends_beside_a_namesake(subject: Subject) {
    let ballot = subject.ahead(agreement().window / 2);
    let (lock, slot) = (Caller::new("gpu", "alice"), worker("bob"));
    // Only an older gateway or a repair writes the second kind. A reader's mode does so here.
    let unchecked = slot.mode(Mode::Shared);
    for caller in [&lock, &unchecked] {
        assert_eq!(subject.ask(caller.acquire(ballot)).await, ACCEPTED);
    }
    assert_matches!(
        subject.ask(lock.acquire(ballot.next())).await,
        Ok(Reply::Acquire(
            AcquireVote::Accepted | AcquireVote::Mine { .. }
        ))
    );
    assert_matches!(
        subject.ask(lock.extend(Duration::from_secs(5))).await,
        Ok(Reply::Extend(ExtendVote::Extended { .. }))
    );
}
