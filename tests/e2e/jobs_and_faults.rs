//! Jobs under one lock append to a file while faults are injected into nodes, gateways and jobs. No
//! job writes after the next one has started, unless its process was frozen. No healthy job loses
//! its lock: see [`Site::is_healthy`].

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::NamedTempFile;

use crate::support::{
    Chance, Gateway, RedisServer, SetOnDrop, TestClock, deadline, machine_to_itself, number_from,
    record_on, redlockd, wait_until,
};

/// Default duration of the test. `TEST_JOBS_SECONDS` overrides it.
const SECONDS: u64 = 20;
const JOBS: usize = 4;
/// A script that writes its fencing token every 20 ms, for about a second.
const WORK: &str = "for i in $(seq 50); do echo $REDLOCKD_FENCING_TOKEN; sleep 0.02; done >>work";
/// The lock of the jobs that do [`WORK`].
const CONTENDED: &str = "job";
/// The lock of one more job, which outlasts its TTL and so depends on its renewals.
const LONG: &str = "long";
const LONG_WORK: &str = "sleep 12";

const TTL: Duration = Duration::from_secs(10);
/// A fault this soon before a command starts may already have hit its lease.
const LEAD: Duration = Duration::from_secs(1);
/// A stall of this length is half of the fault budget that a silent gateway leaves.
const STALL: Duration = Duration::from_millis(400);

/// A running `redlockd lock`.
struct Job {
    lock: &'static str,
    process: Child,
    log: NamedTempFile,
    /// Runs [`watch`].
    watcher: JoinHandle<Option<(u64, Range<Instant>)>>,
}

/// A job that has started its command, and has ended.
#[derive(Debug)]
struct Ended {
    lock: &'static str,
    token: u64,
    /// From [`LEAD`] before the start of the command to the exit of `redlockd lock`.
    time: Range<Instant>,
    code: Option<i32>,
    log: String,
}

#[derive(Debug, PartialEq, Eq)]
enum Fault {
    /// One server fails. Both others had the leases with these fencing tokens just before.
    Server {
        copied: Vec<u64>,
    },
    /// One gateway is killed or paused.
    Gateway,
    Freeze,
    /// An operator asks for [`CONTENDED`].
    Operator,
    /// The machine was too busy to run a thread of the test.
    Stall,
}

struct Site {
    servers: [RedisServer; 3],
    clocks: [TestClock; 3],
    gateways: [Gateway; 2],
    directory: PathBuf,
    jobs: Vec<Job>,
    ended: Vec<Ended>,
    faults: Vec<(Fault, Range<Instant>)>,
    /// The fencing tokens of jobs that were frozen for longer than their lease.
    frozen: BTreeSet<u64>,
}

impl Site {
    fn start() -> Self {
        let clocks = [(); 3].map(|()| TestClock::real());
        let servers = clocks
            .each_ref()
            .map(|clock| RedisServer::start_with_clock(clock, &[]));
        // With this margin, leases stay mutually exclusive even if a clock jumps.
        let arguments = ["--max-ttl=20s", "--clock-jump-margin=2350ms"];
        let gateways = [(); 2].map(|()| Gateway::on(&servers, &arguments));
        let directory = gateways[0].directory().to_owned();
        fs::write(directory.join("work"), "").unwrap();
        Self {
            servers,
            clocks,
            gateways,
            directory,
            jobs: Vec::new(),
            ended: Vec::new(),
            faults: Vec::new(),
            frozen: BTreeSet::new(),
        }
    }

    /// Starts new jobs until [`JOBS`] short ones and a long one are running.
    fn start_jobs(&mut self) {
        self.collect_ended_jobs();
        for (lock, work, wanted) in [(CONTENDED, WORK, JOBS), (LONG, LONG_WORK, 1)] {
            let running = self.jobs.iter().filter(|job| job.lock == lock).count();
            for _ in running..wanted {
                let job = self.start_job(lock, work);
                self.jobs.push(job);
            }
        }
    }

