//! A program that builds a client and then forks: first before any request, then after one.

use std::assert_matches;
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, alarm, fork};
use redlockd_client::{Client, Error, Guard};

fn main() {
    let client = Client::from_env().unwrap();
    for key in ["fork/unused", "fork/used"] {
        wait_until_other_threads_sleep();
        // SAFETY: The only other thread is that of the client, which is idle and holds no mutex.
        let ForkResult::Parent { child } = unsafe { fork() }.unwrap() else {
            alarm::set(60); // Ends a child that deadlocks.
            return try_lock(&client, key).unwrap().abandon();
        };
        assert_eq!(waitpid(child, None), Ok(WaitStatus::Exited(child, 0)));
        // With the same lease id as its child, the parent would get the lock too.
        assert_matches!(try_lock(&client, key), Err(Error::Locked { .. }));
    }
}

/// Waits until the client's thread has cleaned up after a request. A mutex that it held during the
/// fork would stay locked in the child.
fn wait_until_other_threads_sleep() {
    let deadline = Instant::now() + Duration::from_secs(20);
    let main_thread = process::id().to_string();
    let is_busy = |task: fs::DirEntry| {
        let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
        task.file_name() != *main_thread && !status.contains("State:\tS")
    };
    let tasks = || fs::read_dir("/proc/self/task").unwrap().flatten();
    while tasks().any(is_busy) {
        assert!(Instant::now() < deadline, "the client's thread stays busy");
        thread::sleep(Duration::from_millis(1));
    }
}

#[tokio::main(flavor = "current_thread")]
async fn try_lock(client: &Client, key: &str) -> Result<Guard, Error> {
    let requests = async {
        // Unlike an acquire, a read is not retried if it hangs on an inherited connection.
        client.get(key).await?;
        client.lock(key).no_wait().await
    };
    let result = tokio::time::timeout(Duration::from_secs(20), requests).await;
    result.expect("the client hangs")
}
