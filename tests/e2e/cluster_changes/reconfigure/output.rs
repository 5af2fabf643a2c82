//! What the command shows and asks, and its options for scripts.

use serde_json::{Value, json};

use super::harness::{Running, doctor_report, finding, generation, markers};
use crate::support::cluster::{Configuration, Lease, urls};
use crate::support::{Finished, Gateway, RedisServer, Terminal, assert_contains, run};

/// Starts a gateway with one lease on the first server. Also returns a change to all three servers
/// and a `max_ttl` of five hours.
fn before_a_change(servers: &[RedisServer; 3]) -> (Gateway, Lease, Configuration) {
    let urls = urls(servers);
    let gateway = generation(1, &urls[..1], &[]).start_first();
    let lease = Lease::acquire(&gateway, "/locks/held?ttl=3m");
    (gateway, lease, generation(2, &urls, &["--max-ttl=5h"]))
}

/// Parses the standard output of `--json`, and checks that it has the exit code of the process.
fn document(finished: Finished) -> Value {
    let document: Value = serde_json::from_str(&finished.stdout).unwrap();
    assert_eq!(document["exit_code"], finished.code, "{finished:?}");
    document
}

#[test]
fn the_plan_is_shown_and_nothing_changes_without_consent() {
    let servers = RedisServer::start_all();
    let (gateway, lease, new) = before_a_change(&servers);
    let before = markers(&servers);

    let plan = run(&mut new.reconfigure(&["--dry-run"])).ok();
    for line in [
        "generation: 1 → 2\n",
        "nodes: n1 → n1, n2, n3\n",
        "max_ttl: 5m → 5h\n",
        "Leases that are kept: 1.",
        "Pause: about ",
        "no lock is granted for 5h3m.",
        "this is a dry run",
    ] {
        assert_contains(&plan, line);
    }
    assert!(!plan.contains("lock_prefix"), "{plan}");

    let without_terminal = run(&mut new.reconfigure(&[]));
    assert_eq!(without_terminal.code, 1);
    assert_contains(&without_terminal.stderr, "pass --yes");

    let mut terminal = ask_on_terminal(&gateway, &new);
    terminal.enter("n\n");
    terminal.until("nothing was changed");
    terminal.until("exit code 1");

    assert_eq!(markers(&servers), before);
    lease.assert_survived(&gateway);
}

/// Runs the command on a terminal up to its question.
fn ask_on_terminal(gateway: &Gateway, new: &Configuration) -> Terminal {
    let flags = new.flags().join(" ");
    let command = format!("redlockd reconfigure {flags}; echo exit code $?");
    let mut terminal = Terminal::start(gateway.directory(), &gateway.url(), &command);
    terminal.until("Price: ");
    terminal.until("Continue? [y/N]");
    terminal
}

#[test]
fn a_yes_on_the_terminal_makes_the_change_and_ends_the_wait_of_new_gateways() {
    let servers = RedisServer::start_all();
    let (gateway, lease, new) = before_a_change(&servers);
    let before = markers(&servers);
    let mut waiting = Running::start(new.reconfigure(&["--wait-only"]));
    waiting.until_logged("the nodes do not have the new settings yet");

    let mut terminal = ask_on_terminal(&gateway, &new);
    assert_eq!(markers(&servers), before);
    terminal.enter("y\n");
    for text in [
        "sealing the nodes",
        "copying the locks",
        "committing",
        "Leases kept: 1. Restart all gateways",
        "exit code 0",
    ] {
        terminal.until(text);
    }
    assert_eq!(waiting.exit_code(), Some(0));
    lease.assert_survived(&new.start());
}

#[test]
fn json_has_the_plan_and_the_outcome() {
    let servers = RedisServer::start_all();
    let (_gateway, _, new) = before_a_change(&servers);
    let outcome_of = |new: &Configuration, option: &str| {
        document(run(&mut new.reconfigure(&["--json", option])))
    };

    for (option, outcome) in [("--dry-run", "planned"), ("--yes", "changed")] {
        let report = outcome_of(&new, option);
        assert_eq!(report["outcome"], outcome, "{report}");
        assert_eq!(report["exit_code"], 0);
        let plan = &report["plan"];
        let changes = json!([
            {"setting": "generation", "from": "1", "to": "2"},
            {"setting": "nodes", "from": "n1", "to": "n1, n2, n3"},
            {"setting": "max_ttl", "from": "5m", "to": "5h"},
        ]);
        assert_eq!(plan["changes"], changes);
        assert_eq!(plan["leases"], 1);
        assert_eq!(plan["quarantine_ms"], 18_180_000);
        assert!(plan["pause_ms"].as_u64().unwrap() >= 6 * 300 + 250);
    }

    let (urls, after) = (urls(&servers), markers(&servers));
    for (number, max_ttl, outcome, exit_code, words) in [
        (2, "--max-ttl=5h", "unchanged", 0, "have these settings"),
        (3, "--max-ttl=5h", "unchanged", 0, "only generation differs"),
        (2, "--max-ttl=1h", "refused", 1, "set generation to 3"),
        (1, "--max-ttl=5h", "refused", 1, "set generation to 3"),
    ] {
        let report = outcome_of(&generation(number, &urls, &[max_ttl]), "--yes");
        assert_eq!(report["outcome"], outcome, "{report}");
        assert_eq!(report["exit_code"], exit_code);
        assert_contains(report["message"].as_str().unwrap(), words);
    }
    assert_eq!(markers(&servers), after);
}

#[test]
fn doctor_says_what_a_new_generation_costs_without_the_command() {
    let servers = RedisServer::start_all();
    let (_gateway, _, new) = before_a_change(&servers);
    let before = markers(&servers);
    let found = finding(&doctor_report(&new), "new_generation").unwrap();
    assert_contains(found["problem"].as_str().unwrap(), "all locks for 5h3m");
    assert_contains(found["advice"].as_str().unwrap(), "redlockd reconfigure");
    assert_eq!(markers(&servers), before);

    new.apply(None).ok();
    assert_eq!(finding(&doctor_report(&new), "new_generation"), None);
}
