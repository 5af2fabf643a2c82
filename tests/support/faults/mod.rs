//! Runs two gateways on real servers under load while faults are injected, and checks the history.

mod changes;
mod injector;
mod site;

use std::time::Duration;

use changes::Changes;
use injector::Injector;
pub use injector::{FORGETFUL, Fault};
use site::Site;

use crate::support::history::{Counts, History};
use crate::support::load::Load;
use crate::support::{Version, machine_to_itself, number_from};

/// The duration of a short run. `tests/evidence` sets a longer one.
const SECONDS: u64 = 10;
/// From this duration on, a run spends a quarter of its time with [`CHANGING`]. A change takes
/// several seconds, which the gate does not have.
const LONG_SECONDS: u64 = 120;
const CLIENTS: usize = 24;

/// The settings of a run. Leases are short, so that there are many of them.
pub struct Settings {
    pub nodes: usize,
    pub max_ttl: Duration,
    pub shortest_ttl: Duration,
    pub longest_ttl: Duration,
    pub window: Duration,
    pub clock_jump_margin: Duration,
    /// The number of servers that one fault can hit.
    pub most_hit: usize,
    /// The longest pause after a fault.
    pub longest_calm: Duration,
    /// Whether every second fault is a change: in turn, an address that moves and a run of
    /// `redlockd reconfigure`.
    pub has_changes: bool,
}

const WINDOW: Duration = Duration::from_millis(100);
const CALM: Duration = Duration::from_millis(1500);

/// Clocks that do not jump, and the shortest possible leases.
pub const SHORT_LEASES: Settings = Settings {
    nodes: 3,
    max_ttl: Duration::from_millis(1000),
    shortest_ttl: Duration::from_millis(150),
    longest_ttl: Duration::from_millis(1000),
    window: WINDOW,
    clock_jump_margin: Duration::ZERO,
    most_hit: 3,
    longest_calm: CALM,
    has_changes: false,
};

/// A server that forgets its locks is quarantined for half a minute, unless it rejoins. It can
/// rejoin while the others vote, so faults hit one server at a time.
const REJOINING: Settings = Settings {
    max_ttl: Duration::from_secs(30),
    most_hit: 1,
    longest_calm: Duration::from_secs(6),
    ..SHORT_LEASES
};

/// The servers change. Some leases outlast a change, so that losing them breaks a promise.
/// `max_ttl` is above 200 windows, as A1 demands for an address that moves.
const CHANGING: Settings = Settings {
    longest_ttl: Duration::from_secs(5),
    longest_calm: CALM,
    has_changes: true,
    ..REJOINING
};

/// The clocks of a minority jump. The margin of 4W + B + g covers that, and makes short leases
/// impossible.
const JUMPING_CLOCKS: Settings = Settings {
    nodes: 5,
    max_ttl: Duration::from_millis(4000),
    shortest_ttl: Duration::from_millis(3200),
    longest_ttl: Duration::from_millis(4000),
    window: WINDOW,
    clock_jump_margin: Duration::from_millis(750),
    most_hit: 5,
    longest_calm: CALM,
    has_changes: false,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Quarantine {
    On,
    Off,
}

pub fn run(
    versions: [Version; 2],
    settings: &Settings,
    faults: &[Fault],
    seconds: u64,
    seed: u64,
    quarantine: Quarantine,
) -> History {
    let quarantine = quarantine == Quarantine::On;
    run_and_count_changes(versions, settings, faults, seconds, seed, quarantine).0
}

fn run_and_count_changes(
    versions: [Version; 2],
    settings: &Settings,
    faults: &[Fault],
    seconds: u64,
    seed: u64,
    quarantine: bool,
) -> (History, Changes) {
    let mut site = Site::open(settings, &versions, quarantine);
    let load = Load {
        clients: CLIENTS,
        locks: 8,
        duration: Duration::from_secs(seconds),
        ttl_ms: settings.shortest_ttl.as_millis() as u64
            ..settings.longest_ttl.as_millis() as u64 + 1,
        seed,
    };
    let gateways = site.gateway_addresses();
    let (mut history, (injected, changes)) = std::thread::scope(|scope| {
        let clients = scope.spawn(|| load.run(&gateways));
        let injector = Injector::new(&mut site, settings, faults, seed);
        let injected = injector.run(load.duration);
        (clients.join().unwrap(), injected)
    });
    // Killing only gateways causes no quarantine, so no lock is held longer than its TTL. The
    // additional seconds allow for a busy machine.
    let quarantine = if faults == [Fault::GatewayDies] {
        Duration::ZERO
    } else {
        settings.max_ttl + 6 * settings.window
    };
    site.works_again(
        load.locks,
        quarantine
            + settings.max_ttl
            + Duration::from_secs(if quarantine.is_zero() { 2 } else { 8 }),
    );
    history.add_faults(injected);
    (history, changes)
}

/// Prints the counts and the first violations. Returns the number of violations.
pub fn report(name: &str, histories: &[History], seconds: u64) -> usize {
    let mut counts = Counts::default();
    histories
        .iter()
        .for_each(|history| counts += history.counts());
    // Each run had servers of its own, so the histories are judged one by one.
    let violations: Vec<_> = histories.iter().flat_map(History::violations).collect();
    println!(
        "{name}: {seconds} s, {counts}, {} violations",
        violations.len()
    );
    violations
        .iter()
        .take(3)
        .for_each(|violation| println!("{violation}"));
    violations.len()
}

/// Checks the promises of two gateways of these versions that run together.
pub fn check_promises(versions: [Version; 2]) {
    let _machine = machine_to_itself();
    let mut seconds = number_from("TEST_FAULTS_SECONDS").unwrap_or(SECONDS);
    let seed = number_from("TEST_SEED").unwrap_or(1);
    if seconds >= LONG_SECONDS {
        check_changes(versions, seconds / 4, seed);
        seconds -= seconds / 4;
    }
    let run = |settings, faults, share, seed| {
        run(
            versions,
            settings,
            faults,
            seconds / share,
            seed,
            Quarantine::On,
        )
    };
    let rejoining = [run(&REJOINING, Fault::WITH_RIGHT_CLOCKS, 2, seed)];
    let others = [
        run(&SHORT_LEASES, Fault::WITH_RIGHT_CLOCKS, 4, seed),
        run(&JUMPING_CLOCKS, Fault::ALL, 4, seed + 1),
    ];
    let violations = report("faults while servers rejoin", &rejoining, seconds / 2)
        + report("faults", &others, seconds / 2);
    assert_eq!(violations, 0, "seed {seed}");
    for (history, share) in rejoining.iter().chain(&others).zip([2, 4, 4]) {
        let grants = history.counts().grants as u64;
        assert!(
            2 * (seconds / share) < grants,
            "{grants} grants are too few to mean anything"
        );
    }
}

/// Checks the promises while addresses move and `redlockd reconfigure` runs between other faults.
fn check_changes(versions: [Version; 2], seconds: u64, seed: u64) {
    let faults = Fault::WITH_RIGHT_CLOCKS;
    let (history, changes) =
        run_and_count_changes(versions, &CHANGING, faults, seconds, seed, true);
    let grants = history.counts().grants as u64;
    let violations = report("faults while servers change", &[history], seconds);
    println!("changes among these faults: {changes}");
    assert_eq!(violations, 0, "seed {seed}");
    assert!(
        changes.moves > 0 && changes.reconfigurations > 0,
        "one kind of change never happened under load: {changes}"
    );
    assert!(
        2 * seconds < grants,
        "{grants} grants are too few to mean anything"
    );
}
