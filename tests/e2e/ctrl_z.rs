//! Ctrl-Z in a script that runs `redlockd lock`, when it does not stop the whole command.

use std::fs;

use crate::support::{Gateway, LONG_TIMEOUTS, Terminal, wait_until};

const JOB_CONTROL: &str = "bash --norc --noprofile -i";
/// A wrapper that keeps running while its child is stopped.
const WRAPPER: &str = "sh -c 'trap : TSTP; sed -u \"s/^/got /\"; exit 7'";

/// Writes the file `script`, which runs `command` under a lock, and starts `shell` at a terminal.
fn start(shell: &str, command: &str) -> (Terminal, Gateway) {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let script = format!("redlockd lock job --ttl 5s -- {command}; echo \"exit $?.\"");
    fs::write(gateway.directory().join("script"), script).unwrap();
    let terminal = Terminal::start(gateway.directory(), &gateway.url(), shell);
    (terminal, gateway)
}

fn wait_for_two_renewals(gateway: &Gateway) {
    let name = r#"redlockd_operations_total{operation="extend",outcome="extended"}"#;
    let before = gateway.metric(name);
    wait_until("two renewals", || gateway.metric(name) >= before + 2.0);
}

#[test]
fn a_script_stops_while_its_command_forks() {
    let forks = "sh -c 'read word; echo got $word; until [ -e end ]; do : >runs; /bin/true; done'";
    let (mut terminal, gateway) = start(JOB_CONTROL, forks);
    terminal.enter("sh script\nthis\n");
    terminal.until("got this");
    let runs = gateway.directory().join("runs");
    // Only some of the signals arrive during `vfork`.
    for _ in 0..30 {
        wait_until("the command runs", || runs.exists());
        terminal.enter("\x1a");
        terminal.until("Stopped");
        fs::remove_file(&runs).unwrap();
        terminal.enter("fg\n");
    }
    fs::write(gateway.directory().join("end"), "").unwrap();
    terminal.until("exit 0.");
}

#[test]
fn a_script_stops_and_the_lease_is_renewed_for_the_part_that_runs() {
    for prefix in ["", "redlockd lock inner --ttl 1m --"] {
        let (mut terminal, gateway) = start(JOB_CONTROL, &format!("{prefix} {WRAPPER}"));
        terminal.enter("sh script\nthis\n");
        terminal.until("got this");
        terminal.enter("\x1a");
        terminal.until("Stopped");
        wait_for_two_renewals(&gateway);
        terminal.enter("fg\nthat\n");
        terminal.until("got that");
        terminal.enter("\x04");
        terminal.until("exit 7.");
    }
}

#[test]
fn without_job_control_the_command_continues() {
    let (mut terminal, _gateway) = start("exec sh script", WRAPPER);
    terminal.enter("this\n");
    terminal.until("got this");
    terminal.enter("\x1athat\n");
    terminal.until("got that");
    terminal.enter("\x04");
    terminal.until("exit 7.");
}

#[test]
fn an_interactive_shell_with_a_stopped_job_keeps_the_terminal() {
    let (mut terminal, gateway) = start(JOB_CONTROL, &format!("env PS1=inner: {JOB_CONTROL}"));
    terminal.enter("sh script\n");
    terminal.until("inner:");
    terminal.enter("sh -c 'kill -STOP $$'\n");
    terminal.until("Stopped");
    terminal.until("inner:");
    terminal.enter("\x1a");
    wait_for_two_renewals(&gateway);
    terminal.enter("kill -KILL %1; echo under $REDLOCKD_KEY\n");
    terminal.until("under job");
}
