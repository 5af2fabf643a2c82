//! What `redlockd lock` prints during a long wait. Its clock runs fast: a minute takes two seconds.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use regex::Regex;

use crate::support::{
    Fault, Gateway, HttpProxy, LONG_TIMEOUTS, Running, Terminal, compile_library, eventually,
    program, run, wait_until,
};

pub static FAST_CLOCK: LazyLock<PathBuf> =
    LazyLock::new(|| compile_library("tests/e2e/fast_clock.c"));

/// Starts a gateway on which `ada` holds `job`. The gateway has the real clock, so it has to end
/// each long poll early.
fn gateway() -> Gateway {
    let gateway = Gateway::start(&[LONG_TIMEOUTS, &["--max-wait=200ms"]].concat());
    gateway.post("/locks/job?owner=ada&metadata[run]=7").ok();
    gateway
}

/// Returns the shell command for a job with the fast clock.
fn line(arguments: &str) -> String {
    let library = FAST_CLOCK.display();
    format!("exec env LD_PRELOAD='{library}' redlockd lock {arguments} -- true")
}

fn ci_job(gateway: &Gateway, arguments: &str) -> Command {
    let mut job = program("sh", gateway.directory());
    job.args(["-c", &line(arguments)]);
    job.env("REDLOCKD_SERVER", gateway.url()).env("CI", "true");
    job
}

#[test]
fn a_ci_job_reports_its_wait_and_the_holder_once_a_minute() {
    let gateway = gateway();
    let job = Running::start(ci_job(&gateway, "job --wait=1h"));
    job.until_logged("m: ada (run=7) has held the lock for ");
    let minutes = eventually("it has reported three times", || {
        let log = job.log();
        let reminders = log.split("redlockd: job: still waiting after ").skip(1);
        let minutes = reminders.filter_map(|rest| rest.split_once("m: ")?.0.parse::<u32>().ok());
        let minutes: Vec<_> = minutes.collect();
        (minutes.len() >= 3).then_some(minutes)
    });
    assert!(minutes.is_sorted_by(|a, b| a < b), "{minutes:?}");
}

#[test]
fn a_job_at_a_terminal_reports_its_wait() {
    let gateway = gateway();
    let command = format!("unset CI; {}", line("job --wait=1h"));
    let mut terminal = Terminal::start(gateway.directory(), &gateway.url(), &command);
    terminal.until("m: ada (run=7) has held the lock for ");
}

#[test]
fn cron_jobs_and_quiet_jobs_print_no_reminder() {
    let gateway = gateway();
    let mut cron = ci_job(&gateway, "job --wait=90s");
    cron.env_remove("CI");
    for mut job in [cron, ci_job(&gateway, "job --wait=90s --quiet")] {
        let printed = run(&mut job).refused();
        assert!(!printed.contains("still waiting after"), "{printed}");
    }
}

#[test]
fn the_reminders_name_the_holder_of_a_slot_and_go_on_in_an_outage() {
    let gateway = gateway();
    gateway.post("/semaphores/pool?limit=1&owner=bob").ok();
    let job = Running::start(ci_job(&gateway, "pool --limit=1 --wait=1h"));
    job.until_logged("m: bob has held one of the slots for ");
    gateway.kill();
    wait_until("it reports the outage", || {
        let log = job.log();
        let mut reminders = log.lines().filter(|line| line.contains("waiting after"));
        reminders.any(|line| line.contains(&gateway.address().to_string()))
    });
}

#[test]
fn a_reader_says_that_it_waits_behind_a_writer() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    gateway.post("/locks/db?mode=shared&owner=report").ok();
    let mut writer = gateway.client();
    writer.send("POST", "/locks/db?wait=1m", &[], "").unwrap();
    wait_until("the writer waits", || {
        gateway.metric("redlockd_waiters") == 1.0
    });
    // Only the long polls of the reader end early, so that the writer never leaves the queue.
    let wait = Regex::new(r"wait=\w+").unwrap();
    // By its fast clock, the reader would soon have waited longer than the writer.
    let waited = Regex::new(r"waited=[\d.]+").unwrap();
    let proxy = HttpProxy::before(gateway.address(), move |head| {
        let shortened = wait.replace(head.as_str(), "wait=200ms");
        *head = waited.replace(&shortened, "waited=0").into_owned();
        Fault::None
    });

    let mut reader = ci_job(&gateway, "db --shared --wait=1h");
    reader.env("REDLOCKD_SERVER", proxy.url());
    let reader = Running::start(reader);
    reader.until_logged("m: a writer waits for the lock, which report has held for ");
    let log = reader.log();
    assert!(!log.contains("waiting for report"), "{log}");
}
