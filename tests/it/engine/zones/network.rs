//! Three zones, each with a node that syncs its writes, and the links of a gateway to them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlockd::nodes::{Fault, Mailbox, Message, Node, Probe, Purpose, Survey};
use redlockd::protocol::AcquireVote;
use redlockd::protocol::node::{BatchReply, Command, Reply};
use tokio::sync::broadcast;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until};

use crate::engine::{FakeNode, MS};
use crate::support::Chance;

/// The delays of `bench/zones.py`.
pub const BETWEEN_ZONES: Duration = MS;
pub const SYNC: Duration = Duration::from_millis(3);

/// What happens to the messages between gateways. Each number means "one in so many", and 0 never.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// A gateway misses the message.
    pub lost: u64,
    /// The message and those behind it reach a gateway up to 100 ms late.
    pub late: u64,
    /// It is as late, but those behind it overtake it.
    pub overtaken: u64,
}

pub struct Network {
    pub faults: Mutex<Faults>,
    pub chance: Mutex<Chance>,
    /// The messages that each node has carried.
    pub carried: [AtomicU64; 3],
}

impl Network {
    pub fn below(&self, end: u64) -> u32 {
        self.chance.lock().unwrap().below(end) as u32
    }

    fn happens(&self, one_in: u64) -> bool {
        one_in > 0 && self.below(one_in) == 0
    }
}

/// Like Redis, it serves nothing while it syncs, not even a message. What arrives together shares a
/// sync.
pub struct Server {
    pub node: Arc<FakeNode>,
    sync_began: Mutex<Option<Instant>>,
    channel: broadcast::Sender<(Instant, Message)>,
}

impl Server {
    pub fn new(node: Arc<FakeNode>) -> Arc<Self> {
        Arc::new(Self {
            node,
            sync_began: Mutex::default(),
            channel: broadcast::Sender::new(1 << 16),
        })
    }

    /// Waits for the end of a sync that has begun before this instant.
    async fn until_idle(&self) {
        let began = *self.sync_began.lock().unwrap();
        if began.is_some_and(|began| began < Instant::now()) {
            self.until_synced().await;
        }
    }

    async fn until_synced(&self) {
        let began = *self.sync_began.lock().unwrap();
        if let Some(began) = began {
            sleep_until(began + SYNC).await;
        }
    }
}

/// The connections of one gateway to one server.
pub struct Link {
    pub zone: usize,
    pub server: Arc<Server>,
    pub network: Arc<Network>,
    /// The delay in each direction, in milliseconds.
    pub distance_ms: AtomicU64,
    /// Whether calls and probes fail.
    pub is_cut: AtomicBool,
    pub is_alive: Arc<AtomicBool>,
    pub loses_messages: Arc<AtomicBool>,
}

impl Link {
    fn distance(&self) -> Duration {
        Duration::from_millis(self.distance_ms.load(Ordering::Relaxed))
    }

    fn connect(&self) -> Result<(), Fault> {
        if self.is_cut.load(Ordering::Relaxed) {
            return Err(Fault::NotSent("no route".into()));
        }
        Ok(())
    }

    /// Never returns once the gateway has been killed.
    async fn travel(&self) {
        if !self.is_alive.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        sleep(self.distance()).await;
    }

    async fn publish(&self, messages: Vec<Message>) -> Result<(), Fault> {
        if self.loses_messages.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.travel().await;
        self.server.until_idle().await;
        // A write that was sent together with the message holds it up.
        for _ in 0..8 {
            yield_now().await;
        }
        self.server.until_synced().await;
        for message in messages {
            self.network.carried[self.zone].fetch_add(1, Ordering::Relaxed);
            let _ = self.server.channel.send((Instant::now(), message));
        }
        self.travel().await;
        Ok(())
    }
}

#[async_trait::async_trait]
impl Node for Link {
    async fn survey(&self) -> Result<Survey, Fault> {
        self.server.node.survey().await
    }

    async fn probe(&self, purpose: Purpose<'_>) -> Result<Probe, Fault> {
        self.connect()?;
        let round_trip = 2 * self.distance();
        let probe = self.server.node.probe(purpose).await?;
        Ok(Probe {
            round_trip,
            ..probe
        })
    }

    async fn apply(&self, batch: &[Arc<Command>], deadline: Instant) -> Result<BatchReply, Fault> {
        self.connect()?;
        self.travel().await;
        self.server.until_idle().await;
        let reply = self.server.node.apply(batch, deadline).await?;
        let is_write = |answer: &_| {
            matches!(
                answer,
                Ok(Reply::Acquire(AcquireVote::Accepted)
                    | Reply::Extend(_)
                    | Reply::Release(_)
                    | Reply::Cancel { .. })
            )
        };
        if reply.answers.iter().any(is_write) {
            *self.server.sync_began.lock().unwrap() = Some(Instant::now());
        }
        self.server.until_synced().await;
        self.travel().await;
        Ok(reply)
    }

    async fn exchange_messages(&self, mailbox: &mut Mailbox) -> Fault {
        let mut published = self.server.channel.subscribe();
        mailbox.is_open.send_replace(true);
        let incoming = mailbox.incoming.clone();
        let receiving = async {
            loop {
                let (time, message) = published.recv().await.unwrap();
                sleep_until(time + self.distance()).await;
                let (network, incoming) = (&self.network, incoming.clone());
                let faults = *network.faults.lock().unwrap();
                if network.happens(faults.late) {
                    sleep_until(time + network.below(100) * MS).await;
                }
                if network.happens(faults.overtaken) {
                    let late = sleep(network.below(100) * MS);
                    tokio::spawn(async move {
                        late.await;
                        let _ = incoming.send(message).await;
                    });
                } else if !network.happens(faults.lost) {
                    let _ = incoming.send(message).await;
                }
            }
        };
        let call = |messages: &[Message]| self.publish(messages.to_vec());
        mailbox.publish(receiving, call).await
    }
}
