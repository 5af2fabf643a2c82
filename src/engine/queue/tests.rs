use futures_util::FutureExt;
use prometheus::IntGauge;
use tokio::time::advance;

use super::*;
use crate::engine::permit::Unlimited;
use crate::protocol::{Holder, Slot};

const SECOND: Duration = Duration::from_secs(1);

fn queues(per_lock: usize) -> Arc<WaitQueues> {
    queues_with(per_lock, &gauge())
}

fn gauge() -> IntGauge {
    IntGauge::new("waiting", "help").unwrap()
}

fn queues_with(per_lock: usize, gauge: &IntGauge) -> Arc<WaitQueues> {
    let bounds = WaitBounds {
        per_lock,
        in_all: 4,
    };
    WaitQueues::new(bounds, &WaiterLimit::new(bounds.in_all, gauge.clone()))
}

fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

fn join<const N: usize>(queues: &Arc<WaitQueues>, keys: [&str; N]) -> [Ticket; N] {
    keys.map(|name| {
        queues
            .join(&key(name), None, None, Mode::Exclusive, Duration::ZERO)
            .unwrap()
    })
}

fn holder(left: Duration, is_shared: bool) -> Holder {
    Holder {
        left: Some(left),
        is_shared,
        ..Holder::default()
    }
}

fn was_woken(ticket: &Ticket) -> bool {
    ticket.waiter.wake.notified().now_or_never().is_some()
}

/// Returns the time until the request may make an attempt, or `None` if it is not first.
fn tries_in(ticket: &mut Ticket) -> Option<Duration> {
    let time = ticket.check_queue().unwrap()?.time;
    Some(time.saturating_duration_since(Instant::now()))
}

