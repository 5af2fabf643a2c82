//! `redlockd lock` ends its command before another client can get the lock.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

use crate::support::{
    FORCE_ANY, Finished, Gateway, LONG_TIMEOUTS, Proxy, RedisServer, Terminal, assert_contains,
    deadline, eventually, finish, machine_to_itself, new_token, redlockd, run, wait_until,
};

/// A shell with job control.
const SHELL: &str = "bash --norc --noprofile -i";

/// A command that ignores SIGTERM and continuously appends the current time to a file.
const STUBBORN: &str = "trap '' TERM; while :; do date +%s%N >> work; sleep 0.005; done";

/// Returns a `redlockd lock` command that runs a shell script.
fn command(directory: &TempDir, gateways: &[&Gateway], options: &str, script: &str) -> Command {
    let mut command = redlockd(directory.path());
    let servers: Vec<_> = gateways.iter().map(|gateway| gateway.url()).collect();
    command.args(["lock", "some/job", "--server", &servers.join(",")]);
    command.args(options.split_whitespace());
    command.args(["--", "sh", "-c", script]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn start(directory: &TempDir, gateway: &Gateway, options: &str, script: &str) -> Child {
    let mut command = command(directory, &[gateway], options, script);
    command.spawn().unwrap()
}

fn lock(directory: &TempDir, gateway: &Gateway, options: &str, script: &str) -> Finished {
    finish(start(directory, gateway, options, script))
}

fn scratch() -> TempDir {
    tempfile::tempdir().unwrap()
}

/// Returns how many times the gateway has extended a lease.
fn extensions(gateway: &Gateway) -> f64 {
    gateway.metric("redlockd_operations_total{operation=\"extend\",outcome=\"extended\"}")
}

fn waiters(gateway: &Gateway) -> f64 {
    gateway.metric("redlockd_waiters")
}

/// Starts [`STUBBORN`] under the lock. Returns once it has written its first line.
fn start_stubborn(directory: &TempDir, gateway: &Gateway) -> Child {
    let running = start(directory, gateway, "--ttl 2s", STUBBORN);
    eventually("the command works", || last_work(directory));
    running
}

/// Returns the time that the command wrote last, in nanoseconds since 1970.
fn last_work(directory: &TempDir) -> Option<u128> {
    let text = fs::read_to_string(directory.path().join("work")).ok()?;
    // The last line may be incomplete.
    text.rsplit_once('\n')?.0.lines().last()?.parse().ok()
}

fn now() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos()
}

/// Acquires the lock through `other`, and checks that the command of `running` had ended by then.
fn is_gone_before_the_next_grant(directory: &TempDir, running: Child, other: &Gateway) {
    wait_until("another gets the lock", || {
        other.post("/locks/some/job?ttl=1m&wait=30s").status == 200
    });
    let granted = now();
    let ended = finish(running);
    assert_eq!(ended.code, 120, "{ended:?}");
    assert_contains(&ended.stderr, "the lock is lost");
    let late = last_work(directory).unwrap().checked_sub(granted);
    assert_eq!(late, None, "nanoseconds of work after the next grant");
}

#[test]
fn the_command_runs_under_the_lock_and_its_exit_code_is_passed_on() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let url = gateway.url();
    let script =
        format!("echo $REDLOCKD_KEY $REDLOCKD_FENCING_TOKEN; curl -s {url}/locks/some/job; exit 7");
    let ended = lock(
        &directory,
        &gateway,
        "--owner=a+job&x=%20 --metadata=build=1&2",
        &script,
    );
    assert_eq!(ended.code, 7);
    let (environment, seen) = ended.stdout.split_once('\n').unwrap();
    let seen: serde_json::Value = serde_json::from_str(seen).unwrap();
    let holder = &seen["holder"];
    assert_eq!(environment, format!("some/job {}", holder["fencing_token"]));
    assert_eq!(seen["state"], "held");
    assert_eq!(holder["owner"], "a+job&x=%20");
    assert_eq!(holder["metadata"]["build"], "1&2");
    assert_eq!(gateway.get("/locks/some/job").ok()["state"], "free");
}

