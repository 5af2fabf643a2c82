//! `redlockd lock` and `redlockd release` succeed only if the work had its lock.

use std::process::Stdio;
use std::time::Duration;

use crate::long_waits::FAST_CLOCK;
use crate::support::{
    Fault, Finished, Gateway, HttpProxy, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer,
    assert_contains, finish, new_token, program, run, wait_until,
};

/// The options of `lock`, and those of a forced release, for each kind of lease.
const KINDS: [(&str, &str); 3] = [("", ""), ("--shared", ""), ("--limit=2", "--semaphore")];
/// With this TTL, nothing reports a loss before the release.
const SHORT_JOB: &str = "redlockd lock job --ttl 5999ms";

fn shell(gateway: &Gateway, script: &str) -> Finished {
    let mut shell = program("sh", gateway.directory());
    run(shell
        .env("REDLOCKD_SERVER", gateway.url())
        .args(["-ec", script]))
}

#[test]
fn a_job_whose_lock_was_forced_does_not_succeed() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (kind, forced) in KINDS {
        let force = format!("redlockd release job {forced} --force --now --reason=a");
        let ended = shell(&gateway, &format!("{SHORT_JOB} {kind} -- {force}"));
        assert_eq!(ended.code, 120, "{ended:?}");
    }
}

#[test]
fn a_job_under_a_kept_lease_fails_after_a_loss_but_may_release_its_lock() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (kind, forced) in KINDS {
        let force = format!("redlockd release job {forced} --force --now --reason=a");
        let release = "redlockd release job --lease-id-file id";
        let rival = format!("redlockd lock job {kind} --keep --ttl 1m");
        for (work, code) in [
            ("true".to_owned(), 0),
            (release.to_owned(), 0),
            (format!("{release}; {rival}"), 0),
            (force.clone(), 120),
            (format!("{force}; {rival}"), 120),
            (format!("{force}; exit 3"), 3),
        ] {
            let limit = if forced.is_empty() { "" } else { kind };
            let keep = format!("{force}; redlockd lock job {kind} --keep --ttl 1m >id");
            let job =
                format!("redlockd lock job --ttl 5m {limit} --lease-id-file id -- sh -ec '{work}'");
            let ended = shell(&gateway, &format!("{keep}; {job}"));
            assert_eq!(ended.code, code, "{kind} {work}: {ended:?}");
        }
        shell(&gateway, &force).ok();
    }
}

#[test]
fn a_job_under_a_kept_lease_succeeds_if_its_gateway_is_gone_at_the_end() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let mut extends = 0;
    let proxy = HttpProxy::before(gateway.address(), move |_| {
        extends += 1;
        if extends == 1 {
            Fault::None
        } else {
            Fault::CutRequest(Duration::ZERO)
        }
    });
    let job = format!(
        "redlockd lock job --server {} --lease-id-file id -- true",
        proxy.url()
    );
    shell(
        &gateway,
        &format!("redlockd lock job --keep --ttl 1m >id; {job}"),
    )
    .ok();
    assert!(proxy.requests("PUT").len() > 1);
}

#[test]
fn a_job_whose_loss_the_gateway_has_forgotten_does_not_succeed() {
    for ((kind, forced), stall_ms) in KINDS.into_iter().zip([0, 1300, 0]) {
        let mut gateway = Gateway::start(LONG_TIMEOUTS);
        let [taken, go] = ["taken", "go"].map(|name| gateway.directory().join(name));
        let force = format!("redlockd release job {forced} --force --now --reason=a");
        let work = format!("{force}; touch taken; while [ ! -e go ]; do sleep 0.02; done");
        // If a renewal finds the loss first, the job may not get to create the file.
        let script = format!("trap 'touch taken' EXIT; {SHORT_JOB} {kind} -- sh -ec '{work}'");
        let job = program("sh", gateway.directory())
            .env("REDLOCKD_SERVER", gateway.url())
            .args(["-ec", &script])
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        wait_until("the lock is taken by force", || taken.exists());
        gateway.restart();
        gateway.until_nodes_are("up", 1);
        // A gateway that stalls makes the job send a second release.
        gateway.pause();
        std::fs::write(go, "").unwrap();
        std::thread::sleep(Duration::from_millis(stall_ms));
        gateway.resume();
        let ended = finish(job);
        assert_eq!(ended.code, 120, "{kind}: {ended:?}");
    }
}

#[test]
fn a_job_whose_lease_expired_while_it_ran_does_not_succeed() {
    // The gateway's clock runs 30 times as fast as the job's, as if the job's machine had been frozen.
    let preload = [("LD_PRELOAD", FAST_CLOCK.to_str().unwrap())];
    let gateway = Gateway::start_in(&preload, &["--node-timeout=5s"]);
    let work = "while redlockd show job; do sleep 0.02; done; sleep 0.1";
    let ended = shell(&gateway, &format!("{SHORT_JOB} -- sh -c '{work}'"));
    assert_eq!(ended.code, 120, "{ended:?}");
}

