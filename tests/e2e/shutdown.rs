//! Graceful shutdown: the behaviour of a gateway between the signal and its exit.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{
    FORCE_ANY, Gateway, HttpClient, Proxy, RedisServer, data_directory, eventually, free_address,
    machine_to_itself, record_on, redlockd, wait_until,
};

#[test]
fn a_draining_gateway_reports_that_it_is_not_ready_and_still_grants_locks() {
    let _machine = machine_to_itself();
    let mut gateway = Gateway::start(&["--drain-delay=3s", "--node-timeout=5s"]);
    let held = gateway.post("/locks/held").ok();
    let lease = held.str("lease_id");
    gateway.get("/readyz").ok();

    gateway.terminate();
    let not_ready = eventually("it says that it is not ready", || {
        Some(gateway.get("/readyz")).filter(|response| response.status != 200)
    });
    not_ready.assert_problem(503, "draining");
    let granted = gateway.post("/locks/another");
    assert_eq!(granted.header("connection"), Some("close"));
    granted.ok();
    assert_eq!(
        gateway
            .put("/locks/held?ttl=1m", lease)
            .ok()
            .u64("fencing_token"),
        held.u64("fencing_token")
    );
    assert_eq!(gateway.delete("/locks/held", lease).ok()["released"], true);
    gateway.get("/livez").ok();
    assert_eq!(gateway.wait_exit().code(), Some(0), "{}", gateway.log());
}

#[test]
fn a_request_in_flight_completes_before_the_gateway_stops() {
    let _machine = machine_to_itself();
    let server = RedisServer::start();
    let proxy = Proxy::before(&server);
    let mut gateway = Gateway::on_urls(
        &[],
        &[proxy.url()],
        &["--node-timeout=10s", "--drain-delay=0s"],
    );
    proxy.hold_reply_to("redlockd:lock:slow");
    let mut client = gateway.client();
    let asking = std::thread::spawn(move || client.request("POST", "/locks/slow?ttl=5m", &[]));
    eventually("the node holds the lock", || record_on(&server, "slow"));
    gateway.terminate();
    wait_until("it listens no more", || {
        gateway.client().send("GET", "/livez", &[], "").is_err()
    });
    proxy.release_reply();
    asking.join().unwrap().unwrap().ok();
    assert_eq!(gateway.wait_exit().code(), Some(0), "{}", gateway.log());
    assert!(record_on(&server, "slow").is_some());
}

#[test]
fn sigint_skips_the_drain_delay() {
    let mut gateway = Gateway::start(&["--drain-delay=1h"]);
    gateway.interrupt();
    assert_eq!(gateway.wait_exit().code(), Some(0), "{}", gateway.log());
}

#[test]
fn a_second_signal_stops_the_gateway_at_once() {
    let mut gateway = Gateway::start(&["--drain-delay=1h"]);
    gateway.terminate();
    wait_until("it drains", || gateway.get("/readyz").status == 503);
    gateway.interrupt();
    assert_eq!(gateway.wait_exit().code(), Some(1));
}

#[test]
fn a_full_log_pipe_blocks_neither_requests_nor_shutdown() {
    /// Enough forced releases to fill a pipe's buffer of 64 KiB. Each one logs its reason.
    const RELEASES: usize = 400;
    let (address, data) = (free_address(), data_directory());
    let mut gateway = redlockd(data.path())
        .arg(format!("--listen={address}"))
        .args(["--node-timeout=5s", "--drain-delay=0s"])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut client = HttpClient::new(address);
    wait_until("it is ready", || {
        let answer = client.request("GET", "/readyz", &[]);
        answer.is_ok_and(|response| response.status == 200)
    });
    let force = format!("/locks/a?{FORCE_ANY}&reason={:r<200}", "");
    for _ in 0..RELEASES {
        client.request("POST", "/locks/a", &[]).unwrap().ok();
        let released = client.request("DELETE", &force, &[]).unwrap().ok();
        assert_eq!(released["released"], true);
    }
    let pid = Pid::from_raw(gateway.id() as i32);
    kill(pid, Signal::SIGTERM).unwrap();
    let ended = eventually("it ends", || gateway.try_wait().unwrap());
    assert_eq!(ended.code(), Some(0));
}
