//! Warnings about credentials and certificates that load, but are unwise. Each appears in the log
//! and as a finding.

use std::collections::HashSet;

use tracing::warn;

/// The parts of a finding with the severity `warning`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Warning {
    pub code: &'static str,
    pub problem: String,
    pub why: &'static str,
    pub advice: &'static str,
}

/// Logs the `current` warnings, except those that were logged for the `previous` version of a file.
pub(crate) fn log_new(current: &[Warning], previous: &[Warning]) {
    let previous: HashSet<_> = previous.iter().collect();
    for warning in current.iter().filter(|warning| !previous.contains(warning)) {
        warn!(
            finding = warning.code,
            "{}. {} {}", warning.problem, warning.why, warning.advice
        );
    }
}
