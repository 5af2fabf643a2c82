//! Runs every recipe in `examples/`, and compares its output with its `Prints:` comment.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{Gateway, LONG_TIMEOUTS, assert_contains, program, run};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const README: &str = include_str!("../../../examples/README.md");
const SHARING: &str = include_str!("../../../docs/how-to/sharing.md");

fn recipes() -> Vec<PathBuf> {
    let directory = std::fs::read_dir(Path::new(ROOT).join("examples")).unwrap();
    let mut recipes: Vec<_> = directory.map(|entry| entry.unwrap().path()).collect();
    // `fenced_write.rs` and `holders.rs` have the tests of these examples.
    let others = ["fenced_write.py", "holder.sh", "Holder.java", "README.md"];
    recipes.retain(|path| !others.iter().any(|other| path.ends_with(other)));
    recipes.sort();
    recipes
}

/// Returns the output that a recipe announces.
fn promised(recipe: &Path) -> String {
    let text = std::fs::read_to_string(recipe).unwrap();
    let line = text
        .lines()
        .find_map(|line| line.trim_start_matches("# ").strip_prefix("Prints: "))
        .unwrap();
    format!("{line}\n")
}

/// Returns a command that can import the Python client.
fn with_client(name: &Path) -> Command {
    let mut command = program(name, Path::new(ROOT));
    command.env("PYTHONPATH", Path::new(ROOT).join("clients/python/src"));
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

#[test]
fn every_recipe_prints_what_it_says_twice_in_a_row_and_the_readme_names_it() {
    let recipes = recipes();
    assert_eq!(recipes.len(), 16);
    for recipe in recipes {
        let gateway = Gateway::start(LONG_TIMEOUTS);
        let name = recipe.file_name().unwrap().to_str().unwrap();
        println!("{name}");
        for _ in 0..2 {
            let output = run(with_client(&recipe).arg(gateway.url()));
            assert_eq!(output.ok(), promised(&recipe));
        }
        assert_contains(README, &format!("({name})"));
    }
}

#[test]
fn every_recipe_that_claims_exclusion_fails_without_its_lock() {
    let mut recipes = recipes();
    // It has only one holder.
    recipes.retain(|path| !path.ends_with("service.py"));
    for recipe in recipes {
        let mut command = with_client(Path::new("python3"));
        command.arg("tests/external/programs/without_locks.py");
        command.arg(&recipe);
        // Callers can miss each other by chance.
        let has_failed = (0..20).any(|_| {
            let report: Value = serde_json::from_str(&run(&mut command).ok()).unwrap();
            // A run proves nothing if a client did not understand the fake gateway.
            let errors = report["errors"].as_str().unwrap();
            let has_worked = report["releases"].as_u64().unwrap() > 0
                && !errors.contains("redlockd: ")
                && !errors.contains("clients/python");
            has_worked && report["output"] != promised(&recipe)
        });
        assert!(has_failed, "{} needs no lock", recipe.display());
    }
}

#[test]
fn the_rate_limit_of_the_manual_allows_five_calls_a_second() {
    let (_, section) = SHARING.split_once("## Rate limiting").unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    let (recipe, _) = block.split_once("```").unwrap();
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let url = gateway.url();

    let began = Instant::now();
    let call = || {
        let mut shell = program("sh", Path::new(ROOT));
        shell.args(["-c", recipe]).env("REDLOCKD_SERVER", &url);
        assert_eq!(run(&mut shell).ok(), "call the API\n");
        began.elapsed()
    };
    let calls: Vec<Duration> = thread::scope(|scope| {
        let workers = [(); 5].map(|()| scope.spawn(|| [(); 4].map(|()| call())));
        let times = workers.map(|worker| worker.join().unwrap());
        times.concat()
    });

    // Count from the start, because a busy machine can delay one call into the next second. One
    // more call is due just as each second ends.
    for seconds in 1..=3 {
        let end = Duration::from_secs(seconds);
        let count = calls.iter().filter(|time| **time < end).count() as u64;
        assert!(count <= 5 * seconds + 1, "within {seconds} s: {calls:?}");
    }
    // No call has waited for a lease to expire.
    assert!(began.elapsed() < Duration::from_secs(30), "{calls:?}");
}
