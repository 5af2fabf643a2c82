//! Times cycles of the Rust client. See ../kinds.py.

use std::collections::BTreeMap;
use std::time::Instant;

use redlockd_client::{BoxError, Client};
use reqwest::RequestBuilder;
use serde::Deserialize;
use serde_json::Value;
use tokio_rustls::rustls::crypto::ring;

#[derive(Deserialize)]
struct Order {
    plain: bool,
    keys: Vec<String>,
    shared: bool,
    limit: Option<u16>,
    metadata: BTreeMap<String, String>,
    cycles: usize,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    #[allow(deprecated, reason = "key exchanges are not measured")]
    let installed = ring::default_provider().install_default();
    installed.map_err(|_| "another provider is installed")?;
    let (client, http) = (Client::from_env()?, reqwest::Client::new());
    let server = std::env::var("REDLOCKD_SERVER")?;
    for line in std::io::stdin().lines() {
        let order: Order = serde_json::from_str(&line?)?;
        let mut times = Vec::new();
        for _ in 0..order.cycles {
            let begun = Instant::now();
            if order.plain {
                plain_cycle(&http, &format!("{server}/locks/{}", order.keys[0])).await?;
            } else {
                cycle(&client, &order).await?;
            }
            times.push(begun.elapsed());
        }
        times.sort_unstable();
        println!("{}", times[times.len() / 2].as_micros());
    }
    Ok(())
}

async fn cycle(client: &Client, order: &Order) -> Result<(), BoxError> {
    let mut lock = match order.keys.as_slice() {
        [key] => client.lock(key),
        keys => client.lock_all(keys),
    };
    if order.shared {
        lock = lock.shared();
    }
    if let Some(limit) = order.limit {
        lock = lock.slots(limit);
    }
    for (name, value) in &order.metadata {
        lock = lock.metadata(name, value);
    }
    Ok(lock.await?.release().await?)
}

async fn plain_cycle(http: &reqwest::Client, url: &str) -> Result<(), BoxError> {
    let lease = send(http.post(url)).await?;
    let lease_id = lease["lease_id"].as_str().ok_or("no lease id")?;
    send(http.delete(url).header("lease-id", lease_id)).await?;
    Ok(())
}

async fn send(request: RequestBuilder) -> Result<Value, BoxError> {
    let response = request.send().await?.error_for_status()?;
    Ok(serde_json::from_slice(&response.bytes().await?)?)
}
