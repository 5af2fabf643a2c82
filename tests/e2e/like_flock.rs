//! Runs the same scripts and interruptions under `flock` and under `redlockd lock`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{
    Gateway, LONG_TIMEOUTS, Terminal, eventually, is_root, program, run, wait_until,
};

const FLOCK: &str = "flock lock";
const REDLOCKD: &str = "redlockd lock job --";
/// Works for two seconds, or cleans up for one after a signal. The file `busy` exists meanwhile.
const STEP: &str = "trap 'trap \"\" HUP INT TERM; sleep 1; rm busy; exit 1' HUP INT TERM
echo >busy; sleep 2 & wait; rm busy";
const SCRIPTS: [&str; 5] = [
    "sh step; true",
    "timeout 60 sh step; true",
    "bash -c 'set -m; sh step & wait'; true",
    "trap 'exit 1' INT; sh step & wait",
    "redlockd lock inner -- timeout 60 sh step; true",
];

fn site() -> Gateway {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    fs::write(gateway.directory().join("step"), STEP).unwrap();
    gateway
}

fn shell(gateway: &Gateway, line: &str) -> std::process::Command {
    let mut shell = program("env", gateway.directory());
    shell
        .args(["--default-signal=HUP,INT", "sh", "-c", line])
        .env("REDLOCKD_SERVER", gateway.url());
    shell
}

fn until_exists(file: &Path) {
    wait_until("the step runs", || file.exists());
}

/// Returns whether the next holder starts while the step of an interrupted script runs.
fn overlaps(tool: &str, script: &str, target: &str, signal: Signal) -> bool {
    let gateway = site();
    let directory = gateway.directory();
    fs::write(
        directory.join("script"),
        format!("echo $$ >script.pid; echo $PPID >tool.pid; {script}"),
    )
    .unwrap();
    let mut job = shell(&gateway, &format!("exec {tool} sh script"));
    let mut job = job
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    until_exists(&directory.join("busy"));
    let id = eventually("the id is written", || {
        fs::read_to_string(directory.join(target))
            .ok()?
            .trim()
            .parse()
            .ok()
    });
    kill(Pid::from_raw(id), signal).unwrap();
    let next = run(&mut shell(&gateway, &format!("{tool} test -e busy")));
    eventually("the job exits", || job.try_wait().unwrap());
    next.code == 0
}

#[test]
fn wherever_flock_keeps_the_next_holder_out_so_does_redlockd() {
    let interruptions = [
        ("tool.pid", Signal::SIGTERM),
        ("tool.pid", Signal::SIGINT),
        ("tool.pid", Signal::SIGHUP),
        ("script.pid", Signal::SIGTERM),
        ("script.pid", Signal::SIGKILL),
    ];
    for (target, signal) in interruptions {
        std::thread::scope(|scope| {
            for (tool, script) in SCRIPTS
                .into_iter()
                .flat_map(|script| [(FLOCK, script), (REDLOCKD, script)])
            {
                scope.spawn(move || {
                    assert!(
                        !overlaps(tool, script, target, signal),
                        "{tool} {script}: {signal} to {target}"
                    )
                });
            }
        });
    }
}

#[test]
fn a_step_under_timeout_ends_with_a_lost_lock() {
    let gateway = site();
    // With the output open, the test would wait for the step.
    let script = "exec >&- 2>&-; timeout 60 sh -c 'echo $$ >pid; exec sleep 60'; true";
    fs::write(gateway.directory().join("script"), script).unwrap();
    let job = "redlockd lock job --max-lifetime 2s -- sh script";
    assert_eq!(run(&mut shell(&gateway, job)).code, 120);
    let step = fs::read_to_string(gateway.directory().join("pid")).unwrap();
    assert!(kill(Pid::from_raw(step.trim().parse().unwrap()), None).is_err());
}

#[test]
fn a_failing_command_may_leave_a_daemon_and_earlier_children_are_left_alone() {
    let gateway = site();
    let quiet = "sleep 20 >&- 2>&- & echo $!";
    // setsid executes sleep only after it has started the new session.
    let until_detached = "while grep -qvx sleep /proc/$!/comm; do sleep 0.01; done";
    for job in [
        format!("{REDLOCKD} sh -c '{quiet}; exit 1'"),
        format!("{quiet}; exec {REDLOCKD} sh -c 'kill $$'"),
        format!("{REDLOCKD} sh -c 'setsid {quiet}; {until_detached}; kill $$'"),
    ] {
        let id = run(&mut shell(&gateway, &job)).stdout;
        let state = fs::read_to_string(format!("/proc/{}/stat", id.trim())).unwrap();
        assert!(!state.contains(") Z "), "{job}");
        kill(Pid::from_raw(id.trim().parse().unwrap()), Signal::SIGKILL).unwrap();
    }
}

