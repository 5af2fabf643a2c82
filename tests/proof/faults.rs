//! Two gateways as processes on real servers, under load, while faults are injected.
//!
//! `TEST_FAULTS_SECONDS` sets the duration. From 120 on, addresses also move and
//! `redlockd reconfigure` runs. `TEST_SEED` selects the faults.
//!
//! ```sh
//! TEST_FAULTS_SECONDS=3600 tests/proof/run faults::promises --nocapture
//! ```

use crate::support::faults::{
    FORGETFUL, Fault, Quarantine, SHORT_LEASES, check_promises, report, run,
};
use crate::support::history::History;
use crate::support::{Version, machine_to_itself, number_from};

/// Two gateways of the version under test.
const PRESENT: [Version; 2] = [Version::Current; 2];

#[test]
fn promises_hold_whatever_fails() {
    check_promises(PRESENT);
}

/// Proves that the test above can find violations: without a quarantine, servers vote immediately
/// after they have lost their locks.
#[test]
fn without_a_quarantine_the_faults_break_the_promises() {
    let _machine = machine_to_itself();
    let finds = |seed| {
        report(
            "faults without quarantine",
            &[run(
                PRESENT,
                &SHORT_LEASES,
                FORGETFUL,
                5,
                seed,
                Quarantine::Off,
            )],
            5,
        ) > 0
    };
    // The first run usually finds a violation. On a busy machine, the faults may take many runs to
    // coincide.
    assert!((1..=24).any(finds), "no run found a violation");
}

/// No lock may stay held, and no fencing token may be reused.
#[test]
fn gateways_that_are_killed_break_no_promise() {
    let _machine = machine_to_itself();
    let kills = number_from("TEST_KILLS").unwrap_or(1);
    let mut histories: Vec<History> = Vec::new();
    let mut seconds = 0;
    while (histories
        .iter()
        .map(|history| history.counts().faults)
        .sum::<usize>() as u64)
        < kills
    {
        let faults = &[Fault::GatewayDies];
        let seed = histories.len() as u64;
        histories.push(run(PRESENT, &SHORT_LEASES, faults, 5, seed, Quarantine::On));
        seconds += 5;
    }
    assert_eq!(report("gateways that die", &histories, seconds), 0);
}
