//! Nodes restart, leases are granted and gateways start while a run is under way.

use std::assert_matches;

use redlockd::admin::reconfigure::{Failure, Outcome};
use redlockd::protocol::reconfigure::Refusal;

use super::harness::Point::{AfterWrite, BeforeWrite};
use super::harness::{Stalled, assert_unsealed, finding, first_generation, generation, markers};
use crate::support::cluster::{Lease, until_votes_on, urls};
use crate::support::{RedisServer, assert_contains};

#[test]
fn a_node_that_restarts_before_the_commit_undoes_the_change() {
    let mut servers = RedisServer::start_all::<5>();
    let (_, gateway, held) = first_generation(&servers[..3]);
    let new = generation(2, &urls(&servers), &[]);
    let run = Stalled::at(AfterWrite(5), &new, None);
    servers[1].restart();

    let result = run.resume();
    assert_matches!(result, Err(Failure::Undone(_)));
    assert_unsealed(&servers);
    assert_eq!(markers(&servers[3..]), [None::<String>, None]);
    held.assert_kept(&gateway);
}

/// Restarts a sealed node after the first commit of a change from three nodes to five. `finish`
/// gets the run, and a function that runs the command again.
fn restart_during_commit(finish: impl FnOnce(Stalled, &dyn Fn() -> String)) {
    let mut servers = RedisServer::start_all::<5>();
    let (_, old, held) = first_generation(&servers[..3]);
    drop(old);
    let new = generation(2, &urls(&servers), &[]);
    let run = Stalled::at(AfterWrite(6), &new, None);
    servers[2].restart();

    finish(run, &|| new.apply(None).ok());
    assert_unsealed(&servers);
    let gateway = new.start();
    held.assert_kept(&gateway);
    until_votes_on(&gateway, 2, &servers[2]);
}

#[test]
fn a_node_that_restarts_after_the_first_commit_does_not_stop_the_run() {
    restart_during_commit(|run, _| assert_eq!(run.resume(), Ok(Outcome::Finished)));
}

#[test]
fn a_killed_commit_is_finished_although_a_node_has_restarted() {
    restart_during_commit(|run, run_again| {
        run.kill();
        assert_contains(&run_again(), "The change is finished");
    });
}

#[test]
fn a_long_lease_that_follows_the_check_undoes_a_shorter_max_ttl() {
    let servers = RedisServer::start_all::<3>();
    let (_, gateway, held) = first_generation(&servers);
    let before = markers(&servers);
    let new = generation(2, &urls(&servers), &["--max-ttl=4m"]);
    let run = Stalled::at(BeforeWrite(1), &new, None);
    let late = Lease::acquire(&gateway, "/locks/late?ttl=5m");

    match run.resume() {
        Err(Failure::Undone(Refusal::LongLeases { locks, .. })) => assert_contains(&locks, "late"),
        other => panic!("{other:?}"),
    }
    assert_eq!(markers(&servers), before);
    held.assert_kept(&gateway);
    late.assert_survived(&gateway);
}

#[test]
fn a_new_gateway_that_starts_in_the_pause_waits_for_the_commit() {
    let servers = RedisServer::start_all::<3>();
    let (_, _old, held) = first_generation(&servers[..1]);
    let new = generation(2, &urls(&servers), &[]);
    let run = Stalled::at(AfterWrite(3), &new, None);
    let sealed = markers(&servers);

    let gateway = new.start();
    gateway.until_nodes_are("refused", 3);
    assert!(finding(&gateway.get("/nodes").json, "unfinished_change").is_some());
    let rival = gateway.post("/locks/exclusive");
    rival.assert_problem(503, "no_quorum");
    assert_eq!(markers(&servers), sealed);

    let result = run.resume();
    assert_matches!(result, Ok(Outcome::Changed { .. }));
    gateway.until_nodes_are("up", 3);
    held.assert_kept(&gateway);
}
