//! Runs the cases of `clients/conformance`, which all clients of redlockd pass.
//!
//! `clients/conformance/run.py` starts this program with a table of cases, and explains the table.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use redlockd_client::{BoxError, Client, Error, Lease, Lock};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

/// Times are in milliseconds.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Case {
    name: String,
    keys: Option<Vec<String>>,
    servers: String,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    ttl: u64,
    wait: Option<u64>,
    limit: Option<u16>,
    shared: bool,
    work: u64,
    yields: bool,
    cancel: Option<u64>,
    check_after_release: bool,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let table = std::env::args().nth(1).ok_or("name the table of cases")?;
    let cases: Vec<Case> = serde_json::from_slice(&std::fs::read(table)?)?;
    let mut clients = BTreeMap::new();
    for case in &cases {
        let mut builder = Client::builder().servers(case.servers.split(','));
        if let Some(file) = &case.token_file {
            builder = builder.token_file(file);
        }
        if let Some(file) = &case.ca_file {
            builder = builder.ca_file(file);
        }
        if !clients.contains_key(&case.servers) {
            clients.insert(&case.servers, builder.build()?);
        }
    }
    let outcomes = join_all(cases.iter().map(|case| case.run(&clients[&case.servers]))).await;
    join_all(clients.values().map(Client::flush)).await;
    let names = cases.iter().map(|case| case.name.clone());
    println!("{}", Value::Object(names.zip(outcomes).collect()));
    Ok(())
}

impl Case {
    /// Takes the lock, works and releases the lock.
    async fn run(&self, client: &Client) -> Value {
        let began = Instant::now();
        let granted = &OnceCell::<Lease>::new();
        let running = self.lock(client).run(|lease| async move {
            let lease = granted.get_or_init(|| lease);
            tokio::select! {
                () = sleep(Duration::from_millis(self.work)) => {}
                _ = lease.release_requested(), if self.yields => {}
            }
            Ok(())
        });
        let cancel = self.cancel.map_or(Duration::MAX, Duration::from_millis);
        let ended = timeout(cancel, running).await;
        let error = ended
            .as_ref()
            .ok()
            .and_then(|result| result.as_ref().err().map(Error::to_string));
        let result: String = match ended {
            Err(_) => "cancelled".into(),
            Ok(Ok(())) => "done".into(),
            Ok(Err(Error::Locked {
                holder: Some(holder),
                ..
            })) => format!("locked by {holder}"),
            Ok(Err(Error::Lost { .. })) => "lost".into(),
            Ok(Err(Error::Unavailable { .. })) => "unavailable".into(),
            Ok(Err(Error::Refused { .. })) => "refused".into(),
            Ok(Err(error)) => format!("unexpected: {error}"),
        };
        let mut outcome =
            json!({ "result": result, "error": error, "ms": began.elapsed().as_millis() });
        if let Some(lease) = granted.get() {
            outcome["token"] = json!(lease.fencing_token());
            outcome["slot"] = json!(lease.slot());
            if self.check_after_release {
                outcome["is_lost"] = json!(lease.check().is_err());
            }
        }
        outcome
    }

    fn lock(&self, client: &Client) -> Lock {
        let mut lock = match &self.keys {
            Some(keys) => client.lock_all(keys),
            None => client.lock(&self.name),
        };
        if let Some(wait) = self.wait {
            lock = lock.wait(Duration::from_millis(wait));
        }
        if let Some(limit) = self.limit {
            lock = lock.slots(limit);
        }
        if self.shared {
            lock = lock.shared();
        }
        lock.ttl(Duration::from_millis(self.ttl))
    }
}
