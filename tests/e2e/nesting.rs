//! `redlockd lock` under `redlockd lock`.

use std::process::{Child, Stdio};

use crate::support::line::until_queued;
use crate::support::{
    Gateway, LONG_TIMEOUTS, RedisServer, assert_contains, finish, granted, program, wait_until,
};

fn start(gateway: &Gateway, line: &str) -> Child {
    let mut shell = program("timeout", gateway.directory());
    shell
        .args(["90", "sh", "-c", line])
        .env("REDLOCKD_SERVER", gateway.url());
    shell
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn waiting_for_an_enclosing_command_is_refused_at_any_depth() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (locks, code) in [
        (["b", "c", "d", "b"], 125),
        (["b", "c", "d", "b --shared --wait 1m"], 125),
        (
            ["b --limit 2", "b --limit 2", "c", "b --limit 2 --wait 1m"],
            125,
        ),
        (["b", "c", "d", "b --no-wait"], 121),
        (
            ["b --shared", "b --limit 2", "b --shared", "b --limit 2"],
            0,
        ),
    ] {
        let line = locks
            .map(|lock| format!("redlockd lock {lock} -- "))
            .concat()
            + "true";
        let ended = finish(start(&gateway, &line));
        assert_eq!(ended.code, code, "{line}: {ended:?}");
        assert_eq!(ended.stderr.contains("would wait for itself"), code == 125);
    }
}

#[test]
fn a_second_slot_is_awaited_only_with_a_time_limit() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let other = granted(&gateway, "/semaphores/e?limit=2&ttl=1m");
    let nested = "redlockd lock e --limit 2 --ttl 2m -- redlockd lock e --limit 2";
    let refused = finish(start(&gateway, &format!("{nested} -- true"))).refused();
    assert_contains(&refused, "add --wait");
    let job = start(&gateway, &format!("{nested} --wait 1m -- true"));
    wait_until("it waits", || gateway.metric("redlockd_waiters") == 1.0);
    gateway.delete("/semaphores/e", other.str("lease_id")).ok();
    finish(job).ok();
}

/// This takes the 50 seconds after which a writer lets readers pass.
#[test]
fn a_nested_reader_and_a_waiting_writer_both_finish() {
    let servers = RedisServer::start_all::<3>();
    let [gateway, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_TIMEOUTS));
    let reader = start(
        &gateway,
        "redlockd lock f --shared -- sh -c 'read go; redlockd lock f --shared -- true'",
    );
    wait_until("it reads", || {
        gateway.get("/locks/f").ok()["state"] == "held"
    });
    let writer = start(&other, "redlockd lock f --owner writer -- true");
    until_queued(&other, "/locks/f", "writer");
    finish(reader).ok();
    finish(writer).ok();
}