    fn start_job(&self, lock: &'static str, work: &str) -> Job {
        let log = NamedTempFile::new().unwrap();
        let urls = self.gateways.each_ref().map(Gateway::url);
        let mut command = redlockd(&self.directory);
        command
            .env("REDLOCKD_SERVER", urls.join(","))
            .args(["lock", lock, "--quiet"])
            .arg(format!("--ttl={}s", TTL.as_secs()))
            .args(["--", "sh", "-c"])
            .arg(format!("echo $REDLOCKD_FENCING_TOKEN; {work}"))
            .stdout(Stdio::piped())
            .stderr(log.reopen().unwrap());
        #[allow(clippy::zombie_processes, reason = "the site waits for its jobs")]
        let mut process = command.spawn().unwrap();
        let output = process.stdout.take().unwrap();
        Job {
            lock,
            process,
            log,
            watcher: std::thread::spawn(move || watch(output)),
        }
    }

    fn collect_ended_jobs(&mut self) {
        for mut job in std::mem::take(&mut self.jobs) {
            let Some(status) = job.process.try_wait().unwrap() else {
                self.jobs.push(job);
                continue;
            };
            let watched = deadline::in_time("the output ends", || job.watcher.join().unwrap());
            if let Some((token, time)) = watched {
                self.ended.push(Ended {
                    lock: job.lock,
                    token,
                    time,
                    code: status.code(),
                    log: fs::read_to_string(job.log.path()).unwrap(),
                });
            }
        }
    }

    fn tokens(&self) -> Vec<u64> {
        let work = fs::read_to_string(self.directory.join("work")).unwrap();
        work.lines().map(|token| token.parse().unwrap()).collect()
    }

    fn fail(&mut self, chance: &mut Chance) {
        let (server, gateway) = (chance.below(3) as usize, chance.below(2) as usize);
        let copied = self.leases_on_all_but(server);
        let begun = Instant::now();
        let fault = match chance.below(7) {
            0 => {
                self.servers[server].kill();
                self.servers[server].restart();
                self.until_settled();
                Fault::Server { copied }
            }
            1 => {
                self.servers[server].pause();
                std::thread::sleep(Duration::from_secs(2));
                self.servers[server].resume();
                Fault::Server { copied }
            }
            2 => {
                self.gateways[gateway].kill();
                self.gateways[gateway].restart();
                Fault::Gateway
            }
            3 => {
                self.gateways[gateway].pause();
                std::thread::sleep(Duration::from_secs(4));
                self.gateways[gateway].resume();
                Fault::Gateway
            }
            4 => {
                self.freeze_a_job();
                Fault::Freeze
            }
            5 => {
                let jump_us = [-3_600_000_000, -3_000_000, 3_000_000, 3_600_000_000];
                self.clocks[server].set_ahead(jump_us[chance.below(4) as usize]);
                std::thread::sleep(Duration::from_secs(2));
                self.clocks[server].set_ahead(0);
                self.until_settled();
                Fault::Server { copied }
            }
            _ => {
                let mut release = redlockd(&self.directory);
                release
                    .env("REDLOCKD_SERVER", self.gateways[gateway].url())
                    .args(["release", CONTENDED, "--force", "--reason=test"]);
                // Ignore the exit code: the gateway may be down, or the lock may be free.
                deadline::output(&mut release).unwrap();
                Fault::Operator
            }
        };
        self.faults.push((fault, begun..Instant::now()));
    }

    /// Returns the fencing tokens of the leases that both other servers have.
    fn leases_on_all_but(&self, server: usize) -> Vec<u64> {
        let token_on = |offset: usize, lock: &str| -> Option<u64> {
            let record = record_on(&self.servers[(server + offset) % 3], lock)?;
            record.split(' ').next()?.parse().ok()
        };
        let mut tokens = Vec::new();
        for lock in [CONTENDED, LONG] {
            tokens.extend(token_on(1, lock).filter(|token| token_on(2, lock) == Some(*token)));
        }
        tokens
    }

