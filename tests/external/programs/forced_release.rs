//! Ends a running job with the forced releases of the manual.

use std::process::Stdio;

use crate::support::{
    Gateway, LONG_TIMEOUTS, assert_contains, deadline, eventually, program, redlockd, run,
};

const JOBS: &str = include_str!("../../../docs/how-to/jobs.md");

#[test]
fn a_forced_release_ends_its_job_and_leaves_the_next_holder_alone() {
    check(JOBS, &["backup"], "/locks/backup", "");
}

#[test]
fn a_forced_release_ends_the_job_of_one_slot_and_leaves_the_next_holder_alone() {
    let job = ["imports", "--limit=1"];
    check(JOBS, &job, "/semaphores/imports", "&limit=1");
}

/// Runs the page's command against a job, and again when `path` has another holder.
fn check(page: &str, job_arguments: &[&str], path: &str, options: &str) {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let token_of_holder = || {
        let shown = gateway.get(path).ok();
        let holders = [&shown["holder"], &shown["holders"][0]];
        holders
            .iter()
            .find_map(|holder| holder["fencing_token"].as_u64())
    };
    let mut job = redlockd(gateway.directory());
    job.env("REDLOCKD_SERVER", gateway.url());
    job.arg("lock").args(job_arguments);
    job.args(["--", "sleep", "60"]);
    let job = job.stdin(Stdio::null()).spawn().unwrap();
    let token = eventually("the job holds its lock", token_of_holder);

    let command = format!("redlockd release {} ", job_arguments[0]);
    let documented = page
        .lines()
        .find(|line| line.starts_with(&command) && line.contains("--force"))
        .unwrap();
    assert_contains(documented, "--fencing-token TOKEN");
    let mut release = program("sh", gateway.directory());
    release.env("REDLOCKD_SERVER", gateway.url());
    release.args(["-c", &documented.replace("TOKEN", &token.to_string())]);
    run(&mut release).ok();
    assert_eq!(deadline::wait_with_output(job).status.code(), Some(120));

    let next = gateway.post(&format!("{path}?ttl=5m{options}")).ok();
    run(&mut release).ok();
    assert_eq!(token_of_holder(), next["fencing_token"].as_u64());
    assert!(token_of_holder() > Some(token));
}
