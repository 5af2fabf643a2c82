//! The gateway's half of the handshake with a server: whether it may vote as a node, and from when.
//!
//! The Redis driver and the simulation both run it, each with its own [`ServerCalls`].
//! The server's half is [`State::handshake`](crate::protocol::node::State::handshake).

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::warn;

use super::{Fault, Membership, NodeFacts, Persistence, Probe};
use crate::protocol::NodeName;
use crate::protocol::node::disk::{ConfirmedMark, Durability};
use crate::protocol::node::{
    Agreement, Epoch, HandshakeRefusal, HandshakeRequest, Marker, Takeover,
};
use crate::protocol::server_choice::{
    Admission, Candidate, Decision, Opened, Ping, Retire, ServerChoice,
};

/// What a handshake needs from the network. The first three methods go to the server that the
/// handshake is with. The others go to the adopted server, which may be another one.
pub trait ServerCalls: Send {
    fn facts(&mut self) -> impl Future<Output = Result<NodeFacts, Fault>> + Send;

    fn read_stored(&mut self) -> impl Future<Output = Result<Stored, Fault>> + Send;

    fn shake_hands(
        &mut self,
        request: &HandshakeRequest,
    ) -> impl Future<Output = Result<Response, Fault>> + Send;

    fn ping_adopted(&mut self) -> impl Future<Output = Ping> + Send;

    /// Retires the server in the background.
    fn retire(&self, former: Retire);
}

/// The node state that is stored on a server.
#[derive(Default)]
pub struct Stored {
    pub marker: Option<String>,
    pub takeover: Option<Takeover>,
    pub high_water_us: u64,
    /// Whether every lease has been copied to the server under this marker.
    pub is_complete: bool,
}

/// A server's response to a handshake.
pub struct Response {
    pub verdict: Result<Marker, HandshakeRefusal>,
    /// The marker that the server has now, also after a refusal.
    pub stored_marker: Option<String>,
    pub is_complete: bool,
    pub now_us: u64,
    /// How much is missing on the disk, if this handshake has found it to be old.
    pub rollback: Option<Duration>,
}

/// Why a handshake is made.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    Vote,
    /// `redlockd init`, on the operator's word that no node has ever granted a lock. The server
    /// process with these facts skips its first quarantine. Any other is refused.
    Init(&'a NodeFacts),
}

/// Performs the handshakes of one node, and remembers which server it has adopted for it.
pub struct Certifier {
    index: usize,
    name: NodeName,
    membership: Arc<Membership>,
    /// Whether a server that writes every change to disk is trusted to come back with that disk.
    trusts_persistence: bool,
    choice: Mutex<ServerChoice>,
    confirmed_mark: Mutex<ConfirmedMark>,
    /// The origin of the times that the choice gets.
    created: Instant,
}

impl Certifier {
    pub fn new(
        index: usize,
        name: NodeName,
        membership: Arc<Membership>,
        trusts_persistence: bool,
    ) -> Self {
        Self {
            index,
            name,
            membership,
            trusts_persistence,
            choice: Mutex::default(),
            confirmed_mark: Mutex::default(),
            created: Instant::now(),
        }
    }