    fn until_settled(&self) {
        wait_until("the next server can be restarted", || {
            let mut gateways = self.gateways.iter();
            gateways.all(|gateway| gateway.get("/nodes").json["settled"] == true)
        });
    }

    /// Freezes the processes of a job for longer than its lease lasts.
    fn freeze_a_job(&mut self) {
        let Some(token) = self.tokens().last().copied() else {
            return;
        };
        let holder = |job: &&Job| reads_token(job.process.id(), token);
        let Some(job) = self.jobs.iter().find(holder) else {
            return;
        };
        self.frozen.insert(token);
        let processes = processes_of(job.process.id());
        for signal in [Signal::SIGSTOP, Signal::SIGCONT] {
            for process in &processes {
                let _ = kill(Pid::from_raw(*process as i32), signal);
            }
            if signal == Signal::SIGSTOP {
                std::thread::sleep(Duration::from_secs(12));
            }
        }
    }

    /// Returns the faults that overlap with a job, the injected ones in the order of time.
    fn faults_during(&self, job: &Ended) -> Vec<&(Fault, Range<Instant>)> {
        self.faults
            .iter()
            .filter(|(_, time)| time.start < job.time.end && job.time.start < time.end)
            .collect()
    }

    /// Returns whether a job had to keep its lock, by the fault budget in `how-it-works.md`
    /// and by `safety-limits.md`.
    fn is_healthy(&self, job: &Ended) -> bool {
        let mut last_outage: Option<Instant> = None;
        for (fault, time) in self.faults_during(job) {
            let is_excuse = match fault {
                // A new lease is only on a majority of the nodes, and may need this server. One
                // that was granted during the fault does not.
                Fault::Server { copied } => {
                    job.time.start < time.start && !copied.contains(&job.token)
                }
                // The budget covers the loss of one gateway, if outages are TTL / 4 apart.
                Fault::Gateway => last_outage
                    .replace(time.end)
                    .is_some_and(|ended| time.start < ended + TTL / 4),
                Fault::Freeze => self.frozen.contains(&job.token),
                Fault::Operator => job.lock == CONTENDED,
                Fault::Stall => true,
            };
            if is_excuse {
                return false;
            }
        }
        true
    }

    /// Checks that no healthy job has lost its lock, and that enough jobs were healthy.
    ///
    /// The test needs one healthy job per 20 s. Among those that ran during a fault of a server or
    /// gateway, it needs one per five such faults, and one long job per 120 s.
    fn assert_healthy_jobs_kept_their_locks(&self, seconds: u64) {
        let is_failure = |fault: &Fault| matches!(fault, Fault::Server { .. } | Fault::Gateway);
        let (mut healthy, mut hit, mut long_and_hit) = (0_u64, 0_u64, 0_u64);
        let mut lost = Vec::new();
        for job in self.ended.iter().filter(|job| self.is_healthy(job)) {
            let faults = self.faults_during(job);
            let is_hit = faults.iter().any(|(fault, _)| is_failure(fault));
            healthy += 1;
            hit += u64::from(is_hit);
            long_and_hit += u64::from(is_hit && job.lock == LONG);
            // A loss that only the release notices does not change the exit code.
            if job.code != Some(0) || job.log.contains("the lock was lost") {
                lost.push((job, faults));
            }
        }
        let faults = || self.faults.iter().map(|(fault, _)| fault);
        let failures = faults().filter(|fault| is_failure(fault)).count() as u64;
        let stalls = faults().filter(|fault| **fault == Fault::Stall).count();
        println!(
            "healthy jobs: {healthy} of {}, {hit} of them during a fault of a server or gateway, \
             {long_and_hit} of those longer than their TTL, {} lost their lock, {stalls} stalls",
            self.ended.len(),
            lost.len()
        );
        assert!(lost.is_empty(), "healthy jobs lost their lock: {lost:#?}");
        assert!(
            healthy >= seconds / 20 && hit >= failures / 5 && long_and_hit >= seconds / 120,
            "too few healthy jobs to mean anything"
        );
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for job in &mut self.jobs {
            deadline::terminate(&mut job.process, Signal::SIGTERM);
        }
    }
}

