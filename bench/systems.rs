//! How a caller acquires and releases a lock in each system. Connections, sessions and prepared
//! statements are set up before the measurement.

use std::time::Duration;

use clap::ValueEnum;
use etcd_client::{
    Compare, CompareOp, GetOptions, PutOptions, SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse,
    WatchOptions,
};
use serde_json::Value;
use tokio_postgres::{NoTls, Statement};

use crate::http::Http;
use crate::{Options, Result, Work};

#[derive(Clone, Copy, ValueEnum)]
pub enum System {
    Redlockd,
    Etcd,
    Consul,
    Postgres,
    Rslock,
    Webdis,
    /// Any HTTP server, which is only read
    Get,
}

pub struct Caller {
    key: String,
    client: Client,
}

enum Client {
    Redlockd {
        http: Http,
        query: &'static str,
        /// The header lines that name the lease.
        lease: String,
    },
    /// The callers of a member share a connection, and each has a lease.
    Etcd(Box<etcd_client::Client>, i64),
    /// With the id of a session.
    Consul(Http, String),
    Postgres {
        session: tokio_postgres::Client,
        lock: Statement,
        unlock: Statement,
        number: i64,
    },
    /// All callers share the connections.
    Rslock(rslock::LockManager, Option<rslock::Lock>),
    Webdis(Http),
    /// With the request. The read counts as the acquire.
    Get(Http, String),
}

