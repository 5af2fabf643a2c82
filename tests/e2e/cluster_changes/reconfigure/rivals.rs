//! Several runs of one change overlap, and the nodes do not stay sealed.

use std::assert_matches;

use redlockd::admin::reconfigure::Outcome;

use super::harness::Point::{AfterWrite, BeforeWrite};
use super::harness::{Running, Stalled, assert_unsealed, first_generation, generation, markers};
use crate::support::cluster::{until_marked_as, urls};
use crate::support::{Proxy, RedisServer, assert_contains, wait_until};

#[test]
fn two_runs_that_start_together_and_retry_make_the_change() {
    let servers = RedisServer::start_all::<5>();
    let (_, old, held) = first_generation(&servers[..3]);
    let new = generation(2, &urls(&servers), &[]);
    // A run fails if the other one changes a marker during its checks.
    let retry = || {
        wait_until("the run succeeds", || {
            let finished = new.apply(None);
            println!("{finished:?}");
            assert_matches!(finished.code, 0 | 1);
            finished.code == 0
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(retry);
        scope.spawn(retry);
    });
    assert_unsealed(&servers);
    held.assert_refused_by(&old);
    held.assert_kept(&new.start());
}

#[test]
fn the_last_of_three_staggered_runs_makes_the_change_and_the_others_report_it() {
    let servers = RedisServer::start_all::<3>();
    let (_, _old, held) = first_generation(&servers[..1]);
    let new = generation(2, &urls(&servers), &[]);
    let about_to_commit = Stalled::at(BeforeWrite(4), &new, None);
    let in_its_pause = Stalled::at(AfterWrite(3), &new, None);
    assert_contains(&new.apply(None).ok(), "Done after");
    let committed = markers(&servers);

    for run in [about_to_commit, in_its_pause] {
        assert_eq!(run.resume(), Ok(Outcome::Finished));
    }
    assert_eq!(markers(&servers), committed);
    assert_unsealed(&servers);
    held.assert_kept(&new.start());
}

#[test]
fn a_run_whose_seals_were_replaced_waits_for_the_outcome_and_does_not_seal_again() {
    let servers = RedisServer::start_all::<3>();
    let (_, _old, held) = first_generation(&servers[..1]);
    let new = generation(2, &urls(&servers), &[]);
    let (proxy, mut urls) = (Proxy::before(&servers[2]), urls(&servers));
    urls[2] = proxy.url();

    let last_seal = "n3 (sealed by redlockd reconfigure)";
    proxy.hold_reply_to(last_seal);
    let mut first = Running::start(generation(2, &urls, &[]).reconfigure(&["--yes"]));
    until_marked_as(&servers[2], last_seal);
    let second = Stalled::at(AfterWrite(3), &new, None);
    let sealed = markers(&servers);
    proxy.release_reply();
    first.until_logged("waiting for the outcome");
    assert_eq!(markers(&servers), sealed);

    second.resume().unwrap();
    assert_eq!(first.exit_code(), Some(0));
    assert_eq!(first.log().matches("sealing the nodes").count(), 1);
    held.assert_kept(&new.start());
}