#[test]
fn each_failure_of_the_lock_command_has_an_exit_code() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let code = |options: &str, script: &str| lock(&directory, &gateway, options, script).code;
    let held = gateway.post("/locks/some/job").ok();
    assert_eq!(code("--no-wait", "true"), 121);
    assert_eq!(code("--wait 50ms", "true"), 121);
    gateway.delete("/locks/some/job", held.str("lease_id")).ok();
    assert_eq!(code("--ttl 10s --grace 6s", "true"), 125);
    assert_eq!(code("--ttl 1ms", "true"), 125);
    assert_eq!(code("--server http://a?b", "true"), 125);
    assert_eq!(code("--token-file none", "true"), 125);
    assert_eq!(code("", "kill -9 $$"), 128 + 9);
    let code = |server: &str, program: &str| {
        let arguments = [
            "lock",
            "some/job",
            "--no-wait",
            "--server",
            server,
            "--",
            program,
        ];
        run(redlockd(directory.path()).args(arguments)).code
    };
    std::fs::write(directory.path().join("text"), "true").unwrap();
    assert_eq!(code(&gateway.url(), "./text"), 126);
    assert_eq!(code(&gateway.url(), "no-such-program"), 127);
    assert_eq!(gateway.get("/locks/some/job").ok()["state"], "free");
    assert_eq!(code("http://127.0.0.1:1", "true"), 122);
}

#[test]
fn the_lock_command_waits_and_forwards_signals() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let held = gateway.post("/locks/some/job").ok();
    let script = "trap 'echo heard; exit 3' USR1; touch runs; while :; do sleep 0.01; done";
    let running = start(&directory, &gateway, "--wait 1m", script);
    wait_until("it waits", || waiters(&gateway) == 1.0);
    gateway.delete("/locks/some/job", held.str("lease_id")).ok();
    let runs = directory.path().join("runs");
    wait_until("the command runs", || runs.exists());
    signal(&running, "USR1");
    let ended = finish(running);
    assert_eq!((ended.code, &*ended.stdout), (3, "heard\n"));
    // A command that still waits for the lock just exits.
    let held = gateway.post("/locks/some/job").ok();
    let waiting = start(&directory, &gateway, "--wait 1m", "true");
    wait_until("it waits", || waiters(&gateway) == 1.0);
    signal(&waiting, "TERM");
    assert_eq!(finish(waiting).code, 128 + 15);
    wait_until("it has left the line", || waiters(&gateway) == 0.0);
    gateway.delete("/locks/some/job", held.str("lease_id")).ok();
}

#[test]
fn a_running_command_renews_its_lease_through_another_gateway() {
    let servers = RedisServer::start_all::<3>();
    let [first, second] = [(); 2].map(|()| Gateway::on(&servers, &["--default-ttl=5m"]));
    let directory = scratch();
    let script = "touch runs; while [ ! -e stop ]; do sleep 0.01; done";
    let mut command = command(&directory, &[&first, &second], "--ttl 3s", script);
    let running = command.spawn().unwrap();
    let runs = directory.path().join("runs");
    wait_until("the command runs", || runs.exists());
    first.kill();
    // The lease is extended after each third of its TTL, so four extensions outlast the first TTL.
    wait_until("it was extended four times", || extensions(&second) >= 4.0);
    fs::write(directory.path().join("stop"), "").unwrap();
    assert_eq!(finish(running).code, 0);
    assert_eq!(second.get("/locks/some/job").ok()["state"], "free");
}

