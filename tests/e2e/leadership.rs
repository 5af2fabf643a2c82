//! Leader election with `redlockd lock --listen`, a sidecar that tells a service who the leader is.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::{
    FORCE_ANY, Gateway, HttpClient, SetOnDrop, Sidecar, assert_contains, deadline, eventually,
    finish, machine_to_itself, new_token, number_from, redlockd, wait_until,
};

fn gateway() -> Gateway {
    Gateway::start(&["--node-timeout=5s"])
}

fn fencing_token(sidecar: &Sidecar) -> Option<u64> {
    let response = sidecar.ask("/leads").unwrap();
    Some(response.header("fencing-token")?.parse().unwrap())
}

#[test]
fn one_process_leads_and_all_know_its_name() {
    let gateway = gateway();
    let first = Sidecar::start(&gateway, "a", &["--metadata", "address=10.0.0.1"]);
    wait_until("the first one leads", || first.leads());
    let mut second = Sidecar::start(&gateway, "b", &[]);
    assert!(!second.leads());
    let answers = [&first, &second].map(|sidecar| sidecar.ask("/").unwrap().ok());
    for (answer, leads_here) in answers.iter().zip([true, false]) {
        assert_eq!(
            (answer.str("name"), &answer["leads_here"]),
            ("a", &leads_here.into())
        );
        assert_eq!(answer["metadata"]["address"], "10.0.0.1");
    }
    first.signal(Signal::SIGKILL);
    wait_until("the second one leads", || second.leads());
    let next = second.ask("/").unwrap().ok();
    assert!(answers[0].u64("fencing_token") < next.u64("fencing_token"));
    second.signal(Signal::SIGTERM);
    assert!(second.process.wait().unwrap().success());
    assert_eq!(gateway.get("/locks/leader/billing").ok()["state"], "free");
}

#[test]
fn a_process_that_wakes_up_late_no_longer_leads() {
    let gateway = gateway();
    let frozen = Sidecar::start(&gateway, "a", &[]);
    wait_until("it leads", || frozen.leads());
    let own = eventually("it has a token", || fencing_token(&frozen));
    let other = Sidecar::start(&gateway, "b", &[]);
    frozen.signal(Signal::SIGSTOP);
    wait_until("the other one leads", || other.leads());
    frozen.signal(Signal::SIGCONT);
    assert!(!frozen.leads());

    assert_eq!(fencing_token(&frozen), None);
    let [deposed, successor] = [&frozen, &other].map(|sidecar| sidecar.ask("/").unwrap().ok());
    assert_eq!(deposed.str("name"), "b");
    assert!(deposed["fencing_token"].is_null());
    assert!(own < successor.u64("fencing_token"));
    assert_eq!(fencing_token(&other), Some(successor.u64("fencing_token")));
}

#[test]
fn a_leader_gets_its_fencing_token_without_a_gateway() {
    let gateway = gateway();
    let sidecar = Sidecar::behind(&gateway.url(), &gateway, &["--ttl=5m"]);
    wait_until("it leads", || sidecar.leads());
    let lock = gateway.get("/locks/leader/billing").ok();
    gateway.kill();
    let token = lock["holder"]["fencing_token"].as_u64().unwrap();
    assert_eq!(fencing_token(&sidecar), Some(token));
}

#[test]
fn without_a_gateway_the_leadership_ends_in_time() {
    let gateway = gateway();
    let sidecar = Sidecar::start(&gateway, "a", &[]);
    wait_until("it leads", || sidecar.leads());
    gateway.pause();
    wait_until("it no longer leads", || !sidecar.leads());
    assert_eq!(sidecar.ask("/").unwrap().status, 503);
    gateway.resume();
    wait_until("it leads again", || sidecar.leads());
}

#[test]
fn a_service_that_hangs_loses_its_leadership() {
    let gateway = gateway();
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let health = format!("http://{}/health", service.local_addr().unwrap());
    // The gateway's `/livez` stands in for a healthy service.
    let works = format!("{}/livez", gateway.url());
    let hanging = Sidecar::start(&gateway, "a", &["--health", &health]);
    let working = Sidecar::start(&gateway, "b", &["--health", &works]);
    wait_until("the one that works leads", || working.leads());
    assert!(!hanging.leads());
    // The second health check connects after the first has failed.
    let checks = [(); 2].map(|()| service.accept().unwrap());
    drop((service, checks));
    assert!(!hanging.leads());
    drop(working);
    let free = eventually("the lock has expired", || {
        let lock = gateway.get("/locks/leader/billing").ok();
        (lock["state"] == "free").then_some(lock)
    });
    assert!(!hanging.leads(), "{free:?}");
}

