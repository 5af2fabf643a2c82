//! Makes the calls of the pressure benchmark with the Rust client. See ../callers.py.

use std::time::Duration;

use redlockd_client::{BoxError, Client, Error};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let client = Client::from_env()?;
    let held_seconds = std::env::var("HELD_SECONDS")?.parse()?;
    for key in std::io::stdin().lines() {
        tokio::spawn(call(client.clone(), key?, held_seconds));
    }
    Ok(())
}

async fn call(client: Client, key: String, held_seconds: u64) {
    println!("started {key}");
    let is_kept = key.starts_with("held/");
    let ttl = Duration::from_secs(if is_kept { held_seconds } else { 30 });
    let lock = client.lock(&key).ttl(ttl).wait(Duration::from_secs(5));
    let work = lock.run(|_| async {
        println!("granted {key}");
        if is_kept {
            std::future::pending::<()>().await;
        }
        Ok::<_, Error>(())
    });
    if work.await.is_err() {
        println!("failed {key}");
    }
}