#[test]
fn a_job_succeeds_if_its_lease_expires_only_during_the_release() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let proxy = HttpProxy::before(gateway.address(), |head| {
        if head.starts_with("DELETE") {
            Fault::DelayRequest(Duration::from_millis(3500))
        } else {
            Fault::None
        }
    });
    let job = format!(
        "redlockd lock job --ttl 3s --server {} -- true",
        proxy.url()
    );
    shell(&gateway, &job).ok();
}

#[test]
fn a_job_may_release_its_own_lock_through_another_gateway() {
    let servers = RedisServer::start_all::<3>();
    let [first, second] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let url = second.url();
    for (kind, _) in KINDS {
        for rival in [
            "true".to_owned(),
            format!("redlockd lock job {kind} --keep --ttl 1s"),
        ] {
            let release =
                format!("redlockd release job --server {url} --lease-id=$REDLOCKD_LEASE_ID");
            let job = format!("{SHORT_JOB} {kind} -- sh -ec '{release}; {rival}'");
            let ended = shell(&first, &job);
            assert!(!ended.stderr.contains("the lock was lost"), "{ended:?}");
            ended.ok();
        }
    }
}

#[test]
fn the_release_of_a_lease_that_has_expired_or_was_forced_or_is_unknown_fails() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (kind, forced) in KINDS {
        for (options, meanwhile, words) in [
            ("--ttl 1s", "sleep 1.2".to_owned(), "expired"),
            (
                "--ttl 1m",
                format!("redlockd release job {forced} --force --now --reason=repairs"),
                "taken by force: repairs",
            ),
        ] {
            let keep = format!("redlockd lock job {kind} {options} --keep >id");
            let release = "redlockd release job --lease-id-file id";
            let ended = shell(&gateway, &format!("{keep}; {meanwhile}; {release}"));
            assert_eq!(ended.code, 1, "{kind}: {ended:?}");
            assert_contains(&ended.stderr, words);
        }
    }
    let unknown = shell(&gateway, "redlockd release job --lease-id 0123456789abcdef");
    assert_eq!(unknown.code, 1);
}

#[test]
fn a_prompt_repeat_of_a_release_succeeds() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for kind in ["", "--shared", "--limit=2", "--min-hold=20s"] {
        let release = "redlockd release job --lease-id-file id";
        let keep = format!("redlockd lock job {kind} --ttl 1m --keep >id");
        shell(&gateway, &format!("{keep}; {release}; {release}")).ok();
    }
}

#[test]
fn commands_do_their_work_if_standard_error_is_full() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    // Each command warns about this variable, or fails.
    let run_full = |command: &str| {
        let script = format!("REDLOCKD_TTL=1m redlockd {command} 2>/dev/full");
        shell(&gateway, &script)
    };
    assert_eq!(run_full("lock job -- echo ran").ok(), "ran\n");
    run_full("lock job --keep --ttl 1m").ok();
    run_full("release job --force --now --reason=a").ok();
    assert_eq!(gateway.get("/locks/job").ok()["state"], "free");
    assert_eq!(run_full("release job").code, 2);
    assert_eq!(run_full("release job --lease-id 0123456789abcdef").code, 1);
}

#[test]
fn no_token_is_printed_if_its_entry_cannot_be_written() {
    let directory = tempfile::tempdir().unwrap();
    let create = |options: &str| {
        let script = format!("redlockd token new --name ci --allow '*:' {options} 2>/dev/full");
        run(program("sh", directory.path()).args(["-c", &script]))
    };
    let failed = create("");
    assert_eq!((failed.code, &*failed.stdout), (1, ""));
    assert_ne!(create("--file tokens.toml").ok(), "");
}

#[test]
fn a_job_may_release_a_kept_lock_although_its_wrapper_may_only_extend() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let [wrapper, job] = [("wrapper", "extend:"), ("job", "*:")]
        .map(|(name, allow)| format!("REDLOCKD_TOKEN={}", new_token(&file, name, allow)));
    let servers = RedisServer::start_all::<1>();
    drop(Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let node = format!("--node=n1={}", servers[0].url());
    let flags = [&node, "--tokens-file", file.to_str().unwrap()];
    let [first, second] = [(); 2].map(|()| {
        let gateway = Gateway::start(&[LONG_CLUSTER_TIMEOUTS, &flags].concat());
        wait_until("it is ready", || gateway.get("/readyz").status == 200);
        gateway
    });
    for url in [first.url(), second.url()] {
        let keep = format!("{job} redlockd lock job --keep --ttl 1m >id");
        let release = format!("env {job} redlockd release job --server {url} --lease-id-file id");
        let run = format!("{wrapper} redlockd lock job --ttl 5m --lease-id-file id -- {release}");
        shell(&first, &format!("{keep}; {run}")).ok();
    }
}
