//! Runs the example for fencing tokens that the README names.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Gateway, run};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/fenced_write.py");

/// Runs the example twice on one gateway, and returns the report that both runs print.
fn run_example(example: &mut Command) -> Value {
    let gateway = Gateway::start(&["--node-timeout=5s"]);
    example.arg(gateway.url());
    let report = run(example).ok();
    assert_eq!(run(example).ok(), report);
    serde_json::from_str(&report).unwrap()
}

#[test]
fn a_resource_that_checks_tokens_refuses_late_writes() {
    let report = run_example(&mut Command::new(EXAMPLE));
    println!(
        "fenced resource: {} stale writes tried, {} accepted",
        report["stale_writes_tried"], report["stale_writes_accepted"]
    );
    assert_eq!(
        report,
        json!({ "stale_writes_tried": 3, "stale_writes_accepted": 0, "document": "written by quick" })
    );
}

/// Proves that the test above can fail.
#[test]
fn a_resource_that_ignores_tokens_accepts_late_writes() {
    let source = std::fs::read_to_string(EXAMPLE).unwrap();
    let careless = source.replace("WHERE fence <= ?", "WHERE 0 < ?");
    assert_ne!(source, careless);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("careless.py");
    std::fs::write(&path, careless).unwrap();
    assert_eq!(
        run_example(Command::new("python3").arg(&path)),
        json!({ "stale_writes_tried": 3, "stale_writes_accepted": 3, "document": "written by slow" })
    );
}
