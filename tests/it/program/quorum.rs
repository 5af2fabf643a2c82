//! A gateway on three Redis servers, some of which fail.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::support::{Gateway, LONGEST_TIMEOUTS, RedisServer, granted, redlockd, run};

/// Runs eight callers that compete for one lock. Fails if two hold it at once, or if a fencing
/// token does not increase.
fn compete(gateway: &Gateway, last_token: &Mutex<u64>) {
    let is_held = AtomicBool::new(false);
    let hold_once = || {
        let lease = granted(gateway, "/locks/a?wait=1m");
        assert!(!is_held.swap(true, Ordering::SeqCst), "two holders");
        let token = lease.u64("fencing_token");
        let before = std::mem::replace(&mut *last_token.lock().unwrap(), token);
        assert!(token > before, "{token} follows {before}");
        gateway.put("/locks/a", lease.str("lease_id")).ok();
        is_held.store(false, Ordering::SeqCst);
        gateway.delete("/locks/a", lease.str("lease_id")).ok();
    };
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| (0..5).for_each(|_| hold_once()));
        }
    });
}

#[test]
fn callers_exclude_each_other_with_one_thread_and_with_four() {
    for threads in ["--threads=1", "--threads=4"] {
        let mut servers = RedisServer::start_all::<3>();
        let gateway = Gateway::on(&servers, &[LONGEST_TIMEOUTS, &[threads]].concat());
        let last_token = Mutex::new(0);
        compete(&gateway, &last_token);
        servers[0].kill();
        gateway.until_nodes_are("down", 1);
        compete(&gateway, &last_token);
    }
}

#[test]
fn no_lock_is_granted_without_a_majority() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONGEST_TIMEOUTS);
    servers[1..].iter_mut().for_each(RedisServer::kill);
    gateway.until_nodes_are("down", 2);
    let refused = gateway.post("/locks/a");
    assert_eq!((refused.status, refused.str("code")), (503, "no_quorum"));
}

#[test]
fn a_command_runs_under_the_lock_and_releases_it() {
    let servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, LONGEST_TIMEOUTS);
    let mut lock = redlockd(gateway.directory());
    lock.env("REDLOCKD_SERVER", gateway.url());
    lock.args(["lock", "job", "--ttl=1h"]);
    lock.args(["--", "redlockd", "show", "job", "--json"]);
    let shown: serde_json::Value = serde_json::from_str(&run(&mut lock).ok()).unwrap();
    assert_eq!(shown["state"], "held");
    assert_eq!(gateway.get("/locks/job").ok()["state"], "free");
}
