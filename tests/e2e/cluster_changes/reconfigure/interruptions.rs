//! A run that is killed or stopped loses no lease, and its change can be finished or undone.

use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use redlockd::protocol::node::Marker;

use super::harness::Point::{AfterWrite, BeforeWrite};
use super::harness::{
    Point, Running, Stalled, assert_unsealed, doctor_report, finding, first_generation, generation,
    markers,
};
use crate::support::cluster::{marker_of, until_marked_as, urls};
use crate::support::{Proxy, RedisServer, assert_contains, program, wait_until};

/// Replaces the server of n1 once for each point. Kills each run at its point, and runs the command
/// again. One server leaves, two stay and one is added, so a run writes four seals and four commits.
fn kill_and_run_again(points: &[Point]) {
    let servers = RedisServer::start_all::<4>();
    let (mut old, mut gateway, held) = first_generation(&servers[..3]);
    let mut urls = urls(&servers);
    for (number, point) in (2..).zip(points) {
        println!("killed at {point:?}");
        urls.swap(0, 3);
        let new = generation(number, &urls[..3], &[]);
        Stalled::at(*point, &new, Some(&old)).kill();
        new.apply(Some(&old)).ok();
        assert_unsealed(&servers);
        held.assert_refused_by(&gateway);

        (gateway, old) = (new.start(), new);
        gateway.until_nodes_are("up", 3);
        held.assert_kept(&gateway);
    }
}

#[test]
fn a_run_that_is_killed_after_any_seal_is_started_anew() {
    kill_and_run_again(&[1, 2, 3, 4].map(AfterWrite));
}

#[test]
fn a_run_that_is_killed_after_its_copy_or_any_commit_is_finished() {
    kill_and_run_again(&[
        BeforeWrite(5),
        AfterWrite(5),
        AfterWrite(6),
        AfterWrite(7),
        AfterWrite(8),
    ]);
}

#[test]
fn a_change_from_one_node_to_three_that_is_killed_in_its_pause_is_shown_and_needs_no_from() {
    let servers = RedisServer::start_all::<3>();
    let (old, gateway, held) = first_generation(&servers[..1]);
    let (proxy, mut urls) = (Proxy::before(&servers[2]), urls(&servers));
    urls[2] = proxy.url();
    let new = generation(2, &urls, &[]);

    // Without the response to its last seal, the run cannot reach its commit before it is killed.
    let last_seal = "n3 (sealed by redlockd reconfigure)";
    proxy.hold_reply_to(last_seal);
    let killed = Running::start(new.reconfigure(&["--yes"]));
    until_marked_as(&servers[2], last_seal);
    drop(killed);
    proxy.release_reply();

    held.assert_refused_by(&gateway);
    wait_until("GET /nodes shows the unfinished change", || {
        finding(&gateway.get("/nodes").json, "unfinished_change").is_some()
    });
    for configuration in [&old, &new] {
        let found = finding(&doctor_report(configuration), "unfinished_change").unwrap();
        assert_contains(found["advice"].as_str().unwrap(), "run it again");
    }

    assert_contains(&new.apply(None).ok(), "nodes: n1 → n1, n2, n3");
    assert_eq!(finding(&doctor_report(&new), "unfinished_change"), None);
    held.assert_kept(&new.start());
}

/// Starts `command` with this option of `env`, so that it does not matter whether the tests run
/// under `nohup`.
fn start_with(signal_option: &str, command: &Command) -> Running {
    let mut env = program("env", Path::new("/"));
    env.arg(signal_option)
        .arg(command.get_program())
        .args(command.get_args());
    Running::start(env)
}

#[test]
fn a_change_under_nohup_goes_on_after_sighup() {
    let servers = RedisServer::start_all::<3>();
    let (_, _gateway, held) = first_generation(&servers[..1]);
    let new = generation(2, &urls(&servers), &[]);
    let mut run = start_with("--ignore-signal=HUP", &new.reconfigure(&["--yes"]));
    run.until_logged("for requests in flight");
    run.signal(Signal::SIGHUP);
    assert_eq!(run.exit_code(), Some(0));
    held.assert_kept(&new.start());
}

#[test]
fn a_signal_in_the_pause_undoes_the_change() {
    let servers = RedisServer::start_all::<3>();
    let (_, gateway, held) = first_generation(&servers[..1]);
    let before = markers(&servers);
    // With this window the pause would last a minute.
    let new = generation(2, &urls(&servers), &["--clock-window=10s"]);
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        let mut run = start_with("--default-signal=HUP", &new.reconfigure(&["--yes"]));
        run.until_logged("for requests in flight");
        run.signal(signal);
        assert_eq!(run.exit_code(), Some(1), "{signal}");
        assert_contains(&run.log(), "the change was undone");
        assert_eq!(markers(&servers), before);
        assert_unsealed(&servers);
    }
    held.assert_kept(&gateway);
}

#[test]
fn the_old_settings_roll_a_killed_run_back_once_its_seals_are_a_minute_old() {
    let servers = RedisServer::start_all::<3>();
    let (old, gateway, held) = first_generation(&servers[..1]);
    let before = markers(&servers);
    let new = generation(2, &urls(&servers), &[]);
    Stalled::at(AfterWrite(3), &new, None).kill();

    let sealed = markers(&servers);
    assert_contains(&old.apply(Some(&new)).refused(), "may still be working");
    let other = generation(2, &urls(&servers), &["--trust-persistence"]);
    assert_contains(&other.apply(None).refused(), "sealed for other settings");
    assert_eq!(markers(&servers), sealed);

    for server in &servers {
        let mut seal: Marker = marker_of(server).unwrap().parse().unwrap();
        seal.ready_at_ms -= 60_000;
        server.run::<()>(&["SET", "redlockd:node", &seal.to_string()]);
    }
    assert_contains(&old.apply(Some(&new)).ok(), "The seals are undone");
    assert_eq!(markers(&servers), before);
    assert_unsealed(&servers);
    held.assert_kept(&gateway);
}