#[test]
fn a_process_that_steps_down_names_no_leader() {
    let (gateway, service) = (gateway(), gateway());
    let health = format!("{}/livez", service.url());
    let sidecar = Sidecar::start(&gateway, "a", &["--health", &health]);
    wait_until("it leads", || sidecar.leads());
    service.pause();
    wait_until("it no longer leads", || !sidecar.leads());
    assert_eq!(sidecar.ask("/").unwrap().status, 503);
    let releases = "redlockd_operations_total{operation=\"release\",outcome=\"released\"}";
    wait_until("the lock is free", || {
        gateway.get("/locks/leader/billing").ok()["state"] == "free"
    });
    assert_eq!(gateway.metric(releases), 0.0, "the lease has to expire");
    service.resume();
}

#[test]
fn a_restarted_sidecar_does_not_name_its_old_lease_as_the_leader() {
    let gateway = gateway();
    let start = |options: &[&str]| Sidecar::behind(&gateway.url(), &gateway, options);
    // Without --owner, the name is that of the machine.
    let options = ["--ttl=5m", "--metadata=address=10.0.0.1"];
    let killed = start(&options);
    wait_until("it leads", || killed.leads());
    drop(killed);

    let restarted = start(&options);
    for _ in 0..2 {
        assert_eq!(restarted.ask("/").unwrap().status, 503);
    }
    for other in ["--owner=another", "--metadata=port=81"] {
        let follower = start(&[options[0], options[1], other]);
        assert_eq!(follower.ask("/").unwrap().ok()["leads_here"], false);
    }

    let force = &format!("/locks/leader/billing?action=release&{FORCE_ANY}&reason=test");
    gateway.post(force).ok();
    let leader = eventually("it names the next leader", || {
        restarted.ask("/").filter(|response| response.status == 200)
    });
    assert_eq!(leader["metadata"]["address"], "10.0.0.1");
}

#[test]
fn a_leader_with_the_same_name_and_another_ttl_is_named_once_it_renews() {
    for own_ttl in ["--ttl=2s", "--ttl=5m"] {
        let gateway = gateway();
        let lease = gateway.post("/locks/leader/billing?owner=a&ttl=1m").ok();
        let follower = Sidecar::behind(&gateway.url(), &gateway, &["--owner=a", own_ttl]);
        assert_eq!(follower.ask("/").unwrap().status, 503);

        let renewal = "/locks/leader/billing?ttl=90s";
        gateway.put(renewal, lease.str("lease_id")).ok();
        let leader = follower.ask("/").unwrap().ok();
        assert_eq!(leader.str("name"), "a");
        assert_eq!(leader["leads_here"], false);
    }
}

#[test]
fn a_renewal_before_the_first_request_to_a_sidecar_counts() {
    let gateway = gateway();
    let lease = gateway.post("/locks/leader/billing?owner=a&ttl=1m").ok();
    let follower = Sidecar::behind(&gateway.url(), &gateway, &["--owner=a"]);
    let reads = "redlockd_operations_total{operation=\"inspect\",outcome=\"held\"}";
    wait_until("it has read the lock", || gateway.metric(reads) > 0.0);
    let renewal = "/locks/leader/billing?ttl=90s";
    gateway.put(renewal, lease.str("lease_id")).ok();
    assert_eq!(follower.ask("/").unwrap().ok().str("name"), "a");
}

#[test]
fn a_flood_of_requests_to_the_sidecar_does_not_use_up_the_rate_limit_of_its_renewals() {
    let metrics = "--metrics-listen=127.0.0.1:0";
    let gateway = Gateway::start(&["--node-timeout=5s", "--rate-limit=10", metrics]);
    let sidecar = Sidecar::behind(&gateway.url(), &gateway, &["--ttl=3s"]);
    wait_until("it leads", || sidecar.leads());
    let extensions = "redlockd_operations_total{operation=\"extend\",outcome=\"extended\"}";
    let ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let _ends = SetOnDrop(&ended);
        scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                sidecar.ask("/");
            }
        });
        wait_until("it renews its lease", || {
            assert!(sidecar.leads());
            gateway.metric(extensions) >= 4.0
        });
    });
}

#[test]
fn only_term_and_int_end_the_sidecar_with_0() {
    let gateway = gateway();
    for (signal, code) in [
        (Signal::SIGTERM, 0),
        (Signal::SIGHUP, 129),
        (Signal::SIGUSR1, 128 + Signal::SIGUSR1 as i32),
    ] {
        let mut sidecar = Sidecar::start(&gateway, "a", &[]);
        wait_until("it leads", || sidecar.leads());
        sidecar.signal(signal);
        assert_eq!(sidecar.process.wait().unwrap().code(), Some(code));
        assert_eq!(gateway.get("/locks/leader/billing").ok()["state"], "free");
    }
}

