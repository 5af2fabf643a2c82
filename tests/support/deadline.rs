//! Waiting for child processes with a deadline, so that one that hangs fails only its test.

use std::path::Path;
use std::process::{Child, Command, Output};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::wait::{POLL_INTERVAL, TIMEOUT};

/// The time after which a command counts as hanging, even on an overloaded machine.
const DEADLINE: Duration = Duration::from_secs(300);

/// Works like [`Command::output`], but fails the test at the deadline.
#[track_caller]
pub fn output(command: &mut Command) -> io::Result<Output> {
    output_within(DEADLINE, command)
}

/// Works like [`output`], with another deadline. On Linux, it also kills a command that hangs.
#[track_caller]
pub fn output_within(deadline: Duration, command: &mut Command) -> io::Result<Output> {
    // Only `Command::output` captures just the streams that the caller has not redirected. It hides
    // the process id, so the process is found as the child of its thread.
    let name = format!("{command:?}");
    let mut moved = std::mem::replace(command, Command::new(""));
    let (report_thread, thread) = mpsc::sync_channel(1);
    let ended = in_background(move || {
        let _ = report_thread.send(fs::canonicalize("/proc/thread-self"));
        (moved.output(), moved)
    });
    if let Ok((output, moved)) = ended.recv_timeout(deadline) {
        *command = moved;
        return output;
    }
    if let Ok(thread) = thread.recv().unwrap() {
        kill_children(&thread);
    }
    let printed = ended.recv_timeout(TIMEOUT).map(|(output, _)| output);
    panic!("{name} has not ended within {deadline:?}: {printed:?}");
}

/// Works like [`Child::wait_with_output`], but kills the child and fails the test at the deadline.
#[track_caller]
pub fn wait_with_output(child: Child) -> Output {
    let id = Pid::from_raw(child.id() as i32);
    let ended = in_background(|| child.wait_with_output());
    if let Ok(output) = ended.recv_timeout(DEADLINE) {
        return output.unwrap();
    }
    let _ = kill(id, Signal::SIGKILL);
    // A descendant may keep the pipes open.
    let printed = ended.recv_timeout(TIMEOUT);
    panic!("the command has not ended within {DEADLINE:?}: {printed:?}");
}

/// Returns the result of a blocking call, such as a read from a child. Fails the test with `what`
/// at the deadline.
#[track_caller]
pub fn in_time<T: Send + 'static>(what: &str, call: impl FnOnce() -> T + Send + 'static) -> T {
    in_background(call).recv_timeout(DEADLINE).expect(what)
}

/// Ends a child with `signal`, or with SIGKILL after a timeout. Never panics, so `drop` can call it.
pub fn terminate(child: &mut Child, signal: Signal) {
    let is_running = |child: &mut Child| matches!(child.try_wait(), Ok(None));
    if is_running(child) {
        let _ = kill(Pid::from_raw(child.id() as i32), signal);
    }
    let begun = Instant::now();
    while is_running(child) && begun.elapsed() < TIMEOUT {
        thread::sleep(POLL_INTERVAL);
    }
    let _ = child.kill();
    let _ = child.wait();
}

fn in_background<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Receiver<T> {
    let (sender, result) = mpsc::sync_channel(1);
    thread::spawn(move || sender.send(call()));
    result
}

/// Kills the children of the thread that has this directory in `/proc`.
fn kill_children(thread: &Path) {
    let children = fs::read_to_string(thread.join("children")).unwrap_or_default();
    for id in children.split_whitespace() {
        let _ = kill(Pid::from_raw(id.parse().unwrap()), Signal::SIGKILL);
    }
}
