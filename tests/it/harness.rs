//! Checks that a command or a stream that hangs cannot hold up the tests.

use std::process::Command;
use std::time::Duration;

use crate::support::deadline::output_within;
use crate::support::{EventStream, Gateway, LONGEST_TIMEOUTS};

#[test]
#[should_panic = "has not ended within"]
fn a_command_that_hangs_fails_its_test() {
    let _ = output_within(Duration::from_millis(100), Command::new("sleep").arg("10"));
}

#[test]
#[should_panic = "did not arrive within 50ms, after [\n    \"state {"]
fn a_missing_event_fails_the_test_with_the_events_so_far() {
    let gateway = Gateway::start(LONGEST_TIMEOUTS);
    let mut stream = EventStream::connect(gateway.address(), "GET", "/locks/a", "");
    stream.until("state");
    stream.timeout = Duration::from_millis(50);
    stream.until("acquired");
}
