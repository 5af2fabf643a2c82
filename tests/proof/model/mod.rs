//! The protocol as a model. stateright explores every order of messages, every loss and every fault
//! within the given limits.
//!
//! Each row of a table is a configuration and the expected result for two properties. M: leases
//! exclude each other. F: tokens grow in the order of the grants. Mutants break one rule each, and
//! the model must notice.

mod cancelled_copies;
mod certifying;
mod changes;
mod clocks_that_jump;
mod configuration;
mod exploring;
mod gateway;
mod history;
mod larger;
mod message;
mod node;
mod rejoining;
mod repairing;
mod row;
mod running;
mod sharing;
mod votes_and_undoing;
mod walking;
mod windows_and_quarantine;
mod world;

use std::sync::Mutex;

use row::Row;
use running::Report;

use crate::support::on_all_processors;

#[test]
fn small_configurations_and_mutants() {
    check(small().into_iter().filter(|row| !row.is_slow));
}

#[test]
#[ignore = "a minute of exploring, which tests/evidence does"]
fn slow_configurations_and_mutants() {
    check(small().into_iter().filter(|row| row.is_slow));
}

#[test]
#[ignore = "a quarter of an hour of exploring; run with: tests/proof/run model::large --ignored --nocapture"]
fn large_configurations() {
    check(larger::rows().into_iter());
}

#[test]
#[ignore = "minutes of exploring; run with: tests/proof/run model::large --ignored --nocapture"]
fn large_changes() {
    changes::reconfigure::check_large();
}

fn small() -> Vec<Row> {
    let tables = [
        votes_and_undoing::rows(),
        windows_and_quarantine::rows(),
        clocks_that_jump::rows(),
        rejoining::rows(),
        repairing::rows(),
        cancelled_copies::rows(),
        sharing::rows(),
    ];
    tables.concat()
}

/// Checks the rows on all processors. `MODEL_ONLY=words` selects the rows whose names contain these
/// words. `MODEL_WAYS=1` prints the counterexample for each expected violation.
fn check(rows: impl Iterator<Item = Row> + Send) {
    let only = std::env::var("MODEL_ONLY").unwrap_or_default();
    let left = Mutex::new(rows.filter(|row| row.name.contains(&only)));
    let next = || left.lock().unwrap().next();
    let reports = on_all_processors(|| {
        let mut report = Report::default();
        std::iter::from_fn(next).for_each(|row| report.check(&row));
        report
    });
    println!(
        "{}",
        reports.into_iter().fold(Report::default(), Report::merge)
    );
}
