//! How a caller acquires and releases a lock in each system. Connections, sessions and prepared
//! statements are set up before the measurement.

use std::time::Duration;

use clap::ValueEnum;
use etcd_client::{
    Compare, CompareOp, GetOptions, PutOptions, SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse,
    WatchOptions,
};
use tokio_postgres::{NoTls, Statement};
use zookeeper_client::{self as zookeeper, Acls, CreateMode, LockPrefix};

use crate::http::Http;
use crate::{Options, Result, Work};

#[derive(Clone, Copy, ValueEnum)]
pub enum System {
    Redlockd,
    Etcd,
    Zookeeper,
    Postgres,
}

pub struct Caller {
    /// The number of its lock.
    pub lock: usize,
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
    /// With the path of the lock's node. Each caller has a session.
    ZooKeeper(zookeeper::Client, String),
    Postgres {
        session: tokio_postgres::Client,
        lock: Statement,
        unlock: Statement,
        number: i64,
    },
}

/// Returns callers that are ready to acquire.
pub async fn connect(options: &Options) -> Result<Vec<Caller>> {
    let is_contended = options.work == Work::Contended;
    let mut callers: Vec<Caller> = Vec::new();
    for caller in 0..options.callers {
        let number = options.lock_of(caller);
        let key = format!("speed-{}-{number}", std::process::id());
        let client = match options.system {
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
            System::Zookeeper => {
                let session = connect_zookeeper(options, caller).await?;
                create_parent(&session, &key).await?;
                Client::ZooKeeper(session, String::new())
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
        };
        callers.push(Caller {
            lock: number,
            key,
            client,
        });
    }
    Ok(callers)
}

impl Caller {
    /// Returns when the caller holds its lock.
    pub async fn acquire(&mut self) -> Result<()> {
        let key = self.key.as_str();
        match &mut self.client {
            Client::Redlockd { http, query, lease } => {
                let request = format!("POST /locks/{key}?ttl=30s{query}");
                *lease = http.send(&request, "").await?;
            }
            Client::Etcd(etcd, lease) => acquire_etcd(etcd, key, *lease).await?,
            Client::ZooKeeper(session, node) => *node = acquire_zookeeper(session, key).await?,
            Client::Postgres {
                session,
                lock,
                number,
                ..
            } => {
                session.execute(&*lock, &[number]).await?;
            }
        }
        Ok(())
    }

    pub async fn release(&mut self) -> Result<()> {
        let key = self.key.as_str();
        match &mut self.client {
            Client::Redlockd { http, lease, .. } => {
                http.send(&format!("DELETE /locks/{key}"), lease).await?;
            }
            Client::Etcd(etcd, lease) => {
                etcd.delete(format!("{key}/{lease:x}"), None).await?;
            }
            Client::ZooKeeper(session, node) => session.delete(node, None).await?,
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

/// Opens a session with the server of the caller with this number.
pub async fn connect_zookeeper(options: &Options, caller: usize) -> Result<zookeeper::Client> {
    let connector = zookeeper::Client::connector().with_session_timeout(Duration::from_secs(30));
    Ok(connector.connect(options.address_of(caller)).await?)
}

/// Creates the node under which the callers of a lock queue, if it does not exist.
pub async fn create_parent(session: &zookeeper::Client, key: &str) -> Result<()> {
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    Ok(session.mkdir(&format!("/{key}"), &options).await?)
}

/// Follows ZooKeeper's lock recipe: creates an ephemeral sequential node, and watches the one
/// before it. Returns the path of the node.
pub async fn acquire_zookeeper(session: &zookeeper::Client, key: &str) -> Result<String> {
    let parent = format!("/{key}");
    let prefix = LockPrefix::new_curator(&parent, "lock-")?;
    let lock = session.lock(prefix, b"", Acls::anyone_all()).await?;
    let node = lock.lock_path().to_owned();
    // Dropping it would delete the node in the background, where nothing can time the release.
    std::mem::forget(lock);
    Ok(node)
}
