//! Notices from an operator to the holder of a lock, sent through any gateway.

use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use crate::support::{
    FORCE_ANY, Gateway, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer, deadline, granted, hold,
    redlockd, wait_until,
};

const LOCK: &str = "/locks/deploy";
const REASON: &str =
    "force=true&fencing_token=9007199254740991&exact=false&reason=the%20server%20is%20replaced";

fn two_gateways() -> ([RedisServer; 3], [Gateway; 2]) {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    (servers, gateways)
}

#[test]
fn a_long_polling_holder_is_notified_of_a_forced_release_and_its_reason() {
    let (_servers, [gateway, other]) = two_gateways();
    let lease = granted(&gateway, "/locks/deploy?ttl=1m");
    let id = lease.str("lease_id");
    // Without a notice, the long poll responds when `wait` has passed. The validity counts from the
    // start of the request.
    let began = Instant::now();
    let extended = gateway.put("/locks/deploy?ttl=1m&wait=300ms", id).ok();
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert!(extended.u64("stop_after_ms") > 59_000);

    thread::scope(|scope| {
        let waiting = scope.spawn(|| gateway.put("/locks/deploy?ttl=1m&wait=15s", id));
        wait_until("the holder waits", || {
            gateway.metric("redlockd_http_requests_in_flight") == 1.0
        });
        assert_eq!(gateway.metric("redlockd_waiters"), 0.0);
        other
            .request("DELETE", &format!("{LOCK}?{REASON}"), &[])
            .ok();
        let lost = waiting.join().unwrap();
        lost.assert_problem(410, "lease_expired");
        assert_eq!(lost["ended"], "forced");
        assert_eq!(lost["reason"], "the server is replaced");
    });
    let released = gateway.delete(LOCK, id).ok();
    assert_eq!(
        (&released["released"], &released["ended"]),
        (&false.into(), &"forced".into())
    );
}

#[test]
fn a_retried_release_reports_that_the_first_one_succeeded() {
    let (_servers, [gateway, _]) = two_gateways();
    let lease = granted(&gateway, LOCK);
    let id = lease.str("lease_id");
    assert_eq!(
        gateway.delete(LOCK, id).ok()["ended"],
        serde_json::Value::Null
    );
    assert_eq!(gateway.delete(LOCK, id).ok()["ended"], "released");
    assert_eq!(gateway.put(LOCK, id)["ended"], "released");
}

#[test]
fn an_expired_lease_is_not_reported_as_released_by_force() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    granted(&gateway, LOCK);
    gateway
        .request("DELETE", &format!("{LOCK}?{REASON}"), &[])
        .ok();
    let lease = granted(&gateway, "/locks/deploy?ttl=300ms");
    let id = lease.str("lease_id");
    wait_until("it has expired", || {
        gateway.get(LOCK).ok()["state"] == "free"
    });
    assert_eq!(gateway.put(LOCK, id)["ended"], "expired");
    assert_eq!(gateway.delete(LOCK, id).ok()["ended"], "expired");
}

#[test]
fn a_command_ends_before_its_lock_is_taken() {
    let (_servers, [gateway, other]) = two_gateways();
    let mut command = redlockd(gateway.directory());
    command.env("REDLOCKD_SERVER", gateway.url());
    command.args(["lock", "deploy", "--ttl=30s", "--", "sleep", "60"]);
    let job = command.stderr(Stdio::piped()).spawn().unwrap();
    wait_until("the command holds its lock", || {
        other.get(LOCK).ok()["state"] == "held"
    });

    let mut command = redlockd(other.directory());
    command.env("REDLOCKD_SERVER", other.url());
    command.args([
        "release",
        "deploy",
        "--force",
        "--reason=the server is replaced",
    ]);
    let released = deadline::output(&mut command).unwrap();
    assert!(released.status.success(), "{released:?}");
    let job = deadline::wait_with_output(job);
    assert_eq!(job.status.code(), Some(120));
    let said = String::from_utf8(job.stderr).unwrap();
    assert!(
        said.contains("asks for the lock: the server is replaced"),
        "{said}"
    );
}

#[test]
fn a_connection_that_holds_a_lock_is_notified_of_a_forced_release() {
    let (_servers, [gateway, other]) = two_gateways();
    // The next renewal would come after more than a minute.
    let (mut events, _) = hold(&gateway, "/locks/deploy?ttl=5m");
    other
        .request("DELETE", &format!("{LOCK}?{REASON}"), &[])
        .ok();
    assert_eq!(events.until("lost").0["reason"], "not_holder");
}

#[test]
fn an_old_notice_for_one_lock_of_a_set_does_not_hide_a_new_one_for_another() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let force = |target: &str| gateway.request("DELETE", target, &[]).ok();
    granted(&gateway, "/locks/a");
    force(&format!("/locks/a?{FORCE_ANY}&reason=old"));
    let set = granted(&gateway, "/locks?key=a&key=b");
    force(&format!("/locks/b?{FORCE_ANY}&reason=new"));
    let lost = gateway.put("/locks?key=a&key=b", set.str("lease_id"));
    assert_eq!((lost.str("ended"), lost.str("reason")), ("forced", "new"));
}
