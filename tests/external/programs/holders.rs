//! The holders in `examples/` that use plain HTTP renew their lease, and stop without it.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::support::{Gateway, LONG_TIMEOUTS, assert_contains, finish, program, run, wait_until};

const SHELL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/holder.sh");
const JAVA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/Holder.java");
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
    let classes = tempfile::tempdir().unwrap();
    run(program("javac", classes.path()).args(["-Xlint:all", "-Werror", "-d", ".", JAVA])).ok();
    check(|directory| {
        let mut java = program("java", directory);
        java.arg("-cp").arg(classes.path()).arg("Holder");
        java
    });
}

/// Runs the cases side by side, because they mostly wait.
fn check(holder: impl Fn(&Path) -> Command + Sync) {
    let cases: [fn(&Gateway, Command); 3] = [
        finishes_and_releases_twice,
        renews_until_the_lock_is_taken_away,
        stops_when_the_gateway_is_silent,
    ];
    let holder = &holder;
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(move || {
                let gateway = Gateway::start(LONG_TIMEOUTS);
                let mut command = holder(gateway.directory());
                command.arg(gateway.url());
                case(&gateway, command);
            });
        }
    });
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

    let force = format!("{LOCK}?action=release&force=true&reason=test");
    gateway.post(&force).ok();
    assert_stops(gateway, running, "stopped: the lock is lost");
}

fn stops_when_the_gateway_is_silent(gateway: &Gateway, holder: Command) {
    let running = start_working(gateway, holder);
    gateway.pause();
    assert_stops(gateway, running, "stopped: no renewal before the deadline");
    gateway.resume();
}

/// Starts a long run, and waits for its first step.
fn start_working(gateway: &Gateway, mut holder: Command) -> Child {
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
