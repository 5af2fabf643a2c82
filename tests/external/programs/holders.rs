//! The holders in `examples/` that use plain HTTP renew their lease, and stop without it.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use crate::support::{
    FORCE_ANY, Fault, Gateway, HttpProxy, LONG_TIMEOUTS, assert_contains, eventually, finish,
    free_address, machine_to_itself, program, run, wait_until,
};

const SHELL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/holder.sh");
const JAVA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/Holder.java");
const MANY_HOLDERS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/external/programs/ManyHolders.java"
);
const AWKWARD_KEYS: &str = include_str!("../../../clients/conformance/keys.json");
const LOCK: &str = "/locks/examples/holder";
/// The TTL that both holders request.
const TTL_MS: u64 = 10_000;
/// A step takes a second, so a holder that is stopped never gets this far.
const MANY_STEPS: usize = 90;

#[test]
fn the_shell_holder_works_only_while_it_has_the_lock() {
    check(|directory| program(SHELL, directory));
}

#[test]
fn the_java_holder_works_only_while_it_has_the_lock() {
    let _machine = machine_to_itself();
    let classes = tempfile::tempdir().unwrap();
    run(program("javac", classes.path()).args(["-Xlint:all", "-Werror", "-d", ".", JAVA])).ok();
    check(|directory| {
        let mut java = program("java", directory);
        java.arg("-cp").arg(classes.path()).arg("Holder");
        java
    });
}

#[test]
fn java_holders_share_one_http_client() {
    let _machine = machine_to_itself();
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let mut javac = program("javac", gateway.directory());
    run(javac.args(["-Xlint:all", "-Werror", "-d", ".", JAVA, MANY_HOLDERS])).ok();
    let mut java = program("java", gateway.directory());
    java.args(["-cp", ".", "ManyHolders"]).arg(gateway.url());
    assert_eq!(run(&mut java).ok().trim(), "1");
}

/// Runs the long cases side by side, because they mostly wait, and the short ones in turn.
fn check(holder: impl Fn(&Path) -> Command + Sync) {
    let run_case = |case: fn(&Gateway, Command)| {
        let gateway = Gateway::start(LONG_TIMEOUTS);
        let mut command = holder(gateway.directory());
        command.arg(gateway.url());
        case(&gateway, command);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| run_case(renews_until_the_lock_is_taken_away));
        scope.spawn(|| run_case(stops_when_the_gateway_is_silent));
        scope.spawn(|| retries_a_renewal_whose_200_has_no_lease(&holder));
        scope.spawn(|| stops_if_no_200_has_a_lease(&holder));
        run_case(finishes_and_releases_twice);
        run_case(reports_a_loss_after_the_last_renewal);
        run_case(reports_a_loss_to_the_next_holder);
        run_case(escapes_its_key);
        sends_its_token_and_says_why_it_fails(&holder);
    });
}

fn sends_its_token_and_says_why_it_fails(holder: impl Fn(&Path) -> Command) {
    // The digest belongs to the API token `abc`.
    let tokens = "token = [{name = 'a', allow = ['*:'], sha256 = 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad'}]";
    let gateway = Gateway::start(&[LONG_TIMEOUTS, &["--tokens", tokens]].concat());
    let run_with = |url: String, token| {
        run(holder(gateway.directory())
            .env("REDLOCKD_TOKEN", token)
            .args([&url, "1"]))
    };
    assert_contains(&run_with(gateway.url(), "abc").ok(), "step 1");
    assert_contains(
        &run_with(gateway.url(), "").stderr,
        "requires authentication",
    );
    let unreachable = run_with(format!("http://{}", free_address()), "abc").stderr;
    assert_contains(&unreachable, "no response from http://127.0.0.1");
    assert_contains(&unreachable.to_lowercase(), "connect");
}

fn finishes_and_releases_twice(gateway: &Gateway, mut holder: Command) {
    holder.arg("1");
    for _ in 0..2 {
        assert_contains(&run(&mut holder).ok(), "step 1 with fencing token ");
    }
    let released = r#"redlockd_operations_total{operation="release",outcome="released"} 2"#;
    wait_until("both runs have released the lock", || {
        gateway.metrics().contains(released)
    });
}

fn renews_until_the_lock_is_taken_away(gateway: &Gateway, holder: Command) {
    let running = start_working(gateway, holder);
    let lease = |field: &str| gateway.get(LOCK).ok()["holder"][field].as_u64().unwrap();
    wait_until("the lease outlasts its TTL", || {
        lease("held_for_ms") > TTL_MS
    });
    // A renewal without `ttl` would have got the gateway's default of five minutes.
    assert!(lease("expires_in_ms") < 2 * TTL_MS);
    let fencing_token = lease("fencing_token");
    assert_contains(&steps(gateway), &format!("fencing token {fencing_token}\n"));

    force_release(gateway);
    assert_stops(gateway, running, "stopped: the lock is lost");
}