#[test]
fn ctrl_c_ends_the_calling_loop_although_the_command_handles_it() {
    // A command that has read from the terminal is in the foreground.
    for (tool, prompt) in [(FLOCK, ""), (REDLOCKD, ""), (REDLOCKD, "read answer;")] {
        let gateway = site();
        let directory = gateway.directory();
        let deploy = format!("trap 'exit 1' INT; {prompt} echo >$1; sleep 20 & wait");
        fs::write(directory.join("deploy"), deploy).unwrap();
        let caller = format!(
            "trap 'echo the end; exit' INT; for place in staging production; do {tool} sh deploy $place; done"
        );
        fs::write(directory.join("caller"), caller).unwrap();
        let mut terminal = Terminal::start(directory, &gateway.url(), "sh caller");
        terminal.enter("yes\n");
        until_exists(&directory.join("staging"));
        terminal.enter("\x03");
        terminal.until("the end");
        assert!(!directory.join("production").exists(), "{tool} {prompt}");
    }
}

#[test]
fn a_step_keeps_the_lock_after_ctrl_c_at_a_prompt() {
    let gateway = site();
    let job = format!("exec {REDLOCKD} sh -c \"trap 'exit 0' INT; sh step & wait\"");
    let mut terminal = Terminal::start(gateway.directory(), &gateway.url(), &job);
    until_exists(&gateway.directory().join("busy"));
    terminal.enter("\x03");
    run(&mut shell(&gateway, &format!("{REDLOCKD} test ! -e busy"))).ok();
}

#[test]
fn a_script_without_an_interpreter_line_runs() {
    let gateway = site();
    let script = gateway.directory().join("old");
    fs::write(&script, "echo \"$1\"").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    for tool in [FLOCK, REDLOCKD] {
        let output = run(&mut shell(&gateway, &format!("{tool} ./old 'a  b'"))).ok();
        assert_eq!(output.trim_end(), "a  b");
    }
}

#[test]
fn a_step_under_su_ends_before_the_next_holder_starts() {
    if !is_root() {
        return println!("only root can run su without a password");
    }
    // The step outlasts the two seconds for which su waits after TERM. It gets INT instead if
    // Ctrl-C comes before redlockd has lent the terminal to su.
    let step =
        "trap 'trap \"\" INT TERM; sleep 3; rm busy; exit' INT TERM; sleep 30 & echo >busy; wait";
    let jobs = [
        "-- su nobody -s /bin/sh -c 'sh step; true'",
        "--command-first -- runuser nobody -s /bin/sh -c 'sh step; true'",
        "-- su nobody -s /bin/sh -c 'timeout 60 sh step; true'",
    ];
    let ends = [
        "kill $(cat pid)",
        "redlockd release job --force --reason test",
        "Ctrl-C",
    ];
    let check = |job: &str, end: &str| {
        let gateway = site();
        fs::write(gateway.directory().join("step"), step).unwrap();
        fs::set_permissions(gateway.directory(), fs::Permissions::from_mode(0o777)).unwrap();
        let line = format!("echo $$ >pid; exec redlockd lock job --ttl 1m --grace 15s {job}");
        let mut terminal = Terminal::start(gateway.directory(), &gateway.url(), &line);
        until_exists(&gateway.directory().join("busy"));
        if end == "Ctrl-C" {
            terminal.enter("\x03");
        } else {
            run(&mut shell(&gateway, end)).ok();
        }
        let next = "redlockd lock job --wait 20s -- test ! -e busy";
        assert_eq!(run(&mut shell(&gateway, next)).code, 0, "{job}: {end}");
    };
    std::thread::scope(|scope| {
        for job in jobs {
            for end in ends {
                scope.spawn(move || check(job, end));
            }
        }
    });
}

#[test]
fn a_wait_of_zero_tries_once() {
    let gateway = site();
    gateway.post("/locks/held?ttl=5m").ok();
    for zero in ["0", "0s", "0ms", "0.0s"] {
        let lock = |key: &str| {
            let line = format!("redlockd lock {key} --wait {zero} -- echo ran");
            run(&mut shell(&gateway, &line))
        };
        assert_eq!(lock("free").ok().trim(), "ran", "{zero}");
        let refused = lock("held");
        assert_eq!(refused.code, 121, "{refused:?}");
        assert_eq!(refused.stdout, "");
    }
}