    pub fn choice(&self) -> MutexGuard<'_, ServerChoice> {
        self.choice.lock()
    }

    /// Checks that the connected server may act as this node, performs the handshake, and adopts the
    /// server. The error says what the operator can do.
    pub async fn certify(
        &self,
        calls: &mut impl ServerCalls,
        opened: Opened,
        purpose: Purpose<'_>,
    ) -> Result<Probe, Fault> {
        let facts = self.check_facts(calls, purpose).await?;
        let candidate = self.admit(calls, &facts.run_id, opened).await?;
        let agreement = self.common_agreement(calls).await?;
        let lost_at_restart = self.choice().follows_volatile_run(&facts.run_id);
        let durability = facts.durability(self.trusts_persistence && !lost_at_restart);
        // A stored marker may call such a server durable. After a crash and a start with one thread,
        // that flag would be believed.
        let clears_flag = facts.persistence == Persistence::EarlyReplies;
        let mut request = HandshakeRequest {
            agreement,
            node: self.name.to_string(),
            fingerprint: facts.fingerprint(),
            reference_us: 0,
            durability: if clears_flag {
                Durability::Volatile
            } else {
                durability
            },
            confirmed: self.confirmed_mark.lock().get(),
            is_init: matches!(purpose, Purpose::Init(_)),
            shortest_quarantine: self.membership.generation.shortest_quarantine(),
            reclaims: false,
        };
        let (mut response, mut round_trip) = self.shake_hands(calls, &mut request).await?;
        let (refusal, now) = (response.verdict.as_ref().err(), self.created.elapsed());
        request.reclaims = self.choice().record_response(&candidate, refusal, now);
        if request.reclaims {
            (response, round_trip) = self.shake_hands(calls, &mut request).await?;
        }
        let Response {
            verdict,
            is_complete,
            now_us,
            ..
        } = response;
        if let Err(refusal) = &verdict {
            let generation = &self.membership.generation;
            generation.observe_refusal(self.index, refusal, now_us);
        }
        let marker = verdict.map_err(|refusal| Fault::of_handshake(&refusal, &agreement))?;
        self.membership
            .generation
            .observe(self.index, Some(&marker), now_us);
        let epoch = Epoch::from(&marker);
        let takeover = match marker.quarantine_left(now_us) {
            Duration::ZERO => None,
            _ => self.read_stored(calls).await?.takeover,
        };
        // A cleared flag reaches the disk of a server that only replies early. So the gateway need not
        // remember this run as volatile, and can trust a later one.
        self.adopt(calls, candidate, &epoch, durability)?;
        self.confirmed_mark.lock().record(
            request.confirmed.as_ref(),
            request.durability,
            &marker,
            now_us,
        );
        Ok(Probe {
            quarantine_left: marker.quarantine_left(now_us),
            is_complete,
            epoch,
            is_unused: marker.is_unused(now_us / 1000),
            is_resumable: takeover.is_some_and(|takeover| takeover.is_resumable(&marker)),
            round_trip,
            facts,
        })
    }

    /// Reads the stored node state without changing it, and reports it to the membership.
    pub async fn read_stored(&self, calls: &mut impl ServerCalls) -> Result<Stored, Fault> {
        let stored = calls.read_stored().await?;
        self.membership
            .observe(self.index, stored.marker.as_deref(), stored.high_water_us);
        Ok(stored)
    }

    /// Returns the facts of the server, if they allow a handshake.
    async fn check_facts(
        &self,
        calls: &mut impl ServerCalls,
        purpose: Purpose<'_>,
    ) -> Result<NodeFacts, Fault> {
        if !self.membership.clock.is_settled() {
            return Err(Fault::NotSent(
                "too few nodes have responded to tell whether its clock is right".into(),
            ));
        }
        let facts = calls.facts().await?;
        facts.check_fitness()?;
        if let Purpose::Init(surveyed) = purpose
            && surveyed.fingerprint() != facts.fingerprint()
        {
            return Err(Fault::Refused(
                "it has restarted or lost data since it was found to be new".into(),
            ));
        }
        Ok(facts)
    }

    /// Fails unless a handshake may be sent to the server with `run_id`.
    async fn admit(
        &self,
        calls: &mut impl ServerCalls,
        run_id: &str,
        opened: Opened,
    ) -> Result<Candidate, Fault> {
        let admission = self.choice().admit(run_id, opened);
        let candidate = match admission {
            Admission::Admit(candidate) => Some(candidate),
            Admission::PingAdopted(rival) => rival.after_ping(calls.ping_adopted().await),
            Admission::Refuse => None,
        };
        candidate.ok_or_else(other_server)
    }

    /// Returns the agreement for a handshake. Fails until the markers of the nodes have decided name
    /// folding, and while they forbid a handshake.
    async fn common_agreement(&self, calls: &mut impl ServerCalls) -> Result<Agreement, Fault> {
        let Membership {
            names, generation, ..
        } = &*self.membership;
        if names.agreement().is_none() || !generation.is_established() {
            self.read_stored(calls).await?;
        }
        if let Some(refusal) = generation.refusal_for(self.index) {
            return Err(refusal);
        }
        names.agreement().ok_or_else(|| {
            Fault::NotSent("too few nodes have responded to tell how names are compared".into())
        })
    }

    /// Sends the request once, with the current cluster time. Also returns the round trip.
    async fn shake_hands(
        &self,
        calls: &mut impl ServerCalls,
        request: &mut HandshakeRequest,
    ) -> Result<(Response, Duration), Fault> {
        let Membership { clock, names, .. } = &*self.membership;
        request.reference_us = clock.reference_us();
        let sent = Instant::now();
        let mut response = calls.shake_hands(request).await?;
        let round_trip = sent.elapsed();
        clock.sample(self.index, response.now_us, sent);
        names.observe(self.index, response.stored_marker.as_deref());
        if let Some(rollback) = response.rollback {
            warn!(
                node = %self.name,
                missing_s = rollback.as_secs_f64(),
                "the server has started from an old disk, and is quarantined: it lacks writes that it had confirmed, as after a restored backup, a truncated file or redis-check-aof --fix"
            );
        }
        if let Err(HandshakeRefusal::ClockOff { ahead_us }) = &mut response.verdict {
            if round_trip > request.agreement.window / 2 {
                return Err(Fault::Lost(
                    "it responded too slowly to tell whether its clock is right".into(),
                ));
            }
            // The sample may have corrected the reference.
            *ahead_us = response.now_us as i64 - clock.reference_us() as i64;
        }
        Ok((response, round_trip))
    }

    /// Adopts a server after its handshake, unless the gateway has left it meanwhile.
    fn adopt(
        &self,
        calls: &impl ServerCalls,
        candidate: Candidate,
        epoch: &Epoch,
        durability: Durability,
    ) -> Result<(), Fault> {
        // Held until the former server's connection is taken, so that it cannot be the new one's.
        let mut choice = self.choice();
        match choice.conclude(candidate, epoch, durability.known()) {
            Decision::Adopt(None) => {}
            Decision::Adopt(Some(former)) => calls.retire(former),
            Decision::Refuse => return Err(other_server()),
        }
        Ok(())
    }
}

fn other_server() -> Fault {
    Fault::NotSent("its address leads to another server".into())
}
