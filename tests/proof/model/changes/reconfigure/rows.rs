//! The scenarios. A broken rule is tried in a scenario that is safe with the rule.

use super::scenario::Invocation::{LateRollback, Rollback, WithFrom, WithoutFrom};
use super::scenario::{Bug, Invocation, Scenario};
use super::{EXCLUSION, KEEPS_LEASE, RECOVERS, STAYS_ENDED, STAYS_RETIRED};

const ONCE: &[Invocation] = &[WithFrom];
const TWICE: &[Invocation] = &[WithFrom, WithFrom];
const AGAIN_WITHOUT_FROM: &[Invocation] = &[WithFrom, WithoutFrom];
const ROLLED_BACK: &[Invocation] = &[WithFrom, Rollback];

fn grow() -> Scenario {
    Scenario::change("abc", "abcde", ONCE).restarts(1)
}

fn shrink() -> Scenario {
    Scenario::change("abcde", "abc", ONCE)
}

fn shrink_again_without_from() -> Scenario {
    Scenario::change("abc", "c", AGAIN_WITHOUT_FROM)
}

/// The node that stays is the first by name, but the last in the order of the commit.
fn shrink_rolled_back() -> Scenario {
    Scenario::change("abc", "a", ROLLED_BACK)
}

fn move_one(runs: &'static [Invocation]) -> Scenario {
    Scenario::change("a", "b", runs).added_nodes_were_retired()
}

fn move_one_with_restart() -> Scenario {
    move_one(TWICE).restarts(1).old_gateways_stop()
}

fn lower_max_ttl() -> Scenario {
    let change = Scenario::change("a", "a", TWICE).max_ttl(3, 1);
    change.restarts(1).old_gateways_stop()
}

fn early_gateways() -> Scenario {
    let change = Scenario::change("a", "bcd", TWICE);
    change.new_gateways_start_early().old_gateways_stop()
}

/// One gateway restarts with a higher `max_ttl`, while the others keep running.
fn early_restart() -> Scenario {
    let change = Scenario::change("abc", "abc", ONCE).max_ttl(1, 2);
    change.restarts(1).new_gateways_start_early()
}

fn early_growth() -> Scenario {
    let change = Scenario::change("a", "abc", TWICE);
    change.new_gateways_start_early().old_gateways_stop()
}

fn give_up(max_ttl: u8, restarts: u8) -> Scenario {
    let unchanged = Scenario::change("abc", "abc", &[]).max_ttl(max_ttl, max_ttl);
    Scenario {
        gives_up: true,
        ..unchanged.restarts(restarts)
    }
}

pub fn safe() -> Vec<Scenario> {
    vec![
        grow(),
        shrink(),
        shrink_again_without_from(),
        shrink_rolled_back(),
        move_one(TWICE),
        move_one(ROLLED_BACK),
        move_one_with_restart(),
        lower_max_ttl(),
        early_gateways(),
        early_restart(),
        early_growth(),
        Scenario::change("abc", "a", &[WithFrom, LateRollback]),
        Scenario::change("a", "abc", &[WithoutFrom, WithoutFrom]),
    ]
}

