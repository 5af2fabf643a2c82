//! Differential test of the Lua scripts on a real Redis server against the state machine in Rust.
//! Both get the same random sequences of batches, handshakes and clock steps. They must return the
//! same replies and store the same records.
//!
//! `TEST_SEQUENCES` sets the number of sequences. `TEST_SEED` selects them. A failure prints the
//! seed that reproduces it.

mod commands;
mod handshake;
mod maintenance;
mod twins;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::support::{Chance, agreement, now_us, number_from};
use redlockd::protocol::node::{Agreement, Command, Marker};
use twins::{Difference, Twins};

const SEQUENCES: u64 = 1_000;
/// The number of sequences from which a run must produce every kind of reply.
const ENOUGH_FOR_ALL_ANSWERS: u64 = 10_000;
/// The kinds of replies that such a run must produce.
const ANSWERS: [&str; 28] = [
    "accepted",
    "mine",
    "busy",
    "taken",
    "other_limit",
    "stale",
    "ahead",
    "extended",
    "gone",
    "held_by_other",
    "freed",
    "not_held",
    "newer",
    "free",
    "held",
    "viewed",
    "cancelled",
    "shown",
    "not_shown",
    "restored",
    "not_restored",
    "learned",
    "not_learned",
    "rejoined",
    "not_rejoined",
    "quarantined",
    "epoch",
    "clock_back",
];
/// The number of worker threads. Each has its own server.
const SERVERS: u64 = 2;
const STEPS: u64 = 10;
/// The time at the start of each sequence. It is not a whole millisecond.
const BEGIN_US: u64 = 1_800_000_000_123_456;

#[test]
fn lua_and_rust_give_the_same_replies() {
    let (seed, sequences) = (
        number_from("TEST_SEED").unwrap_or_else(now_us),
        number_from("TEST_SEQUENCES").unwrap_or(SEQUENCES),
    );
    println!("lua conformance: {sequences} sequences, TEST_SEED={seed}");
    let answered = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..SERVERS)
            .map(|worker| {
                scope.spawn(move || compare(seed, (worker..sequences).step_by(SERVERS as usize)))
            })
            .collect();
        let mut answered = BTreeMap::<&str, u64>::new();
        for worker in workers {
            // Propagates a worker's panic to the test.
            let of_worker = worker
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            of_worker
                .into_iter()
                .for_each(|(answer, times)| *answered.entry(answer).or_default() += times);
        }
        answered
    });
    let commands: u64 = answered.values().sum();
    println!(
        "lua conformance: {sequences} sequences, {commands} commands, 0 differences, seed {seed}"
    );
    println!("lua answers: {answered:?}");
    let missing: Vec<_> = ANSWERS
        .iter()
        .filter(|answer| !answered.contains_key(*answer))
        .collect();
    assert!(
        missing.is_empty() || sequences < ENOUGH_FOR_ALL_ANSWERS,
        "nothing was ever answered with {missing:?}"
    );
}

/// Runs these sequences on both implementations. Returns how often each kind of reply occurred.
fn compare(seed: u64, sequences: impl Iterator<Item = u64>) -> BTreeMap<&'static str, u64> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut twins = Twins::new(&gateways(), BEGIN_US);
        for sequence in sequences {
            let mut history = History {
                seed: seed.wrapping_add(sequence),
                steps: Vec::new(),
            };
            let mut chance = Chance::new(history.seed);
            if let Err(difference) = run_sequence(&mut twins, &mut chance, &mut history.steps).await
            {
                panic!("{difference}");
            }
        }
        twins.answered
    })
}

