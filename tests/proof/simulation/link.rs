//! The connection between a gateway and a server, over a network that delays, loses, duplicates and
//! reorders messages.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use redlockd::nodes::{
    AddressChange, Addresses, ClusterClock, Connections, Fault, Mailbox, Node, NodeFacts,
    OtherServer, Probe, Survey,
};
use redlockd::protocol::NodeName;
use redlockd::protocol::node::{Agreement, BatchReply, Command, Epoch, HandshakeRequest};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::address::Address;
use super::messages::{self, Traffic};
use super::scenario::Scenario;
use super::server::{Server, run_id};
use crate::support::Chance;

/// The timeout for connections and probes, the same as in production.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub struct Link {
    index: usize,
    name: NodeName,
    agreement: Agreement,
    address: Arc<Address>,
    /// The server that the open connections lead to.
    server: Mutex<Arc<Server>>,
    /// Each link has its own instance, which suffices because only one address moves.
    addresses: Addresses,
    /// The result of the last check of the address, until a handshake has followed it.
    change: Mutex<Option<AddressChange>>,
    clock: Arc<ClusterClock>,
    pub network: Arc<Network>,
    /// Whether the gateway is alive.
    is_alive: Arc<AtomicBool>,
    loses_requests: AtomicBool,
    loses_replies: AtomicBool,
    /// Added to the delay in each direction.
    pub distance_ms: AtomicU64,
    /// Whether the gateway exchanges only the messages that version 0.3.0 knows.
    pub is_of_old_gateway: AtomicBool,
    /// Idle connections.
    connections: Mutex<Vec<Connection>>,
}

/// The network that all links share.
pub struct Network {
    pub scenario: Arc<Scenario>,
    pub chance: Arc<Mutex<Chance>>,
    /// Set before and after the run, when no message is lost or delayed.
    pub is_calm: AtomicBool,
    pub traffic: Traffic,
}

/// A connection that has completed a handshake. It is valid until the server restarts.
#[derive(Clone)]
struct Connection {
    start: u64,
    epoch: Epoch,
}

/// The reply did not arrive in time.
pub struct Gone;

impl Link {
    pub fn new(
        index: usize,
        name: NodeName,
        agreement: Agreement,
        address: &Arc<Address>,
        clock: &Arc<ClusterClock>,
        network: &Arc<Network>,
        is_alive: &Arc<AtomicBool>,
    ) -> Arc<Self> {
        Arc::new(Self {
            index,
            name,
            agreement,
            address: Arc::clone(address),
            server: Mutex::new(address.server()),
            addresses: Addresses::default(),
            change: Mutex::default(),
            clock: Arc::clone(clock),
            network: Arc::clone(network),
            is_alive: Arc::clone(is_alive),
            loses_requests: AtomicBool::new(false),
            loses_replies: AtomicBool::new(false),
            distance_ms: AtomicU64::new(0),
            is_of_old_gateway: AtomicBool::new(false),
            connections: Mutex::default(),
        })
    }

    /// Sets whether messages are lost, for each direction.
    pub fn cut(&self, requests: bool, replies: bool) {
        self.loses_requests.store(requests, Ordering::Relaxed);
        self.loses_replies.store(replies, Ordering::Relaxed);
    }

    /// Draws the time that a message takes in one direction.
    pub fn delay(&self) -> Duration {
        self.network.delay() + Duration::from_millis(self.distance_ms.load(Ordering::Relaxed))
    }

    /// Draws whether a message from the server is lost.
    pub fn is_reply_lost(&self) -> bool {
        self.is_lost(&self.loses_replies)
    }

    pub fn server(&self) -> Arc<Server> {
        Arc::clone(&self.server.lock().unwrap())
    }