fn stops_when_the_gateway_is_silent(gateway: &Gateway, holder: Command) {
    let running = start_working(gateway, holder);
    gateway.pause();
    assert_stops(gateway, running, "stopped: no renewal before the deadline");
    gateway.resume();
}

fn retries_a_renewal_whose_200_has_no_lease(holder: impl Fn(&Path) -> Command) {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let proxy = divert_renewals(&gateway, 1);
    let mut holder = holder(gateway.directory());
    holder.arg(proxy.url());
    let running = start_working(&gateway, holder);
    let extended = r#"redlockd_operations_total{operation="extend",outcome="extended"}"#;
    wait_until("the holder renews", || gateway.metric(extended) > 0.0);

    force_release(&gateway);
    assert_stops(&gateway, running, "stopped: the lock is lost");
}

fn stops_if_no_200_has_a_lease(holder: impl Fn(&Path) -> Command) {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let proxy = divert_renewals(&gateway, usize::MAX);
    let mut holder = holder(gateway.directory());
    holder.arg(proxy.url());
    let running = start_working(&gateway, holder);
    assert_stops(&gateway, running, "stopped: no renewal before the deadline");
}

/// Starts a proxy that turns the first `count` renewals into reads of the lock. Their responses
/// have status 200, the key and a fencing token, but no lease.
fn divert_renewals(gateway: &Gateway, mut count: usize) -> HttpProxy {
    HttpProxy::before(gateway.address(), move |head| {
        if head.starts_with("PUT ") && count > 0 {
            count -= 1;
            *head = format!("GET {LOCK} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        }
        Fault::None
    })
}

fn escapes_its_key(gateway: &Gateway, mut holder: Command) {
    // One key has all the characters, because each start of a JVM takes a second.
    let keys: Vec<String> = serde_json::from_str(AWKWARD_KEYS).unwrap();
    let key = keys.join("/");
    holder.args(["1", &key]).env("LC_ALL", "C.UTF-8");
    let running = during_the_work(gateway, &mut holder, |held| assert_eq!(held, key));
    finish(running).ok();
}

fn reports_a_loss_after_the_last_renewal(gateway: &Gateway, holder: Command) {
    assert_release_reports_a_loss(gateway, holder, || {});
}

fn reports_a_loss_to_the_next_holder(gateway: &Gateway, holder: Command) {
    assert_release_reports_a_loss(gateway, holder, || {
        gateway.post(&format!("{LOCK}?wait=30s")).ok();
    });
}

fn force_release(gateway: &Gateway) {
    let target = format!("{LOCK}?action=release&{FORCE_ANY}&reason=test");
    gateway.post(&target).ok();
}

/// Starts a holder, and calls `action` with the key that it holds. The work cannot end meanwhile,
/// because its standard output is full.
fn during_the_work(gateway: &Gateway, holder: &mut Command, action: impl FnOnce(&str)) -> Child {
    let (mut reader, mut output) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while output.write_all(b"\n").is_ok() {}
    output.set_nonblocking(false).unwrap();
    holder.stdout(OwnedFd::from(output)).stderr(Stdio::piped());
    let running = holder.spawn();
    action(&eventually("the lock is held", || {
        let page = gateway.get("/locks").ok();
        page["locks"][0]["key"].as_str().map(str::to_owned)
    }));
    std::thread::spawn(move || io::copy(&mut reader, &mut io::sink()));
    running.unwrap()
}

/// Takes the lock away during the work, and calls `then`. On a busy machine a renewal may find the
/// loss first, so that run is repeated.
fn assert_release_reports_a_loss(gateway: &Gateway, mut holder: Command, then: impl Fn()) {
    holder.arg("1");
    wait_until("the release finds the loss", || {
        let finished = finish(during_the_work(gateway, &mut holder, |_| {
            force_release(gateway);
            then();
        }));
        assert_eq!(finished.code, 1, "{finished:?}");
        assert_contains(&finished.stderr, "the lock is lost");
        force_release(gateway);
        finished.stderr.contains("finished, but")
    });
}

/// Starts a long run, and waits for its first step.
fn start_working(gateway: &Gateway, mut holder: Command) -> Child {
    // Several JVMs that start together can miss the timeout of their first request.
    static STARTING: Mutex<()> = Mutex::new(());
    let _turn = STARTING.lock();
    let output = File::create(gateway.directory().join("steps")).unwrap();
    holder.arg(MANY_STEPS.to_string());
    let running = holder.stdout(output).stderr(Stdio::piped()).spawn();
    wait_until("the work has begun", || !steps(gateway).is_empty());
    running.unwrap()
}

fn steps(gateway: &Gateway) -> String {
    std::fs::read_to_string(gateway.directory().join("steps")).unwrap()
}

fn assert_stops(gateway: &Gateway, running: Child, message: &str) {
    // This also waits for work that outlives the holder, because it shares the standard error.
    let finished = finish(running);
    assert_eq!(finished.code, 1, "{finished:?}");
    assert_contains(&finished.stderr, message);
    assert!(steps(gateway).lines().count() < MANY_STEPS);
}
