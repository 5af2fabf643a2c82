//! The load client of `bench/run`. It drives every system with the same loop, and prints the rate
//! and the latencies as JSON. It stops at the first error.

mod held;
mod http;
mod systems;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use serde_json::json;
use tokio::task::JoinSet;

use held::Held;
use systems::{Caller, System};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const WARM_UP: Duration = Duration::from_millis(250);

#[derive(Parser)]
struct Options {
    system: System,
    /// HOST:PORT of each server
    #[arg(required = true)]
    addresses: Vec<String>,
    #[arg(long, default_value_t = 1)]
    callers: usize,
    #[arg(long, default_value = "own")]
    work: Work,
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Run this many cycles in each caller, without a warm-up or a time limit
    #[arg(long)]
    cycles: Option<usize>,
    /// Also hold and renew this many other locks
    #[arg(long, default_value_t = 0)]
    held: usize,
    /// Spread contending callers over this many locks
    #[arg(long, default_value_t = 1)]
    locks: usize,
    /// How long a caller keeps its lock
    #[arg(long, default_value_t = 0)]
    hold_ms: u64,
    /// Use TLS, and trust this certificate
    #[arg(long)]
    certificate: Option<PathBuf>,
    /// Send the API token in this file
    #[arg(long)]
    token_file: Option<PathBuf>,
}

impl Options {
    /// Returns the number of the lock that the caller with this number uses.
    fn lock_of(&self, caller: usize) -> usize {
        match self.work {
            Work::Own => caller,
            Work::Contended => caller * self.locks / self.callers,
        }
    }

    /// Returns the server for the caller with this number. Callers are spread evenly.
    fn address_of(&self, caller: usize) -> &str {
        &self.addresses[caller % self.addresses.len()]
    }
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Work {
    /// Each caller acquires and releases a lock of its own
    Own,
    /// Callers wait for the same lock
    Contended,
}

/// One run of all callers.
#[derive(Clone)]
struct Run {
    duration: Duration,
    cycles: usize,
    /// For each lock, whether a caller holds it.
    is_held: Arc<[AtomicBool]>,
    /// How long a caller keeps its lock. If zero, it only lets the other callers run.
    hold: Duration,
    /// The interval at which the callers start.
    stagger: Duration,
}

struct Cycle {
    acquire: Duration,
    release: Duration,
    /// The time since the start of the run.
    end: Duration,
}

impl Run {
    /// Returns the callers for the next run, and their cycles.
    async fn all(&self, callers: Vec<Caller>) -> Result<(Vec<Caller>, Vec<Cycle>)> {
        let begun = Instant::now();
        let mut running = JoinSet::new();
        let stagger = self.stagger;
        for (number, caller) in (0..).zip(callers) {
            let one = self.clone().one(caller, begun);
            running.spawn(async move {
                // Callers that stay in step would share their calls to the nodes.
                if !stagger.is_zero() {
                    tokio::time::sleep(stagger * number).await;
                }
                one.await
            });
        }
        let (mut callers, mut cycles) = (Vec::new(), Vec::new());
        while let Some(result) = running.join_next().await {
            let (caller, own) = result??;
            callers.push(caller);
            cycles.extend(own);
        }
        Ok((callers, cycles))
    }

    async fn one(self, mut caller: Caller, begun: Instant) -> Result<(Caller, Vec<Cycle>)> {
        let mut cycles = Vec::new();
        while begun.elapsed() < self.duration && cycles.len() < self.cycles {
            let start = begun.elapsed();
            caller.acquire().await?;
            let acquired = begun.elapsed();
            self.work(caller.lock).await?;
            let releasing = begun.elapsed();
            caller.release().await?;
            let end = begun.elapsed();
            cycles.push(Cycle {
                acquire: acquired - start,
                release: end - releasing,
                end,
            });
        }
        Ok((caller, cycles))
    }

    /// Holds a lock, and fails if another caller holds it too.
    async fn work(&self, lock: usize) -> Result<()> {
        let is_held = &self.is_held[lock];
        if is_held.swap(true, Ordering::SeqCst) {
            return Err("two callers hold the lock at once".into());
        }
        if self.hold.is_zero() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(self.hold).await;
        }
        is_held.store(false, Ordering::SeqCst);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let options = Options::parse();
    let mut callers = systems::connect(&options).await?;
    let held = Held::start(&options).await?;
    let hold = Duration::from_millis(options.hold_ms);
    let mut run = Run {
        duration: Duration::MAX,
        cycles: options.cycles.unwrap_or(usize::MAX),
        is_held: (0..options.callers)
            .map(|_| AtomicBool::default())
            .collect(),
        hold,
        stagger: hold / options.callers.try_into()?,
    };
    if options.cycles.is_none() {
        // The longer hold makes it likely that the check sees a second holder.
        let warm_up = Run {
            duration: WARM_UP,
            hold: hold.max(Duration::from_millis(1)),
            ..run.clone()
        };
        callers = warm_up.all(callers).await?.0;
        run.duration = Duration::try_from_secs_f64(options.seconds)?;
    }
    let (_, cycles) = run.all(callers).await?;
    let renewals = held.end().await?;
    let last = cycles.iter().map(|cycle| cycle.end).max();
    let elapsed = last.ok_or("no cycle has run")?.min(run.duration);
    // Later cycles do not count for the rate, because fewer and fewer callers compete in them.
    let in_time = cycles.iter().filter(|cycle| cycle.end <= elapsed).count();
    let [acquire_p50, acquire_p99] = percentiles(cycles.iter().map(|cycle| cycle.acquire));
    let [release_p50, release_p99] = percentiles(cycles.iter().map(|cycle| cycle.release));
    let mut report = json!({
        "per_second": (in_time as f64 / elapsed.as_secs_f64()).round() as u64,
        "p50_us": acquire_p50,
        "p99_us": acquire_p99,
        "release_p50_us": release_p50,
        "release_p99_us": release_p99,
    });
    if !renewals.is_empty() {
        let [p50, p99] = percentiles(renewals.into_iter());
        report["renew_p50_us"] = json!(p50);
        report["renew_p99_us"] = json!(p99);
    }
    println!("{report}");
    Ok(())
}

/// Returns the median and the 99th percentile, in microseconds.
fn percentiles(times: impl Iterator<Item = Duration>) -> [u64; 2] {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    [50, 99].map(|percent| times[times.len() * percent / 100].as_micros() as u64)
}