    fn change(&self) -> MutexGuard<'_, Option<AddressChange>> {
        self.change.lock().unwrap()
    }

    async fn exchange<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl Fn(&Server) -> Option<T> + Send + Sync + 'static,
    ) -> Result<T, Gone> {
        self.exchange_with(self.server(), deadline, work).await
    }

    /// Runs `work` on a server and returns its result. The work may run late or twice, even after
    /// the gateway has stopped waiting.
    pub async fn exchange_with<T: Send + 'static>(
        &self,
        server: Arc<Server>,
        deadline: Instant,
        work: impl Fn(&Server) -> Option<T> + Send + Sync + 'static,
    ) -> Result<T, Gone> {
        let (answer, answered) = oneshot::channel();
        let mut answer = Some(answer);
        let copies = 1 + usize::from(self.network.happens(self.network.scenario.twice_one_in));
        let work = Arc::new(work);
        for _ in 0..copies {
            let (there, back) = (self.delay(), self.delay());
            let request_lost = self.is_lost(&self.loses_requests);
            let reply_lost = self.is_reply_lost();
            let (server, work, answer) = (Arc::clone(&server), Arc::clone(&work), answer.take());
            if request_lost {
                continue;
            }
            tokio::spawn(async move {
                sleep(there).await;
                server.awake().await;
                let done = work(&server);
                sleep(back).await;
                if let (false, Some(done), Some(answer)) = (reply_lost, done, answer) {
                    // The gateway may have stopped waiting.
                    let _ = answer.send(done);
                }
            });
        }
        match timeout_at(deadline, answered).await {
            Ok(Ok(done)) if self.is_alive.load(Ordering::Relaxed) => Ok(done),
            Ok(_) if server.start().is_none() => Err(Gone),
            _ => {
                // The gateway notices a lost message only at its deadline.
                tokio::time::sleep_until(deadline).await;
                Err(Gone)
            }
        }
    }

    async fn connect(
        self: &Arc<Self>,
        deadline: Instant,
        fresh: bool,
    ) -> Result<(Connection, Probe), Fault> {
        let lost = |_| Fault::NotSent("no answer in time".into());
        let Some(start) = self.server().start() else {
            sleep(self.network.delay()).await;
            return Err(Fault::NotSent("connection refused".into()));
        };
        let sent = Instant::now();
        let now_us = self
            .exchange(deadline, move |server| {
                (server.start() == Some(start)).then(|| server.now_us())
            })
            .await
            .map_err(lost)?;
        self.clock.sample(self.index, now_us, sent);
        if !self.clock.is_settled() {
            return Err(Fault::NotSent("too few clocks are known".into()));
        }
        let hello = HandshakeRequest {
            agreement: self.agreement,
            node: self.name.to_string(),
            run_id: String::new(),
            reference_us: self.clock.reference_us(),
            durable: None,
            fresh,
            shortest_quarantine: Duration::ZERO,
            reclaims: *self.change() == Some(AddressChange::Followed),
        };
        let sent = Instant::now();
        let (now_us, outcome) = self
            .exchange(deadline, move |server| {
                server.shake_hands(start, hello.clone())
            })
            .await
            .map_err(lost)?;
        self.clock.sample(self.index, now_us, sent);
        let marker = outcome.map_err(|refusal| Fault::Refused(format!("{refusal:?}")))?;
        self.change().take_if(|of| *of == AddressChange::Followed);
        let quarantine_left =
            Duration::from_millis(marker.ready_at_ms.saturating_sub(now_us / 1000));
        let epoch = Epoch::from(&marker);
        let probe = Probe {
            is_resumable: false,
            quarantine_left,
            epoch: epoch.clone(),
            is_complete: self.server().is_complete(),
            is_unused: marker.is_unused(now_us / 1000),
            round_trip: sent.elapsed(),
            facts: NodeFacts::default(),
        };
        Ok((Connection { start, epoch }, probe))
    }

    async fn call(
        self: &Arc<Self>,
        batch: Vec<Arc<Command>>,
        deadline: Instant,
    ) -> Result<BatchReply, Fault> {
        let kept = self.connections().pop();
        let connection = match kept {
            Some(connection) => connection,
            None => self.connect(deadline, false).await?.0,
        };
        let Connection { start, epoch } = connection.clone();
        let agreement = self.agreement;
        let applied = self
            .exchange(deadline, move |server| {
                server.apply(start, &epoch, agreement, &batch)
            })
            .await;
        let reply = applied.map_err(|Gone| Fault::Lost("no answer in time".into()))?;
        let is_stale = |answer: &Result<_, _>| {
            matches!(
                answer,
                Err(redlockd::protocol::Abstention::Epoch
                    | redlockd::protocol::Abstention::ClockBack)
            )
        };
        if !reply.answers.iter().any(is_stale) {
            self.connections().push(connection);
        }
        Ok(reply)
    }

    /// Checks whether the address now leads to another server, and switches to that server once the
    /// change is confirmed.
    async fn check_address(&self) -> Option<AddressChange> {
        let (old, new) = (self.server(), self.address.server());
        let (node, agreement) = (self.name.to_string(), self.agreement);
        if Arc::ptr_eq(&old, &new) || !self.network.scenario.follows {
            self.addresses.stays(&node);
            self.change().take_if(|of| *of != AddressChange::Followed);
            return None;
        }
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let look = |server: &Server| Some((server.start()?, server.marker(), server.now_us()));
        let seen = self.exchange_with(Arc::clone(&new), deadline, look).await;
        let (start, marker, now_us) = seen.ok()?;
        let other = OtherServer {
            marker: marker.as_deref(),
            run_id: &run_id(start),
            now_us,
        };
        let change = self.addresses.leads_to(&node, agreement, &other);
        *self.change() = Some(change);
        if change == AddressChange::Followed {
            *self.server.lock().unwrap() = new;
            self.connections().clear();
            let retire = move |server: &Server| server.retire(server.start()?, &node, agreement);
            let _ = self.exchange_with(old, deadline, retire).await;
        }
        Some(change)
    }

    fn is_lost(&self, cut: &AtomicBool) -> bool {
        cut.load(Ordering::Relaxed)
            || !self.is_alive.load(Ordering::Relaxed)
            || self.network.happens(self.network.scenario.lost_one_in)
    }

    fn connections(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.connections.lock().unwrap()
    }
}

