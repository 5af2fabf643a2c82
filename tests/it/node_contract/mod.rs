//! The contract of a node. The same tests run on the embedded node and on a real Redis server.

mod acquiring;
mod disks;
mod embedded_only;
mod lifetimes;
mod namesakes;
mod redis_only;
mod sets;
mod sharing;
mod undoing;
mod viewing;

use std::time::Duration;

use redlockd::protocol::node::{Command, Reply};
use redlockd::protocol::{
    AcquireVote, Answer, Ballot, ExtendVote, Holder, InspectVote, LockKey, ReleaseVote,
};

use crate::support::Subject;

/// Generates one test for each rule and each kind of node.
macro_rules! on_every_node {
    ($($module:ident: $($rule:ident),+;)+) => {
        mod embedded {
            $($(#[tokio::test] async fn $rule() { super::$module::$rule(crate::support::Subject::embedded().await).await; })+)+
        }
        mod redis {
            $($(#[tokio::test] async fn $rule() { super::$module::$rule(crate::support::Subject::redis().await).await; })+)+
        }
    };
}

on_every_node! {
    acquiring:
        an_acquire_of_a_free_lock_is_accepted,
        an_acquire_of_a_held_lock_names_the_holder,
        a_duplicate_message_is_accepted_again,
        a_retry_by_another_attempt_keeps_the_record_and_protects_it_from_cancels,
        a_later_round_of_an_attempt_raises_its_record,
        an_attempt_can_take_over_the_record_of_another_one,
        an_attempt_cannot_take_over_a_newer_ballot,
        a_later_round_does_not_shorten_a_lease,
        a_ballot_beyond_the_window_is_ahead,
        a_ballot_at_or_below_the_fence_is_stale,
        a_ballot_behind_the_window_is_stale;
    undoing:
        a_cancel_frees_its_own_attempt_and_refuses_late_messages_of_it,
        a_cancel_does_not_free_the_record_of_another_attempt,
        a_cancel_does_not_free_an_extended_lease,
        a_release_frees_an_extended_lease,
        a_release_frees_no_ballot_above_its_own,
        a_release_of_another_lease_is_refused,
        a_release_by_force_frees_no_ballot_above_its_own,
        a_release_raises_the_fence_in_every_case,
        a_release_raises_the_fence_no_further_than_the_window;
    viewing:
        an_extend_never_shortens_a_lease,
        an_extend_creates_no_lock,
        an_extend_of_another_lease_is_refused,
        an_extended_lease_cannot_be_cancelled,
        an_inspection_shows_the_holder,
        a_view_shows_locks_until_it_has_many_holders,
        a_lock_is_free_after_its_ttl,
        a_scan_pages_through_every_key_once,
        a_prefix_with_pattern_characters_is_taken_literally,
        a_batch_replies_to_each_command_in_order;
    sharing:
        shared_leases_are_accepted_in_any_order_and_exclude_exclusive_ones,
        an_exclusive_lease_excludes_shared_ones,
        an_exclusive_ballot_must_be_above_all_shared_ones,
        a_waiting_exclusive_acquire_holds_back_new_readers,
        each_shared_lease_is_extended_released_and_cancelled_alone,
        a_release_by_force_of_a_shared_lock_frees_no_ballot_above_its_own,
        a_retry_of_a_shared_acquire_keeps_its_record,
        a_retry_of_a_shared_acquire_gets_no_lower_ballot,
        the_number_of_shared_leases_is_limited,
        a_full_semaphore_names_the_slots_that_are_held,
        the_longest_wait_of_an_exclusive_acquire_holds_back_readers,
        a_refused_slot_names_the_slots_that_are_held,
        later_slots_need_higher_ballots,
        a_lease_keeps_its_slot,
        another_limit_is_refused_while_a_slot_is_held;
    namesakes:
        a_lock_and_a_slot_of_one_name_refuse_each_other,
        a_reader_is_accepted_beside_a_slot_of_its_name,
        a_holder_retries_and_extends_beside_a_namesake;
    lifetimes:
        an_extend_respects_the_max_lifetime,
        a_lock_delay_keeps_an_expired_lock_and_not_a_released_one,
        a_lease_is_over_during_its_lock_delay,
        an_extend_lasts_no_longer_than_max_ttl,
        an_extend_with_lock_delay_respects_max_ttl,
        a_lock_that_is_released_before_min_hold_stays_reserved,
        a_reservation_ends_with_its_record,
        a_reserved_lock_can_be_released_by_force,
        a_restored_lease_lasts_no_longer_than_max_ttl,
        a_restored_lease_lasts_no_longer_than_elsewhere,
        a_copy_of_a_reader_does_not_replace_its_newer_grant,
        a_cancel_removes_a_copy_unless_the_copy_replaced_another_attempt,
        a_released_lease_is_not_restored;
    sets:
        a_set_is_acquired_only_as_a_whole,
        a_refused_set_names_the_lock_that_is_held,
        the_ballot_of_a_set_must_be_above_the_fences_of_its_locks,
        a_set_is_extended_only_as_a_whole,
        a_set_is_shown_for_a_repair_only_as_a_whole,
        a_set_is_not_extended_after_one_of_its_locks_was_acquired_again,
        a_set_cannot_be_acquired_again_during_its_lock_delay,
        a_waiting_set_holds_back_new_readers,
        a_set_is_released_and_cancelled_as_a_whole,
        a_retry_of_a_set_keeps_it_and_a_partial_set_has_no_time_left,
        a_lease_id_that_holds_a_set_cannot_acquire_another_set;
}

const ACCEPTED: Answer<Reply> = Ok(Reply::Acquire(AcquireVote::Accepted));
const CANCELLED: Answer<Reply> = Ok(Reply::Cancel { freed: true });
const NOT_CANCELLED: Answer<Reply> = Ok(Reply::Cancel { freed: false });
const RELEASED: Answer<Reply> = Ok(Reply::Release(ReleaseVote::Freed));
const NOT_HELD: Answer<Reply> = Ok(Reply::Release(ReleaseVote::NotHeld));
const RELEASE_REFUSED: Answer<Reply> = Ok(Reply::Release(ReleaseVote::HeldByOther));
const EXPIRED: Answer<Reply> = Ok(Reply::Extend(ExtendVote::Gone));
const EXTEND_REFUSED: Answer<Reply> = Ok(Reply::Extend(ExtendVote::HeldByOther));

fn stale(floor: Ballot) -> Answer<Reply> {
    Ok(Reply::Acquire(AcquireVote::Stale { floor }))
}

/// Returns the holder from a `Busy` vote. Panics on any other reply.
fn busy_holder(answer: Answer<Reply>) -> Holder {
    match answer {
        Ok(Reply::Acquire(AcquireVote::Busy(holder))) => holder,
        other => panic!("not busy: {other:?}"),
    }
}

/// Returns the ballot of the lease's existing record from a `Mine` vote. Panics on any other reply.
fn mine(answer: Answer<Reply>) -> Ballot {
    match answer {
        Ok(Reply::Acquire(AcquireVote::Mine { ballot, .. })) => ballot,
        other => panic!("not mine: {other:?}"),
    }
}

/// Returns the holder of the lock, if there is one.
async fn holder(subject: &Subject, key: &LockKey) -> Option<Holder> {
    match subject.ask(Command::Inspect { key: key.clone() }).await {
        Ok(Reply::Inspect(InspectVote::Free)) => None,
        Ok(Reply::Inspect(InspectVote::Held { holder, .. })) => Some(holder),
        other => panic!("no view: {other:?}"),
    }
}

async fn ballot_of(subject: &Subject, key: &LockKey) -> Option<Ballot> {
    holder(subject, key).await?.ballot
}

/// Returns how long the record of a held lock will last.
async fn time_left(subject: &Subject, key: &LockKey) -> Duration {
    holder(subject, key).await.unwrap().left.unwrap()
}
