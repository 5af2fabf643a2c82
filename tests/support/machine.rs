//! Access to the machine that the tests share: its processors, environment and clock.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

/// Locks a process-wide mutex that keeps tests with heavy load apart from timing-sensitive tests.
///
/// Tests that do not lock it still run, so every test with heavy load must. The gate keeps its
/// heavy steps away: see the lane `quiet` in `.ci/run`.
pub fn machine_to_itself() -> MutexGuard<'static, ()> {
    static MACHINE: Mutex<()> = Mutex::new(());
    // Ignores poisoning, because a failed test does not affect the next one.
    MACHINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work` on one thread per processor, and returns the result of each.
pub fn on_all_processors<T: Send>(work: impl Fn() -> T + Sync) -> Vec<T> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..processors).map(|_| scope.spawn(&work)).collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        // Propagates a thread's panic to the test.
        joined
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// Parses a numeric environment variable, such as a duration or a seed. Returns `None` if it is not
/// set.
pub fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{variable} must be a number, not {text:?}")))
}

/// Returns the microseconds since 1970.
pub fn now_us() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since_1970.as_micros() as u64
}

/// Returns whether the tests run as root, who can start processes as another user.
pub fn is_root() -> bool {
    super::run(std::process::Command::new("id").arg("-u")).ok() == "0\n"
}
