//! Two gateways as processes on real servers, under load, while faults are injected.
//!
//! - Redis servers are killed (`kill -9`) without persistence, with an append-only file whose end
//!   is lost, and with one that loses nothing.
//! - They are paused and flushed, and their scripts are removed.
//! - They close idle connections, accept no new ones, get another password, and run out of memory.
//! - Networks are cut, also in one direction only. Responses are lost or truncated.
//! - Clocks jump. Gateways and clients are killed.
//!
//! Half of the time, `max_ttl` is 30 seconds and faults hit one server at a time, so that restarted
//! servers rejoin.
//!
//! `TEST_SEED` selects the faults, and `TEST_FAULTS_SECONDS` sets the duration. From 120 on, every
//! second fault in the first quarter of the run is a change, within assumption A1 of `SAFETY.md`:
//!
//! - The address of a node moves to a new server, while the old one still runs.
//! - `redlockd reconfigure` changes to three or five nodes, and replaces some or all servers. Then
//!   the gateways restart.
//!
//! The run fails if one kind never happens. Before and after each change, all nodes must vote and
//! each gateway must grant a lock.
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