#[test]
fn a_command_that_ignores_sigterm_is_killed_before_the_next_grant() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let other = Gateway::on(&servers, LONG_TIMEOUTS);
    let proxies: Vec<Proxy> = servers.iter().map(Proxy::before).collect();
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let mut gateway = Gateway::on_urls(&[], &urls, &["--default-ttl=5m"]);
    let start = |directory: &TempDir, gateway: &Gateway| {
        wait_until("the gateway works", || {
            gateway.post("/locks/another?ttl=100ms").status == 200
        });
        start_stubborn(directory, gateway)
    };
    let release = || {
        let target = &format!("/locks/some/job?{FORCE_ANY}&reason=a+test");
        other.request("DELETE", target, &[]).ok();
    };
    let partition = |cut| proxies.iter().for_each(|proxy| proxy.cut(cut, cut));
    type Change<'a> = &'a dyn Fn(&Gateway);
    let failures: [(&str, Change, Change); 3] = [
        ("a partition", &|_| partition(true), &|_| partition(false)),
        ("a paused gateway", &Gateway::pause, &Gateway::resume),
        ("a gateway that is killed", &Gateway::kill, &|_| ()),
    ];
    for (name, fail, mend) in failures {
        println!("{name}");
        let directory = scratch();
        let running = start(&directory, &gateway);
        fail(&gateway);
        is_gone_before_the_next_grant(&directory, running, &other);
        mend(&gateway);
        release();
    }
    gateway.restart();
    // A forced release ends the command at once.
    let directory = scratch();
    let running = start(&directory, &gateway);
    let begun = now();
    release();
    assert_eq!(finish(running).code, 120);
    assert!(last_work(&directory).unwrap() - begun < Duration::from_secs(2).as_nanos());
}

fn signal(running: &Child, signal: &str) {
    let process = running.id().to_string();
    run(Command::new("kill").args(["-s", signal, &process])).ok();
}

#[test]
fn commands_with_a_shared_lock_run_at_the_same_time() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let url = gateway.url();
    let beside = |options: &str| {
        let inner = format!("redlockd lock some/job --server {url} {options} -- echo beside");
        lock(&directory, &gateway, "--shared", &inner)
    };
    assert_eq!(beside("--shared").ok(), "beside\n");
    // The outer command's own lease blocks the inner one, which is reported as a usage error.
    assert_eq!(beside("--no-wait").code, 125);
}

#[test]
fn a_job_with_min_hold_runs_once_on_several_machines() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let nightly = |ttl| {
        let options = format!("--no-wait --quiet --min-hold 30s --ttl {ttl}");
        lock(&directory, &gateway, &options, "echo done")
    };
    nightly("30s").ok();
    // The first run has finished before this machine starts the job.
    let late = nightly("30s");
    assert_eq!((late.code, &*late.stdout, &*late.stderr), (121, "", ""));
    let too_short = nightly("10s");
    assert_eq!(too_short.code, 125);
    assert_contains(&too_short.stderr, "min_hold: 30s is not allowed");
}

#[test]
fn a_command_can_read_from_the_terminal() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let server = gateway.url();
    // Test first without, then with a shell that has job control.
    let mut terminal = Terminal::start(
        directory.path(),
        &server,
        "redlockd lock t -- sh -c 'read a; echo got $a'",
    );
    terminal.enter("this\n");
    terminal.until("got this");
    let mut terminal = Terminal::start(directory.path(), &server, SHELL);
    terminal.enter("redlockd lock t -- sh -c 'read a; echo got $a' && read b && echo then $b\n");
    terminal.enter("this\nthat\n");
    terminal.until("got this");
    terminal.until("then that");
}

#[test]
fn ctrl_c_ends_the_script_that_started_the_command() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let script = "trap 'echo the end' EXIT; redlockd lock t -- sh -c 'read a; echo got $a; exec cat'; touch later";
    std::fs::write(directory.path().join("script"), script).unwrap();
    let mut terminal = Terminal::start(directory.path(), &gateway.url(), "bash script");
    terminal.enter("this\n");
    // The command controls the terminal now.
    terminal.until("got this");
    terminal.enter("\x03");
    terminal.until("the end");
    let went_on = directory.path().join("later").exists();
    assert!(!went_on, "the script went on: {}", terminal.shown());
    assert_eq!(gateway.get("/locks/t").ok()["state"], "free");
}

#[test]
fn ctrl_c_ends_the_script_if_the_command_is_not_in_the_foreground() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    // Only a command that writes to the terminal is brought to the foreground.
    let command = "sh -c ': >runs; exec sleep 60' >output";
    let script = format!("trap 'echo the end' EXIT; redlockd lock t -- {command}; touch later");
    std::fs::write(directory.path().join("script"), script).unwrap();
    let mut terminal = Terminal::start(directory.path(), &gateway.url(), "bash script");
    wait_until("the command runs", || {
        directory.path().join("runs").exists()
    });
    terminal.enter("\x03");
    terminal.until("the end");
    let went_on = directory.path().join("later").exists();
    assert!(!went_on, "the script went on: {}", terminal.shown());
    assert_eq!(gateway.get("/locks/t").ok()["state"], "free");
}