/// Reads the output of a job to its end. Returns its fencing token and [`Ended::time`], or `None`
/// if its command never started.
fn watch(output: ChildStdout) -> Option<(u64, Range<Instant>)> {
    let mut output = BufReader::new(output);
    let mut line = String::new();
    output.read_line(&mut line).unwrap();
    let begun = Instant::now() - LEAD;
    std::io::copy(&mut output, &mut std::io::sink()).unwrap();
    let token: u64 = line.trim_end().parse().ok()?;
    Some((token, begun..Instant::now()))
}

/// Returns the periods in which this thread was kept from running, until the flag is set.
fn stalls_until(is_over: &AtomicBool) -> Vec<(Fault, Range<Instant>)> {
    let mut stalls = Vec::new();
    let mut last = Instant::now();
    while !is_over.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(20));
        let now = Instant::now();
        if now - last > STALL {
            stalls.push((Fault::Stall, last..now));
        }
        last = now;
    }
    stalls
}

/// Returns a process and its descendants.
fn processes_of(parent: u32) -> Vec<u32> {
    let children = format!("/proc/{parent}/task/{parent}/children");
    let children = fs::read_to_string(children).unwrap_or_default();
    let children = children.split_whitespace().filter_map(|id| id.parse().ok());
    let further = children.flat_map(processes_of);
    std::iter::once(parent).chain(further).collect()
}

/// Returns whether the command of a job has this fencing token.
fn reads_token(job: u32, token: u64) -> bool {
    let variable = format!("REDLOCKD_FENCING_TOKEN={token}");
    let has_token = |process: &u32| {
        let environment = Path::new("/proc").join(process.to_string()).join("environ");
        let environment = fs::read(environment).unwrap_or_default();
        environment
            .split(|byte| *byte == 0)
            .any(|other| other == variable.as_bytes())
    };
    processes_of(job).iter().any(has_token)
}

#[test]
fn no_job_overlaps_with_the_next_holder_and_no_healthy_job_loses_its_lock() {
    let _machine = machine_to_itself();
    let mut site = Site::start();
    let mut chance = Chance::new(number_from("TEST_SEED").unwrap_or(1));
    let seconds = number_from("TEST_JOBS_SECONDS").unwrap_or(SECONDS);
    let ends = Instant::now() + Duration::from_secs(seconds);
    let is_over = AtomicBool::new(false);
    let stalls = std::thread::scope(|scope| {
        let stalls = scope.spawn(|| stalls_until(&is_over));
        let stop = SetOnDrop(&is_over);
        while Instant::now() < ends {
            site.start_jobs();
            std::thread::sleep(Duration::from_millis(500));
            site.fail(&mut chance);
        }
        site.collect_ended_jobs();
        drop(stop);
        stalls.join().unwrap()
    });
    let faults = site.faults.len();
    site.faults.extend(stalls);
    let tokens = site.tokens();
    let mut newest = 0;
    let mut late = BTreeSet::new();
    for token in tokens.iter().copied() {
        if token < newest {
            late.insert(token);
        }
        newest = newest.max(token);
    }
    let jobs: BTreeSet<_> = tokens.iter().collect();
    println!(
        "jobs: {seconds} s, {faults} faults, {} jobs, {} lines, {} frozen, {} of them wrote later",
        jobs.len(),
        tokens.len(),
        site.frozen.len(),
        late.len()
    );
    assert!(
        late.is_subset(&site.frozen),
        "{late:?} wrote beside the next holder"
    );
    assert!(jobs.len() > 1);
    site.assert_healthy_jobs_kept_their_locks(seconds);
}