/// Returns callers that are ready to acquire.
pub async fn connect(options: &Options) -> Result<Vec<Caller>> {
    let is_contended = options.work == Work::Contended;
    let mut callers: Vec<Caller> = Vec::new();
    for caller in 0..options.callers {
        let number = if is_contended { 0 } else { caller };
        let key = format!("speed-{}-{number}", std::process::id());
        let first = callers.first().map(|caller| &caller.client);
        let client = match options.system {
            System::Redlockd if options.work == Work::Read => {
                let mut http = Http::connect(options, caller).await?;
                http.send(&format!("POST /locks/{key}"), "", "").await?;
                Client::Get(http, format!("GET /locks/{key}"))
            }
            _ if options.work == Work::Read => return Err("only redlockd reads locks".into()),
            System::Redlockd => Client::Redlockd {
                http: Http::connect(options, caller).await?,
                query: if is_contended { "&wait=30s" } else { "" },
                lease: String::new(),
            },
            System::Etcd => {
                let first_of_member = callers.get(caller % options.addresses.len());
                let mut etcd = match first_of_member.map(|caller| &caller.client) {
                    Some(Client::Etcd(etcd, _)) => etcd.clone(),
                    _ => Box::new(
                        etcd_client::Client::connect([options.address_of(caller)], None).await?,
                    ),
                };
                let lease = etcd.lease_grant(600, None).await?.id();
                Client::Etcd(etcd, lease)
            }
            System::Consul => {
                let mut http = Http::connect(options, caller).await?;
                let created = http
                    .send("PUT /v1/session/create", "", r#"{"TTL": "600s"}"#)
                    .await?;
                let session: Value = serde_json::from_slice(&created.body)?;
                let id = session["ID"].as_str().ok_or("the session has no id")?;
                Client::Consul(http, id.to_owned())
            }
            System::Postgres => {
                let url = format!("postgres://speed@{}/postgres", options.addresses[0]);
                let (session, connection) = tokio_postgres::connect(&url, NoTls).await?;
                tokio::spawn(connection);
                Client::Postgres {
                    lock: session.prepare("SELECT pg_advisory_lock($1)").await?,
                    unlock: session.prepare("SELECT pg_advisory_unlock($1)").await?,
                    session,
                    number: number.try_into()?,
                }
            }
            System::Rslock => {
                let urls = options.addresses.iter().map(|at| format!("redis://{at}"));
                let manager = match first {
                    Some(Client::Rslock(manager, _)) => manager.clone(),
                    _ => rslock::LockManager::new(urls.collect()),
                };
                Client::Rslock(manager, None)
            }
            System::Webdis => Client::Webdis(Http::connect(options, caller).await?),
            System::Get => Client::Get(
                Http::connect(options, caller).await?,
                format!("GET {}", options.path),
            ),
        };
        callers.push(Caller { key, client });
    }
    Ok(callers)
}

impl Caller {
    /// Returns when the caller holds its lock.
    pub async fn acquire(&mut self) -> Result<()> {
        let key = self.key.as_str();
        match &mut self.client {
            Client::Redlockd { http, query, lease } => {
                // The TTL caps the timeout of calls to nodes, which must be long under valgrind.
                let request = format!("POST /locks/{key}?ttl=5m{query}");
                *lease = http.send(&request, "", "").await?.lease;
            }
            Client::Etcd(etcd, lease) => acquire_etcd(etcd, key, *lease).await?,
            Client::Consul(http, session) => acquire_consul(http, key, session).await?,
            Client::Postgres {
                session,
                lock,
                number,
                ..
            } => {
                session.execute(&*lock, &[number]).await?;
            }
            Client::Rslock(manager, lock) => {
                *lock = Some(manager.lock(key, Duration::from_secs(30)).await?);
            }
            Client::Webdis(http) => ask_webdis(http, &format!("SET/{key}/x/NX/PX/30000")).await?,
            Client::Get(http, request) => {
                http.send(request, "", "").await?;
            }
        }
        Ok(())
    }

    pub async fn release(&mut self) -> Result<()> {
        let key = self.key.as_str();
        match &mut self.client {
            Client::Redlockd { http, lease, .. } => {
                http.send(&format!("DELETE /locks/{key}"), lease, "")
                    .await?;
            }
            Client::Etcd(etcd, lease) => {
                etcd.delete(format!("{key}/{lease:x}"), None).await?;
            }
            Client::Consul(http, session) => {
                let request = format!("PUT /v1/kv/{key}?release={session}");
                if !http.send(&request, "", "").await?.body.starts_with(b"true") {
                    return Err("the session did not hold the lock".into());
                }
            }
            Client::Postgres {
                session,
                unlock,
                number,
                ..
            } => {
                if !session
                    .query_one(&*unlock, &[number])
                    .await?
                    .get::<_, bool>(0)
                {
                    return Err("the session did not hold the lock".into());
                }
            }
            Client::Rslock(_, lock) => {
                lock.take().ok_or("no lock is held")?.release().await;
            }
            Client::Webdis(http) => ask_webdis(http, &format!("DEL/{key}")).await?,
            Client::Get(..) => {}
        }
        Ok(())
    }
}

/// Follows the recipe of etcd's Go client: writes a key under the prefix of the lock, and waits
/// until all older ones are deleted. The lock service in etcd's API is slower.
pub async fn acquire_etcd(etcd: &mut etcd_client::Client, key: &str, lease: i64) -> Result<()> {
    let (prefix, own) = (format!("{key}/"), format!("{key}/{lease:x}"));
    let first = |order| {
        let options = GetOptions::new().with_prefix().with_limit(1);
        options.with_sort(SortTarget::Create, order)
    };
    let is_new = Compare::create_revision(own.as_str(), CompareOp::Equal, 0);
    let put = TxnOp::put(own, "", Some(PutOptions::new().with_lease(lease)));
    let get = TxnOp::get(prefix.as_str(), Some(first(SortOrder::Ascend)));
    let written = etcd
        .txn(Txn::new().when([is_new]).and_then([put, get]))
        .await?;
    let revision = written.header().ok_or("no header")?.revision();
    let Some(TxnOpResponse::Get(oldest)) = written.op_responses().pop() else {
        return Err("the caller already waits for the lock".into());
    };
    if oldest.kvs()[0].create_revision() == revision {
        return Ok(());
    }
    loop {
        let older = first(SortOrder::Descend).with_max_create_revision(revision - 1);
        let found = etcd.get(prefix.as_str(), Some(older)).await?;
        let Some(previous) = found.kvs().first() else {
            return Ok(());
        };
        let next = found.header().ok_or("no header")?.revision() + 1;
        let since = WatchOptions::new().with_start_revision(next);
        let mut watch = etcd.watch(previous.key(), Some(since)).await?;
        // The only possible event is the deletion.
        while watch
            .message()
            .await?
            .ok_or("the watch ended")?
            .events()
            .is_empty()
        {}
    }
}

/// Acquires the key. While another session holds it, waits with blocking queries.
async fn acquire_consul(http: &mut Http, key: &str, session: &str) -> Result<()> {
    loop {
        let acquire = format!("PUT /v1/kv/{key}?acquire={session}");
        if http.send(&acquire, "", "").await?.body.starts_with(b"true") {
            return Ok(());
        }
        let mut index = 0;
        loop {
            let read = format!("GET /v1/kv/{key}?index={index}");
            let entries: Value = serde_json::from_slice(&http.send(&read, "", "").await?.body)?;
            if entries[0]["Session"].is_null() {
                break;
            }
            index = entries[0]["ModifyIndex"].as_u64().ok_or("no index")?;
        }
    }
}

/// Sends a Redis command that must have an effect.
async fn ask_webdis(http: &mut Http, command: &str) -> Result<()> {
    let body = http.send("POST /", "", command).await?.body;
    if body.ends_with(b"null}") || body.ends_with(b":0}") {
        return Err(String::from_utf8_lossy(&body).into());
    }
    Ok(())
}