#[test]
fn ctrl_z_stops_the_command_and_fg_renews_its_lease_first() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let mut terminal = Terminal::start(directory.path(), &gateway.url(), SHELL);
    terminal
        .enter("redlockd lock t --ttl 1m -- sh -c 'read a; echo got $a; read b; echo then $b'\n");
    terminal.enter("this\n");
    // The command controls the terminal now.
    terminal.until("got this");
    assert_eq!(extensions(&gateway), 0.0);
    terminal.enter("\x1a");
    terminal.until("Stopped");
    terminal.enter("fg\n");
    wait_until("the lease is renewed", || extensions(&gateway) == 1.0);
    terminal.enter("that\n");
    terminal.until("then that");
}

#[test]
fn a_stopped_command_needs_no_grace_period_and_resumes_while_its_lease_lasts() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let mut terminal = Terminal::start(directory.path(), &gateway.url(), SHELL);
    let command = "sh -c 'read a; echo got $a; read b; echo then $b'";
    terminal.enter(&format!(
        "redlockd lock t --ttl 12s --grace 6s -- {command}\nthis\n"
    ));
    terminal.until("got this");
    terminal.enter("\x1a");
    terminal.until("Stopped");
    wait_until("a running command would have got TERM", || {
        gateway.get("/locks/t").ok()["holder"]["expires_in_ms"].as_u64() < Some(6000)
    });
    terminal.enter("fg\nthat\n");
    terminal.until("then that");
}

#[test]
fn a_stopped_command_is_ended_if_its_lease_has_expired() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let mut terminal = Terminal::start(directory.path(), &gateway.url(), SHELL);
    terminal.enter("redlockd lock t --ttl 1s -- sh -c ': >alive; echo begun $REDLOCKD_KEY; while :; do : >alive; done'\n");
    terminal.until("begun t");
    terminal.enter("\x1a");
    terminal.until("Stopped");
    std::fs::remove_file(directory.path().join("alive")).unwrap();
    wait_until("the lease ends", || {
        gateway.get("/locks/t").ok()["state"] == "free"
    });
    terminal.enter("fg\n");
    terminal.until("the lock is lost");
    terminal.enter("echo code $?\n");
    terminal.until("code 120");
    let is_alive = directory.path().join("alive").exists();
    assert!(!is_alive, "it ran without its lock: {}", terminal.shown());
}

#[test]
fn a_command_takes_a_slot_of_a_semaphore() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let first = gateway.post("/semaphores/some/job?limit=2").ok();
    let options = "--limit 2 --no-wait";
    let run = || lock(&directory, &gateway, options, "echo slot $REDLOCKD_SLOT");
    let other = 1 + 2 - first.u64("slot");
    assert_eq!(run().ok(), format!("slot {other}\n"));
    gateway.post("/semaphores/some/job?limit=2").ok();
    assert_eq!(run().code, 121);
}

#[test]
fn a_command_is_ended_at_the_max_lifetime_of_its_lock() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let options = "--ttl 3s --max-lifetime 3s";
    // A command that finishes within the maximum lifetime is not interrupted.
    let finished = lock(&directory, &gateway, options, "sleep 2.5; echo done");
    assert_eq!(finished.ok(), "done\n");
    let ended = lock(&directory, &gateway, options, "sleep 60");
    assert_eq!(ended.code, 120);
    assert_contains(&ended.stderr, "max_lifetime");
    assert_eq!(gateway.get("/locks/some/job").ok()["state"], "free");
}

#[test]
fn a_command_does_not_wait_for_a_server_that_is_not_a_gateway() {
    // Three cases: a closed port, a server that never responds, and a server of another protocol.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", silent.local_addr().unwrap());
    let redis = RedisServer::start();
    let redis = redis.url().replace("redis://", "http://");
    for server in ["http://127.0.0.1:1", &silent, &redis] {
        let arguments = ["lock", "a", "--server", server, "--", "true"];
        let ended = run(redlockd(scratch().path()).args(arguments));
        assert_eq!(ended.code, 122, "{server}");
    }
}