#[test]
fn an_invalid_option_ends_the_sidecar_with_125() {
    let gateway = gateway();
    let mut command = redlockd(gateway.directory());
    command.args(["lock", "a", "--ttl=10m", "--listen=127.0.0.1:0"]);
    command.args(["--server", &gateway.url()]);
    let mut sidecar = command.stderr(Stdio::piped()).spawn().unwrap();
    eventually("it ends", || sidecar.try_wait().unwrap());
    let ended = finish(sidecar);
    assert_eq!(ended.code, 125);
    assert_contains(&ended.stderr, "ttl: 10m is not allowed");
}

#[test]
fn the_sidecar_outlasts_a_wrong_token_and_a_missing_permission() {
    let directory = tempfile::tempdir().unwrap();
    let [tokens, token] = ["tokens.toml", "token"].map(|name| directory.path().join(name));
    let [forbidden, allowed] = ["*:other/", "*:"].map(|allow| new_token(&tokens, "a", allow));
    let metrics = "--metrics-listen=127.0.0.1:0";
    let gateway = Gateway::start(&[metrics, &format!("--tokens-file={}", tokens.display())]);
    let until_refused = |reason: &str| {
        let series = format!("redlockd_auth_refusals_total{{reason=\"{reason}\"}}");
        wait_until(reason, || gateway.metric(&series) > 0.0);
    };
    fs::write(&token, "unknown").unwrap();
    let sidecar = Sidecar::start(&gateway, "a", &["--token-file", token.to_str().unwrap()]);
    until_refused("unknown_credential");
    fs::write(&token, forbidden).unwrap();
    until_refused("forbidden");
    fs::write(&token, allowed).unwrap();
    wait_until("it leads", || sidecar.leads());
}

#[test]
fn a_health_check_cannot_be_combined_with_a_command() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = redlockd(directory.path());
    let command = command.args(["lock", "a", "--health", "http://127.0.0.1:1/", "--", "true"]);
    let output = deadline::output(command).unwrap();
    assert!(!output.status.success());
    assert_contains(&String::from_utf8_lossy(&output.stderr), "--health");
}

/// Polls `/leads` of a sidecar until `ended` is set. Returns the times at which the sidecar claimed
/// to be the leader.
fn asked(address: SocketAddr, ended: &AtomicBool) -> Vec<Instant> {
    let mut yes = Vec::new();
    while !ended.load(Ordering::Relaxed) {
        let answer = HttpClient::new(address).request("GET", "/leads", &[]);
        if answer.is_ok_and(|answer| answer.status == 200) {
            yes.push(Instant::now());
        }
        thread::sleep(Duration::from_millis(5));
    }
    yes
}

/// `TEST_LEADERS` sets how often the leader is killed or frozen.
#[test]
fn no_two_processes_lead_at_the_same_time() {
    let _machine = machine_to_itself();
    let (gateway, ended) = (gateway(), &AtomicBool::new(false));
    let mut sidecars = ["a", "b", "c"].map(|name| Sidecar::start(&gateway, name, &[]));
    let addresses = sidecars.each_ref().map(|sidecar| sidecar.address);
    let faults = number_from("TEST_LEADERS").unwrap_or(3);
    // Each leader with its term, from its first response as leader until it was stopped.
    let mut terms = Vec::new();
    let mut gaps = Vec::new();
    let answers = thread::scope(|scope| {
        let asking = addresses.map(|address| scope.spawn(move || asked(address, ended)));
        let mut stopped = None;
        let mut since = Instant::now();
        for fault in 0..=faults {
            let leader = eventually("another one leads", || {
                (0..3).find(|index| Some(*index) != stopped && sidecars[*index].leads())
            });
            let leads = Instant::now();
            gaps.push(leads - since);
            if let Some(stopped) = stopped {
                sidecars[stopped].signal(Signal::SIGCONT);
            }
            thread::sleep(Duration::from_millis(500));
            terms.push((leader, leads..Instant::now()));
            stopped = Some(leader);
            since = Instant::now();
            if fault % 3 == 2 {
                sidecars[leader].signal(Signal::SIGSTOP);
            } else {
                sidecars[leader].signal(Signal::SIGKILL);
                let name = ["a", "b", "c"][leader];
                sidecars[leader] = Sidecar::start_at(addresses[leader], &gateway, name, &[]);
            }
        }
        ended.store(true, Ordering::Relaxed);
        sidecars[stopped.unwrap()].signal(Signal::SIGCONT);
        asking.map(|asking| asking.join().unwrap())
    });
    let overlaps = terms.iter().flat_map(|(leader, term)| {
        let others = (0..3).filter(move |index| index != leader);
        let yes = others.flat_map(|index| &answers[index]);
        // A response that was sent before the term started may still be in flight.
        let on_its_way = Duration::from_millis(50);
        yes.filter(move |said| term.start + on_its_way < **said && **said < term.end)
    });
    let overlaps = overlaps.count();
    let longest = gaps[1..].iter().max().unwrap();
    println!(
        "leaders: {faults} killed or frozen, the next one led after at most {longest:?}, {overlaps} overlaps"
    );
    assert_eq!(overlaps, 0);
}
