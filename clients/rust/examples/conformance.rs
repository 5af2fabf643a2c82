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
    delay: Option<u64>,
    lead: bool,
    check_after_release: bool,
    take_over: Option<String>,
    hand_over: Option<u64>,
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
            clients.insert(&case.servers, builder.build());
        }
    }
    let outcomes = join_all(
        cases
            .iter()
            .map(async |case| match &clients[&case.servers] {
                Ok(client) => case.run(client).await,
                Err(error) => {
                    json!({ "result": name_of(error.clone()), "error": error.to_string() })
                }
            }),
    )
    .await;
    join_all(clients.values().flatten().map(Client::flush)).await;
    let names = cases.iter().map(|case| case.name.clone());
    println!("{}", Value::Object(names.zip(outcomes).collect()));
    Ok(())
}

impl Case {
    /// Takes the lock, works and releases the lock.
    async fn run(&self, client: &Client) -> Value {
        let began = Instant::now();
        let granted = &OnceCell::<Lease>::new();
        let handed = &OnceCell::new();
        let work = |lease| async move {
            let lease = granted.get_or_init(|| lease);
            tokio::select! {
                () = sleep(Duration::from_millis(self.work)) => {}
                _ = lease.release_requested(), if self.yields => {}
            }
            if let Some(rest) = self.hand_over {
                let result = lease.hand_over().await.unwrap_or_else(name_of);
                sleep(Duration::from_millis(rest)).await;
                handed
                    .get_or_init(|| json!({ "result": result, "is_held": lease.check().is_ok() }));
            }
            Ok(())
        };
        let running = async {
            if let Some(delay) = self.delay {
                sleep(Duration::from_millis(delay)).await;
            }
            if self.lead {
                self.lock(client).lead(work).await
            } else {
                self.lock(client).run(work).await
            }
        };
        let cancel = self.cancel.map_or(Duration::MAX, Duration::from_millis);
        let ended = timeout(cancel, running).await;
        let error = ended
            .as_ref()
            .ok()
            .and_then(|result| result.as_ref().err().map(Error::to_string));
        let result: String = match ended {
            Err(_) => "cancelled".into(),
            Ok(Ok(())) => "done".into(),
            Ok(Err(error)) => name_of(error),
        };
        let mut outcome =
            json!({ "result": result, "error": error, "ms": began.elapsed().as_millis() });
        if let Some(lease) = granted.get() {
            outcome["token"] = json!(lease.fencing_token());
            outcome["slot"] = json!(lease.slot());
            outcome["hand_over"] = json!(handed.get());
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
        if let Some(id) = &self.take_over {
            lock = lock.take_over(id);
        }
        if self.shared {
            lock = lock.shared();
        }
        lock.ttl(Duration::from_millis(self.ttl))
    }
}

fn name_of(error: Error) -> String {
    match error {
        Error::Locked {
            holder: Some(holder),
            ..
        } => format!("locked by {holder}"),
        Error::Lost { .. } => "lost".into(),
        Error::Unavailable { .. } => "unavailable".into(),
        Error::Refused { .. } | Error::Invalid(_) => "refused".into(),
        error => format!("unexpected: {error}"),
    }
}