impl Network {
    pub fn delay(&self) -> Duration {
        let is_slow = self.happens(self.scenario.slow_one_in);
        let mut chance = self.chance.lock().unwrap();
        Duration::from_millis(if is_slow {
            10 + chance.below(300)
        } else {
            1 + chance.below(3)
        })
    }

    pub fn happens(&self, one_in: u64) -> bool {
        one_in > 0
            && !self.is_calm.load(Ordering::Relaxed)
            && self.chance.lock().unwrap().one_in(one_in)
    }
}

/// An adapter that lets the engine use a link as a node.
pub struct LinkNode(pub Arc<Link>);

#[async_trait::async_trait]
impl Node for LinkNode {
    async fn survey(&self) -> Result<Survey, Fault> {
        let link = &self.0;
        let sent = Instant::now();
        let seen = link
            .exchange(sent + CONNECT_TIMEOUT, |server| {
                server.start().map(|_| (server.now_us(), server.marker()))
            })
            .await;
        let (now_us, marker) = seen.map_err(|Gone| Fault::NotSent("no answer in time".into()))?;
        link.clock.sample(link.index, now_us, sent);
        Ok(Survey {
            facts: NodeFacts::default(),
            marker,
            takeover: None,
            is_complete: true,
            high_water_us: 0,
            round_trip: sent.elapsed(),
        })
    }

    async fn probe(&self, fresh: bool) -> Result<Probe, Fault> {
        if *self.0.change() == Some(AddressChange::Suspended) {
            return Err(Fault::Refused("another server votes".into()));
        }
        self.0
            .connect(Instant::now() + CONNECT_TIMEOUT, fresh)
            .await
            .map(|(_, probe)| probe)
    }

    async fn note_complete(&self, marker: Option<&str>) -> Result<(), Fault> {
        let marker = marker.map(str::to_owned);
        let note =
            move |server: &Server| server.start().map(|_| server.note_complete(marker.clone()));
        let noted = self.0.exchange(Instant::now() + CONNECT_TIMEOUT, note);
        noted
            .await
            .map_err(|Gone| Fault::Lost("no answer in time".into()))
    }

    async fn apply(&self, batch: &[Arc<Command>], deadline: Instant) -> Result<BatchReply, Fault> {
        self.0.call(batch.to_vec(), deadline).await
    }

    async fn check_address(&self) -> Option<AddressChange> {
        self.0.check_address().await
    }

    async fn exchange_messages(&self, mailbox: &mut Mailbox) -> Fault {
        let Err(Gone) = messages::exchange(&self.0, mailbox).await;
        Fault::Lost("no response in time".into())
    }

    fn connections(&self) -> Connections {
        Connections { idle: 16, busy: 0 }
    }
}