#[test]
fn a_waiting_command_says_at_once_that_too_few_nodes_vote() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Gateway::on(&servers, &[]);
    servers[..2].iter_mut().for_each(RedisServer::kill);
    gateway.until_nodes_are("down", 2);
    let ended = lock(&scratch(), &gateway, "--wait 3s", "true");
    assert_eq!(ended.code, 122);
    assert_contains(&ended.stderr, "still waiting: Too few nodes can vote");
}

#[test]
fn show_and_release_try_the_next_gateway() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let servers = format!("http://127.0.0.1:1,{}", gateway.url());
    let code = |arguments: &str| {
        let mut command = redlockd(directory.path());
        command
            .args(arguments.split(' '))
            .args(["--server", &servers]);
        run(&mut command).code
    };
    assert_eq!(code("show a --semaphore"), 1);
    gateway.post("/semaphores/a?limit=2").ok();
    assert_eq!(code("show a --semaphore"), 0);
    assert_eq!(code("show a"), 1);
    assert_eq!(code("release a --semaphore --force --now --reason=test"), 0);
    assert_eq!(code("show a --semaphore"), 1);
}

#[test]
fn a_wait_continues_while_no_gateway_responds() {
    let (mut gateway, directory) = (Gateway::start(LONG_TIMEOUTS), scratch());
    let held = gateway.post("/locks/some/job").ok();
    let mut waiting = start(&directory, &gateway, "", "echo runs");
    wait_until("it waits", || waiters(&gateway) == 1.0);
    gateway.kill();
    let mut log = BufReader::new(waiting.stderr.take().unwrap()).lines();
    let (line, _log) = deadline::in_time("it logs", || (log.next().unwrap().unwrap(), log));
    assert_contains(&line, "still waiting: ");
    gateway.restart();
    gateway.delete("/locks/some/job", held.str("lease_id")).ok();
    assert_eq!(finish(waiting).ok(), "runs\n");
}

#[test]
fn a_running_command_uses_a_replaced_token_and_does_not_pass_it_on() {
    let directory = scratch();
    let path = |name: &str| directory.path().join(name);
    let [(old, old_entry), (new, new_entry)] = ["old", "new"].map(|roster| {
        let token = new_token(&path(roster), "worker", "*:");
        (token, fs::read_to_string(path(roster)).unwrap())
    });
    fs::write(path("roster"), old_entry + &new_entry).unwrap();
    fs::write(path("token"), &old).unwrap();
    let roster = format!("--tokens-file={}", path("roster").display());
    let metrics = "--metrics-listen=127.0.0.1:0";
    let gateway = Gateway::start(&["--node-timeout=5s", metrics, &roster]);

    let script =
        "touch runs; while [ ! -e stop ]; do sleep 0.01; done; echo ${REDLOCKD_TOKEN-none}";
    let options = "--ttl 3s --token-file token";
    let mut command = command(&directory, &[&gateway], options, script);
    let running = command.env("REDLOCKD_TOKEN", "secret").spawn().unwrap();
    wait_until("the command runs", || path("runs").exists());
    fs::write(path("token.new"), &new).unwrap();
    fs::rename(path("token.new"), path("token")).unwrap();
    fs::write(path("roster"), new_entry).unwrap();
    let authorization = [("Authorization", &*format!("Bearer {old}"))];
    wait_until("the old token is refused", || {
        gateway.request("GET", "/locks/a", &authorization).status == 401
    });
    let before = extensions(&gateway);
    wait_until("the lease is still renewed", || {
        before + 3.0 < extensions(&gateway)
    });
    fs::write(path("stop"), "").unwrap();
    assert_eq!(finish(running).ok(), "none\n");
}

#[test]
fn a_lock_that_cannot_be_released_is_reported() {
    let directory = scratch();
    let roster = directory.path().join("roster");
    let token = new_token(&roster, "worker", "acquire,extend:");
    fs::write(directory.path().join("token"), token + "\n").unwrap();
    let roster = format!("--tokens-file={}", roster.display());
    let gateway = Gateway::start(&["--node-timeout=5s", &roster]);
    let ended = lock(&directory, &gateway, "--token-file token", "true");
    let words = "the lock was not released, and expires by itself: You may not release";
    assert_contains(&ended.stderr, words);
    ended.ok();
}
