//! Checks that a command that hangs cannot hold up the tests.

use std::process::Command;
use std::time::Duration;

use crate::support::deadline::output_within;

#[test]
#[should_panic = "has not ended within"]
fn a_command_that_hangs_fails_its_test() {
    let _ = output_within(Duration::from_millis(100), Command::new("sleep").arg("10"));
}