/// Returns the names and settings of the gateways. The first one sends most commands. The others
/// have a different node name, different settings or a newer generation.
fn gateways() -> [(&'static str, Agreement); 5] {
    let ours = Agreement {
        generation: 1,
        max_ttl: Duration::from_millis(commands::MAX_TTL_MS),
        // Short enough that leases grow old enough to be repaired.
        window: Duration::from_millis(300),
        cluster: agreement().cluster,
    };
    let raised = Agreement {
        generation: 2,
        window: Duration::from_millis(200),
        ..ours
    };
    let longer = Agreement {
        max_ttl: Duration::from_millis(7_070),
        ..ours
    };
    [
        ("n1", ours),
        ("n2", ours),
        ("n1", longer),
        ("n1", raised),
        (
            "n3",
            Agreement {
                generation: 3,
                ..longer
            },
        ),
    ]
}

/// A step of a sequence. Steps are recorded, so that a failure can show them.
enum Step {
    Begin {
        certified: bool,
    },
    Clock(u64),
    Probe {
        gateway: usize,
        fresh: bool,
    },
    /// The server is flushed.
    Flush,
    LoseMarker,
    /// The server restarts with its data.
    Restart,
    Send {
        gateway: usize,
        batch: Vec<Command>,
    },
}

/// The steps of one sequence. They are printed if a comparison or an assertion of the node fails.
struct History {
    seed: u64,
    steps: Vec<Step>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "after\n{}\nTEST_SEED={} TEST_SEQUENCES=1 repeats it",
                describe(&self.steps),
                self.seed
            );
        }
    }
}

/// Runs one sequence.
async fn run_sequence(
    twins: &mut Twins,
    chance: &mut Chance,
    steps: &mut Vec<Step>,
) -> Result<(), Difference> {
    do_step(
        twins,
        Step::Begin {
            certified: !chance.one_in(8),
        },
        steps,
    )
    .await?;
    for _ in 0..STEPS {
        let gateway = if chance.one_in(32) {
            chance.below(twins.gateways() as u64) as usize
        } else {
            0
        };
        let agreement = twins.agreement(gateway);
        let now_us = commands::next_time(chance, &twins.state, &agreement, twins.clock.now_us());
        do_step(twins, Step::Clock(now_us), steps).await?;
        let step = match chance.below(128) {
            0..=1 => Step::Probe {
                gateway,
                fresh: chance.one_in(2),
            },
            2 => Step::Flush,
            3 => Step::LoseMarker,
            4 => Step::Restart,
            _ => Step::Send {
                gateway,
                batch: commands::batch(chance, &twins.state, &agreement, now_us),
            },
        };
        do_step(twins, step, steps).await?;
    }
    twins.compare_records()
}

async fn do_step(twins: &mut Twins, step: Step, steps: &mut Vec<Step>) -> Result<(), Difference> {
    steps.push(step);
    match &steps[steps.len() - 1] {
        Step::Begin { certified } => twins.begin(BEGIN_US, *certified).await,
        Step::Clock(now_us) => twins.set_clock(*now_us),
        Step::Probe { gateway, fresh } => twins.probe(*gateway, *fresh).await?,
        Step::Flush => twins.flush(),
        Step::LoseMarker => twins.change_marker(|_| None),
        Step::Restart => twins.change_marker(|marker| {
            Some(Marker {
                run_id: "0123abcd".into(),
                ..marker
            })
        }),
        Step::Send { gateway, batch } => twins.apply(*gateway, batch).await?,
    }
    Ok(())
}

fn describe(steps: &[Step]) -> String {
    let lines = steps.iter().map(|step| match step {
        Step::Begin { certified } => format!("begin, certified: {certified}"),
        Step::Clock(now_us) => format!(
            "the clock shows begin {:+} us",
            *now_us as i64 - BEGIN_US as i64
        ),
        Step::Probe { gateway, fresh } => format!("gateway {gateway} probes, fresh: {fresh}"),
        Step::Flush => "everything is lost".into(),
        Step::LoseMarker => "the marker is lost".into(),
        Step::Restart => "the server restarts".into(),
        Step::Send { gateway, batch } => {
            let commands = batch.iter().map(|command| format!("\n    {command:?}"));
            format!("gateway {gateway} sends{}", commands.collect::<String>())
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}
