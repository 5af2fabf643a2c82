//! Changes the limit of a busy semaphore with the commands of the manual.

use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::support::{Gateway, LONG_TIMEOUTS, SetOnDrop, program, run, wait_until};

const GUIDE: &str = include_str!("../../../docs/how-to/sharing.md");
const DOCUMENTED_JOB: &str = r#"echo "call the API""#;
/// Logs its start and its end while it holds its slots. It does not end while `pause` exists.
const JOB: &str = "sh -c 'echo start >>jobs.log; sleep 0.05; \
    while [ -e pause ]; do sleep 0.05; done; echo end >>jobs.log'";
/// Enough for the two halves of a rollout to run over 8 jobs, unless they share a semaphore.
const REPLICAS: usize = 12;

#[test]
fn a_limit_is_raised_and_lowered_under_load_without_a_refusal_or_an_extra_job() {
    let [only_5, both_5_and_8, only_8] = documented_commands(5, 8);
    let [_, both_8_and_3, only_3] = documented_commands(8, 3);
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let replicas = [(); REPLICAS].map(|()| Replica::new(&only_5));
    let is_done = AtomicBool::new(false);

    let lowered_at = thread::scope(|scope| {
        let _stop = SetOnDrop(&is_done);
        for replica in &replicas {
            let (gateway, is_done) = (&gateway, &is_done);
            scope.spawn(move || replica.run_jobs(gateway, is_done));
        }
        deploy(&gateway, &replicas, &only_5);
        deploy(&gateway, &replicas, &both_5_and_8);
        deploy(&gateway, &replicas, &only_8);
        wait_until("more jobs run than the old limit allows", || {
            running_jobs(&gateway).iter().any(|count| *count > 5)
        });
        deploy(&gateway, &replicas, &both_8_and_3);
        let lowered_at = running_jobs(&gateway).len();
        deploy(&gateway, &replicas, &only_3);
        lowered_at
    });

    let counts = running_jobs(&gateway);
    assert!(counts.iter().all(|count| *count <= 8), "{counts:?}");
    let lowered = &counts[lowered_at..];
    assert!(lowered.iter().all(|count| *count <= 3), "{lowered:?}");
}

/// Returns the guide's commands for a change between these limits: the one before the change, and
/// those of the two deployments.
fn documented_commands(old: u16, new: u16) -> [String; 3] {
    let heading = "## Change the limit of a semaphore\n";
    let (_, section) = GUIDE.split_once(heading).unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    let (block, _) = block.split_once("```").unwrap();
    let block = block
        .replace('8', "NEW")
        .replace('5', &old.to_string())
        .replace("NEW", &new.to_string())
        .replace(DOCUMENTED_JOB, JOB);
    let commands = block.lines().filter(|line| line.starts_with("redlockd "));
    let commands: Vec<String> = commands.map(str::to_owned).collect();
    commands.try_into().unwrap()
}

/// One replica of a service, which runs one job after another.
struct Replica {
    command: Mutex<String>,
    last_finished: Mutex<String>,
}

impl Replica {
    fn new(command: &str) -> Self {
        Self {
            command: Mutex::new(command.to_owned()),
            last_finished: Mutex::default(),
        }
    }

    /// Runs the current command until the test is done. Fails the test if one is refused.
    fn run_jobs(&self, gateway: &Gateway, is_done: &AtomicBool) {
        while !is_done.load(Ordering::Relaxed) {
            let command = self.command.lock().unwrap().clone();
            let mut shell = program("sh", gateway.directory());
            shell.env("REDLOCKD_SERVER", gateway.url());
            run(shell.arg("-c").arg(&command)).ok();
            *self.last_finished.lock().unwrap() = command;
        }
    }
}

/// Rolls a command out to one half of the replicas at a time. Returns when each has completed it.
fn deploy(gateway: &Gateway, replicas: &[Replica], command: &str) {
    for half in replicas.chunks(REPLICAS / 2) {
        for replica in half {
            *replica.command.lock().unwrap() = command.to_owned();
        }
        for replica in half {
            wait_until("the replica has completed the new command", || {
                *replica.last_finished.lock().unwrap() == command
            });
        }
        fill_slots(gateway);
    }
}

/// Keeps jobs from ending until no further one can start. Short jobs alone may leave slots idle.
fn fill_slots(gateway: &Gateway) {
    let pause = gateway.directory().join("pause");
    fs::write(&pause, "").unwrap();
    wait_until("each replica runs a job or waits", || {
        let running = running_jobs(gateway).pop().unwrap();
        f64::from(running) + gateway.metric("redlockd_waiters") == REPLICAS as f64
    });
    fs::remove_file(pause).unwrap();
}

/// Returns how many jobs were running after each start or end of one.
fn running_jobs(gateway: &Gateway) -> Vec<i32> {
    let log = fs::read_to_string(gateway.directory().join("jobs.log")).unwrap();
    let counts = log.lines().scan(0, |count: &mut i32, event| {
        *count += if event == "start" { 1 } else { -1 };
        Some(*count)
    });
    counts.collect()
}