pub fn broken_rules() -> Vec<Scenario> {
    vec![
        move_one(TWICE).broken(Bug::LeavingNotSealed, KEEPS_LEASE),
        move_one(ROLLED_BACK).broken(Bug::AddedNodesFirst, EXCLUSION),
        move_one(TWICE).broken(Bug::ReusesStamp, RECOVERS),
        move_one(TWICE).broken(Bug::OverwritesBefore, RECOVERS),
        move_one(TWICE).broken(Bug::UndoIgnoresBefore, STAYS_RETIRED),
        grow().broken(Bug::TrustsReads, EXCLUSION),
        lower_max_ttl().broken(Bug::ChecksLengthOnce, EXCLUSION),
        shrink().broken(Bug::MinorityIsLive, STAYS_ENDED),
        grow().broken(Bug::DropsEnded, EXCLUSION),
        grow().broken(Bug::IgnoresReservations, EXCLUSION),
        shrink().broken(Bug::KeepsDropped, STAYS_ENDED),
        move_one_with_restart().broken(Bug::CommitHidesRestart, EXCLUSION),
        move_one(ROLLED_BACK).broken(Bug::CommitSkips, EXCLUSION),
        move_one(TWICE).broken(Bug::UndoesAfterCommit, RECOVERS),
        early_gateways().broken(Bug::IgnoresStamp, EXCLUSION),
        shrink_again_without_from().broken(Bug::UndoesWithoutOldList, RECOVERS),
        shrink_rolled_back().broken(Bug::RollsBackByName, RECOVERS),
        shrink_rolled_back().broken(Bug::ReadsTornMarkers, RECOVERS),
        move_one(TWICE).broken(Bug::SealedNodeReleases, STAYS_ENDED),
        early_restart().broken(Bug::ResumesAfterLoss, EXCLUSION),
        early_growth().broken(Bug::ResumesAfterQuarantine, EXCLUSION),
        early_growth().broken(Bug::ChecksQuarantineOnce, EXCLUSION),
    ]
}

pub fn giving_up() -> Vec<Scenario> {
    vec![
        give_up(2, 2),
        give_up(2, 2).broken(Bug::GiveUpKeepsLive, STAYS_ENDED),
        give_up(2, 2).broken(Bug::GiveUpDropsAll, EXCLUSION),
        give_up(2, 1).broken(Bug::GiveUpWritesToVoter, EXCLUSION),
        give_up(2, 2).broken(Bug::GiveUpIgnoresMarker, EXCLUSION),
    ]
}

pub fn broken_assumptions() -> Vec<Scenario> {
    // Old gateways keep running, and a majority of their list loses its data.
    let never_stopped = Scenario::change("a", "b", ONCE).restarts(1);
    // New gateways start beside the old ones, on nodes that no run has sealed.
    let too_early = Scenario::change("abc", "def", ONCE).new_gateways_start_early();
    vec![never_stopped.breaks(EXCLUSION), too_early.breaks(EXCLUSION)]
}

pub fn large() -> Vec<Scenario> {
    let change = Scenario::change;
    let rolled_back_and_retried = &[WithFrom, Rollback, WithFrom];
    vec![
        grow().max_ttl(2, 2),
        grow().restarts(2).old_gateways_stop(),
        shrink().restarts(1),
        change("abc", "def", ONCE).restarts(1),
        change("abc", "abcde", AGAIN_WITHOUT_FROM),
        change("abcde", "abc", TWICE),
        change("abc", "def", TWICE),
        change("abc", "d", TWICE).restarts(1),
        change("abc", "d", &[WithFrom, WithFrom, WithFrom]),
        change("abc", "abc", TWICE).max_ttl(1, 2).restarts(1),
        change("abc", "abc", TWICE).max_ttl(2, 1).restarts(1),
        change("abc", "abc", ONCE)
            .max_ttl(3, 1)
            .restarts(2)
            .old_gateways_stop(),
        change("a", "abc", AGAIN_WITHOUT_FROM)
            .restarts(2)
            .old_gateways_stop(),
        change("abc", "abc", TWICE)
            .max_ttl(1, 2)
            .restarts(1)
            .new_gateways_start_early(),
        early_gateways().restarts(1),
        shrink_again_without_from().restarts(1),
        shrink_rolled_back().restarts(1),
        change("abc", "a", &[WithFrom, LateRollback, WithFrom]),
        change("abc", "abdef", rolled_back_and_retried),
        // The rollback restores `a` and `b` while the first run retires `c`. The third run finds
        // that commit and finishes it on `d`, `e` and `f`, so that both lists have a majority.
        change("abc", "abdef", rolled_back_and_retried).broken(Bug::RollsBackByName, EXCLUSION),
        give_up(3, 3),
    ]
}
