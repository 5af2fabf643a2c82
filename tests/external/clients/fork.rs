//! A program that builds a client and then forks: first before any request, then after one.

use std::time::Duration;

use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, fork};
use redlockd_client::{Client, Error, Guard};

fn main() {
    let client = Client::from_env().unwrap();
    for key in ["fork/unused", "fork/used"] {
        // SAFETY: The only other thread is that of the client, which has nothing left to do.
        let ForkResult::Parent { child } = unsafe { fork() }.unwrap() else {
            return try_lock(&client, key).unwrap().abandon();
        };
        assert_eq!(waitpid(child, None), Ok(WaitStatus::Exited(child, 0)));
        // With the same lease id as its child, the parent would get the lock too.
        assert!(matches!(try_lock(&client, key), Err(Error::Locked { .. })));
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