#[tokio::test(start_paused = true)]
async fn the_first_request_tries_and_the_next_is_woken_when_it_leaves() {
    let gauge = gauge();
    let queues = queues_with(3, &gauge);
    let [mut first, mut second, mut third] = join(&queues, ["a"; 3]);
    assert_eq!(tries_in(&mut first), Some(Duration::ZERO));
    assert_eq!(tries_in(&mut second), None);
    drop(second);
    assert!(!was_woken(&third));
    drop(first);
    assert!(was_woken(&third));
    assert_eq!(tries_in(&mut third), Some(Duration::ZERO));
    drop(third);
    assert!(queues.state.lock().queues.is_empty());
    assert_eq!(gauge.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_the_turn_ends_at_its_deadline() {
    let queues = queues(3);
    let [_first, mut second] = join(&queues, ["a"; 2]);
    let deadline = Instant::now() + SECOND;
    let turn = second.next_turn(deadline, &mut Unlimited).await;
    assert!(turn.unwrap().is_none());
    assert_eq!(Instant::now(), deadline);
}

#[tokio::test(start_paused = true)]
async fn after_a_grant_the_next_request_waits_until_the_lock_is_free() {
    let queues = queues(3);
    let [first, mut second] = join(&queues, ["a"; 2]);
    first.granted(holder(10 * SECOND, false), 10 * SECOND);
    drop(first);
    assert!(was_woken(&second));
    assert_eq!(tries_in(&mut second), Some(10 * SECOND));
    advance(4 * SECOND).await;
    assert_eq!(second.holder().unwrap().left, Some(6 * SECOND));
    queues.notify_free(&key("b"));
    assert!(!was_woken(&second));
    // This release began before the first request was granted the lock.
    queues.notify_free_since(&key("a"), 0);
    assert!(!was_woken(&second));
    queues.notify_free_since(&key("a"), 1);
    assert!(was_woken(&second));
    assert_eq!(tries_in(&mut second), Some(Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn beside_shared_holders_the_next_request_tries_at_once() {
    let queues = queues(3);
    let shared = || holder(10 * SECOND, true);
    let [first, mut second, mut third] = join(&queues, ["a"; 3]);
    first.refused(Some(shared()), SECOND);
    drop(first);
    assert_eq!(tries_in(&mut second), Some(Duration::ZERO));
    second.granted(shared(), Duration::ZERO);
    drop(second);
    assert_eq!(tries_in(&mut third), Some(Duration::ZERO));
    // After a shared request is refused, the next shared request would be refused too.
    let reader = queues
        .join(&key("b"), None, None, Mode::Shared, Duration::ZERO)
        .unwrap();
    reader.refused(Some(shared()), SECOND);
    let mut next = queues
        .join(&key("b"), None, None, Mode::Shared, Duration::ZERO)
        .unwrap();
    drop(reader);
    assert_eq!(tries_in(&mut next), Some(SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_freed_during_an_attempt_is_tried_again_at_once() {
    let queues = queues(3);
    let [mut ticket] = join(&queues, ["a"]);
    assert_eq!(tries_in(&mut ticket), Some(Duration::ZERO));
    queues.notify_free(&key("a"));
    ticket.refused(None, SECOND);
    assert_eq!(tries_in(&mut ticket), Some(Duration::ZERO));
    ticket.refused(None, SECOND);
    assert_eq!(tries_in(&mut ticket), Some(SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_request_for_a_set_moves_to_the_queue_of_the_lock_that_is_held() {
    let gauge = gauge();
    let queues = queues_with(2, &gauge);
    let held = holder(SECOND, false);
    let [mut set, mut next, _first, second] = join(&queues, ["a", "a", "b", "b"]);
    // The queue for b is full.
    assert!(!set.move_to(&key("b"), &held, SECOND));
    assert_eq!(tries_in(&mut set), None);
    assert_eq!(tries_in(&mut next), Some(SECOND));
    assert!(was_woken(&next) && next.holder().is_none());
    drop(second);
    assert!(set.move_to(&key("b"), &held, SECOND));
    assert_eq!(set.holder(), Some(held));
    assert_eq!((set.key(), gauge.get()), (&key("b"), 3));
}

#[tokio::test(start_paused = true)]
async fn the_number_of_waiting_requests_is_bounded() {
    let queues = queues(3);
    let error = |name: &str| {
        queues
            .join(&key(name), None, None, Mode::Exclusive, Duration::ZERO)
            .err()
    };
    let mut positions = join(&queues, ["a"; 3]);
    assert_eq!(error("a"), Some(WaitError::TooManyForLock { max: 3 }));
    let observer = queues.limit.admit().unwrap();
    assert_eq!(error("b"), Some(WaitError::TooMany { max: 4 }));
    drop(observer);
    assert_eq!(error("b"), None);
    queues.close();
    assert_eq!(error("b"), Some(WaitError::ShuttingDown));
    for ticket in &mut positions {
        assert!(was_woken(ticket));
        assert_eq!(ticket.check_queue(), Err(WaitError::ShuttingDown));
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_waiters_are_listed_with_their_modes_and_all_are_counted() {
    let bounds = WaitBounds {
        per_lock: 300,
        in_all: 300,
    };
    let queues = WaitQueues::new(bounds, &WaiterLimit::new(bounds.in_all, gauge()));
    let mode = |number| {
        if number == 1 {
            Mode::Exclusive
        } else {
            Mode::Shared
        }
    };
    let join = |number| {
        queues
            .join(&key("a"), None, None, mode(number), Duration::ZERO)
            .unwrap()
    };
    let _positions: Vec<_> = (0..300).map(join).collect();
    let listed = queues.waiters(&key("a"));
    assert_eq!(listed.len(), MAX_SHOWN);
    assert_eq!(
        [listed[0].mode, listed[1].mode],
        [Mode::Shared, Mode::Exclusive]
    );
    assert_eq!(
        [queues.length(&key("a")), queues.length(&key("b"))],
        [300, 0]
    );
}

/// Lets requests wait for a slot of the semaphore `a`.
fn join_for_slots<const N: usize>(queues: &Arc<WaitQueues>, limit: u16) -> [Ticket; N] {
    let mode = Mode::Slot(Slot { number: 1, limit });
    [mode; N].map(|mode| {
        queues
            .join(&key("a"), None, None, mode, Duration::ZERO)
            .unwrap()
    })
}

/// Begins an attempt for the lowest slot that the queue allows. After a refusal that has `seen`
/// these slots taken, the request does not guess.
fn try_slot(ticket: &Ticket, seen: Option<&[u16]>) -> Option<u16> {
    let seen = seen.map(|slots| slots.iter().copied().collect());
    ticket.choose_slot(seen, |taken| {
        taken.others(ticket.waiter.mode.limit()).next()
    })
}

#[tokio::test(start_paused = true)]
async fn the_first_requests_try_one_free_slot_each() {
    for (limit, taken, expected) in [
        (4, &[][..], [Some(1), Some(2), Some(3)]),
        (2, &[], [Some(1), Some(2), None]),
        (4, &[1, 3], [Some(2), Some(4), None]),
        (4, &[1, 2, 4], [Some(3), None, None]),
        (2, &[1, 2], [None, None, None]),
    ] {
        let positions: [_; 3] = join_for_slots(&queues(3), limit);
        try_slot(&positions[0], None);
        let tried = positions.each_ref().map(|next| try_slot(next, Some(taken)));
        assert_eq!(tried, expected, "{taken:?} of {limit} are taken");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slot_passes_to_the_next_request_unless_the_first_keeps_it() {
    const LEASE: LeaseHash = LeaseHash::PLACEHOLDER;
    type Outcome = fn(&Ticket);
    let outcomes: [(&str, Outcome, Option<u16>); 5] = [
        ("abandoned", |_| {}, Some(1)),
        ("refused by another kind of holder", Ticket::mark_full, None),
        ("granted", |first| first.take_slot(1, LEASE), None),
        (
            "given back",
            |first| {
                first.take_slot(1, LEASE);
                first.give_slot_back(1);
            },
            Some(1),
        ),
        (
            "released",
            |first| {
                first.take_slot(1, LEASE);
                assert_eq!(first.queues.pass_slot(first.key(), LEASE), Some(1));
            },
            Some(1),
        ),
    ];
    for (name, outcome, expected) in outcomes {
        let [first, second] = join_for_slots(&queues(2), 1);
        assert_eq!(try_slot(&first, None), Some(1));
        outcome(&first);
        drop(first);
        assert!(was_woken(&second), "{name}");
        assert_eq!(try_slot(&second, Some(&[])), expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_a_guess_has_won_is_no_longer_set_aside_for_another_request() {
    let queues = queues(3);
    let [first, second, third] = join_for_slots(&queues, 2);
    first.mark_full();
    assert_eq!(try_slot(&first, None), Some(1));
    for slot in [1, 2] {
        queues
            .state
            .lock()
            .apply(&key("a"), Event::SlotReleased(slot));
    }
    assert_eq!(try_slot(&second, None), Some(1));
    first.take_slot(1, LeaseHash::PLACEHOLDER);
    assert_eq!(try_slot(&third, Some(&[])), None);
    assert_eq!(try_slot(&second, Some(&[1])), Some(2));
}

#[cfg(debug_assertions)]
#[tokio::test(start_paused = true)]
#[should_panic = "each tried slot belongs to exactly one request"]
async fn a_debug_build_notices_two_requests_that_try_one_slot() {
    let queues = queues(2);
    // Leaving the broken queue would panic again.
    std::mem::forget(join_for_slots::<2>(&queues, 2));
    for index in 0..2 {
        let slot = Some(1);
        queues
            .state
            .lock()
            .apply(&key("a"), Event::AttemptBegun { index, slot });
    }
}
