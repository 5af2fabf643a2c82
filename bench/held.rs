//! Holds many locks and renews them, while the callers of the measurement use others.

use std::time::{Duration, Instant};

use etcd_client::{LeaseKeepAliveStream, LeaseKeeper};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::interval;

use crate::http::Http;
use crate::systems::{System, acquire_etcd, acquire_zookeeper, connect_zookeeper, create_parent};
use crate::{Options, Result};

const TTL_SECONDS: u32 = 30;
const RENEW_EVERY: Duration = Duration::from_secs(TTL_SECONDS as u64 / 3);
/// Each group renews its locks in turn, over one connection.
const GROUPS: usize = 50;

pub struct Held {
    stop: watch::Sender<()>,
    groups: JoinSet<Result<Vec<Duration>>>,
}

enum Group {
    /// With the key of each lock, and the header lines that name its lease.
    Redlockd(Http, Vec<(String, String)>),
    /// Each lock has a lease of its own.
    Etcd(
        Box<etcd_client::Client>,
        Vec<(LeaseKeeper, LeaseKeepAliveStream)>,
    ),
    /// With the node of each lock. The heartbeats of the session keep all of them.
    ZooKeeper(zookeeper_client::Client, Vec<String>),
}

impl Held {
    /// Returns when all locks are held.
    pub async fn start(options: &Options) -> Result<Self> {
        let (mut acquiring, size) = (JoinSet::new(), options.held / GROUPS);
        for number in (0..GROUPS).filter(|_| size > 0) {
            let group = match options.system {
                System::Redlockd => {
                    Group::Redlockd(Http::connect(options, number).await?, Vec::new())
                }
                System::Etcd => {
                    let etcd =
                        etcd_client::Client::connect([options.address_of(number)], None).await?;
                    Group::Etcd(Box::new(etcd), Vec::new())
                }
                System::Zookeeper => {
                    Group::ZooKeeper(connect_zookeeper(options, number).await?, Vec::new())
                }
                _ => return Err("only redlockd, etcd and ZooKeeper hold other locks".into()),
            };
            acquiring.spawn(group.acquire(number, size));
        }
        let (stop, mut groups) = (watch::Sender::new(()), JoinSet::new());
        for (number, group) in acquiring.join_all().await.into_iter().enumerate() {
            groups.spawn(group?.keep(number, size, stop.subscribe()));
        }
        Ok(Self { stop, groups })
    }

    /// Releases the locks, and returns how long each renewal took. Fails if a lock was lost.
    pub async fn end(self) -> Result<Vec<Duration>> {
        drop(self.stop);
        let groups: Result<Vec<_>> = self.groups.join_all().await.into_iter().collect();
        Ok(groups?.concat())
    }
}

impl Group {
    async fn acquire(mut self, number: usize, size: usize) -> Result<Self> {
        for index in 0..size {
            let key = format!("held-{}-{number}-{index}", std::process::id());
            match &mut self {
                Self::Redlockd(http, locks) => {
                    let request = format!("POST /locks/{key}?ttl={TTL_SECONDS}s");
                    locks.push((key, http.send(&request, "").await?));
                }
                Self::Etcd(etcd, leases) => {
                    let lease = etcd.lease_grant(TTL_SECONDS.into(), None).await?.id();
                    acquire_etcd(etcd, &key, lease).await?;
                    leases.push(etcd.lease_keep_alive(lease).await?);
                }
                Self::ZooKeeper(session, nodes) => {
                    create_parent(session, &key).await?;
                    nodes.push(acquire_zookeeper(session, &key).await?);
                }
            }
        }
        Ok(self)
    }

    async fn keep(
        mut self,
        number: usize,
        size: usize,
        mut stop: watch::Receiver<()>,
    ) -> Result<Vec<Duration>> {
        let period = RENEW_EVERY / size as u32;
        // Renewals that arrive together would share a call to the nodes.
        tokio::time::sleep(period * number as u32 / GROUPS as u32).await;
        let (mut turns, mut renewals) = (interval(period), Vec::new());
        for index in (0..size).cycle() {
            tokio::select! {
                _ = stop.changed() => break,
                _ = turns.tick() => {}
            }
            renewals.extend(self.renew(index).await?);
        }
        self.release().await?;
        Ok(renewals)
    }

    /// Returns how long the renewal took, or `None` if the lock needs none.
    async fn renew(&mut self, index: usize) -> Result<Option<Duration>> {
        let sent = Instant::now();
        match self {
            Self::Redlockd(http, locks) => {
                let (key, lease) = &locks[index];
                let (lease_id, _) = lease.split_once("fencing-token").ok_or("no token")?;
                http.send(&format!("PUT /locks/{key}?ttl={TTL_SECONDS}s"), lease_id)
                    .await?;
            }
            Self::Etcd(_, leases) => {
                let (keeper, responses) = &mut leases[index];
                keeper.keep_alive().await?;
                responses
                    .message()
                    .await?
                    .filter(|response| response.ttl() > 0)
                    .ok_or("a lease was lost")?;
            }
            Self::ZooKeeper(..) => return Ok(None),
        }
        Ok(Some(sent.elapsed()))
    }

    async fn release(self) -> Result<()> {
        match self {
            Self::Redlockd(mut http, locks) => {
                for (key, lease) in locks {
                    http.send(&format!("DELETE /locks/{key}"), &lease).await?;
                }
            }
            Self::Etcd(mut etcd, leases) => {
                for (keeper, _) in leases {
                    etcd.lease_revoke(keeper.id()).await?;
                }
            }
            Self::ZooKeeper(session, nodes) => {
                for node in nodes {
                    session.delete(&node, None).await?;
                }
            }
        }
        Ok(())
    }
}
