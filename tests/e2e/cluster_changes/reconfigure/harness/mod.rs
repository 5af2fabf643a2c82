//! Clusters that hold leases, and runs of the command that a test controls.

mod held;
mod stalled;

use serde_json::Value;

pub use crate::support::Running;
use crate::support::cluster::{Configuration, SHORT_WINDOW, marker_of, urls};
use crate::support::{Gateway, RedisServer};
pub use held::Held;
pub use stalled::{Point, Stalled};

/// Returns the configuration of a generation. It has a short window, unless `settings` has one.
pub fn generation(number: u64, urls: &[String], settings: &[&str]) -> Configuration {
    let number = format!("--generation={number}");
    let mut flags = vec![number.as_str()];
    flags.extend_from_slice(settings);
    if !flags.iter().any(|flag| flag.starts_with("--clock-window")) {
        flags.push(SHORT_WINDOW);
    }
    Configuration::new(urls, &flags)
}

/// Starts generation 1 on new servers, and acquires leases of all kinds.
pub fn first_generation(servers: &[RedisServer]) -> (Configuration, Gateway, Held) {
    let configuration = generation(1, &urls(servers), &[]);
    let gateway = configuration.start_first();
    let held = Held::acquire(&gateway, servers);
    (configuration, gateway, held)
}

pub fn markers(servers: &[RedisServer]) -> Vec<Option<String>> {
    servers.iter().map(marker_of).collect()
}

/// Checks that no server has a seal, or a marker that a seal has saved.
#[track_caller]
pub fn assert_unsealed(servers: &[RedisServer]) {
    for server in servers {
        let marker = marker_of(server).unwrap_or_default();
        assert!(!marker.contains("sealed"), "{marker}");
        let before: Option<String> = server.run(&["GET", "redlockd:before"]);
        assert_eq!(before, None);
    }
}

/// Returns the finding with this code in a report of `doctor` or `GET /nodes`.
pub fn finding(report: &Value, code: &str) -> Option<Value> {
    let findings = report["findings"].as_array().unwrap();
    findings.iter().find(|found| found["code"] == code).cloned()
}

pub fn doctor_report(configuration: &Configuration) -> Value {
    serde_json::from_str(&configuration.doctor(&["--json"]).stdout).unwrap()
}
