//! A load generator: many HTTP clients compete for a few locks, and record their grants in a
//! history.
//!
//! They behave like real clients: they wait or fail fast, retry after a lost response, extend,
//! stall, disconnect and forget to release.

use std::assert_matches;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use redlockd::protocol::{Mode, Slot};

use super::history::{Grant, History};
use super::lease::{Lease, LockRequest, Target};
use crate::support::{Chance, HttpClient, HttpResponse};

pub struct Load {
    pub clients: usize,
    pub locks: u64,
    pub duration: Duration,
    pub ttl_ms: Range<u64>,
    pub seed: u64,
}

impl Load {
    /// Sends each request to one of the gateways. Returns when the last client is done.
    pub fn run(&self, gateways: &[SocketAddr]) -> History {
        let begun = Instant::now();
        std::thread::scope(|scope| {
            let start_client = |index: usize| {
                let client = Client {
                    load: self,
                    gateways: gateways.iter().copied().map(HttpClient::new).collect(),
                    chance: Chance::new(self.seed.wrapping_mul(1000) + index as u64),
                    begun,
                    history: History::default(),
                };
                scope.spawn(move || client.run())
            };
            let clients: Vec<_> = (0..self.clients).map(start_client).collect();
            let mut history = History::default();
            for client in clients {
                history.merge(client.join().unwrap());
            }
            history
        })
    }
}

struct Client<'a> {
    load: &'a Load,
    gateways: Vec<HttpClient>,
    chance: Chance,
    begun: Instant,
    history: History,
}

impl Client<'_> {
    fn run(mut self) -> History {
        while self.begun.elapsed() < self.load.duration {
            match self.acquire() {
                Some(lease) => self.use_lease(lease),
                // Backs off, because otherwise most responses would be refusals.
                None => self.pause(10),
            }
        }
        self.history
    }

    /// Acquires a lease. If the response is lost, retries with the same lease id, possibly through
    /// another gateway.
    fn acquire(&mut self) -> Option<Lease> {
        let request = LockRequest::draw(&mut self.chance, self.load.locks);
        let id = self.chance.below(u64::MAX);
        let Range { start, end } = self.load.ttl_ms;
        let ttl_ms = start + self.chance.below(end - start);
        let mut target = format!(
            "{}&ttl={ttl_ms}ms&lease_id={}",
            target_of(&request),
            lease_id(id)
        );
        match request.mode {
            Mode::Exclusive => {}
            Mode::Shared => target += "&mode=shared",
            Mode::Slot(Slot { limit, .. }) => target += &format!("&limit={limit}"),
        }
        if self.chance.one_in(3) {
            target += &format!("&wait={}ms", self.chance.below(500));
        }
        let first_asked = self.begun.elapsed();
        for _ in 0..3 {
            self.history.add_call();
            if self.chance.one_in(20) {
                // The client crashes before it reads the response.
                let gateway = self.some_gateway();
                let _ = gateway.send("POST", &target, &[], "");
                gateway.hang_up();
                self.history.add_unknown();
                return None;
            }
            let asked = self.begun.elapsed();
            match self.some_gateway().request("POST", &target, &[]) {
                Ok(response) if response.status == 200 => {
                    let answered = self.begun.elapsed();
                    let mode = granted_mode(&request, &response);
                    let grant = Grant {
                        mode,
                        lease: id,
                        asked: Grant::asked_at(mode, first_asked, asked),
                        answered,
                        ended: asked + valid_for(&response),
                        fencing_token: response.u64("fencing_token"),
                    };
                    return Some(Lease { id, request, grant });
                }
                Ok(response) if response["code"] == "indeterminate" => self.history.add_unknown(),
                // On a busy machine, the gateway refuses the shortest TTLs.
                Ok(response) if response.text.contains("latency to the nodes") => return None,
                Ok(response) => {
                    // Locked, another limit, or no quorum.
                    assert_matches!(response.status, 423 | 409 | 503, "{response:?}");
                    return None;
                }
                // Nothing was sent.
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                Err(_) => self.history.add_unknown(),
            }
            self.pause(20);
        }
        None
    }

    fn use_lease(&mut self, mut lease: Lease) {
        match self.chance.below(20) {
            // The client forgets to release, and does nothing after the deadline.
            0 => lease.record(&mut self.history, Duration::MAX),
            // The client stalls, and releases only after the deadline.
            1 => {
                std::thread::sleep(lease.grant.ended.saturating_sub(self.begun.elapsed()));
                self.pause(50);
                self.release(&lease);
            }
            behaviour => {
                if behaviour < 5 {
                    self.extend(&mut lease);
                }
                self.pause(5);
                self.release(&lease);
            }
        }
    }

    fn extend(&mut self, lease: &mut Lease) {
        self.history.add_call();
        let asked = self.begun.elapsed();
        let target = format!(
            "{}&ttl={}ms",
            target_of(&lease.request),
            self.load.ttl_ms.end - 1
        );
        let headers = [("Lease-Id", &*lease_id(lease.id))];
        let Ok(response) = self.some_gateway().request("PUT", &target, &headers) else {
            return;
        };
        if response.status == 200 {
            let token = response.u64("fencing_token");
            assert_eq!(token, lease.grant.fencing_token, "of the same grant");
            let answered = self.begun.elapsed();
            lease.extend(&mut self.history, asked, answered, valid_for(&response));
        }
    }

    /// Stops using the lock and releases it. Half of the releases name the token.
    fn release(&mut self, lease: &Lease) {
        lease.record(&mut self.history, self.begun.elapsed());
        let token = lease.grant.fencing_token.to_string();
        let headers = [
            ("Lease-Id", &*lease_id(lease.id)),
            ("Fencing-Token", &*token),
        ];
        let named = 1 + usize::from(self.chance.one_in(2));
        self.history.add_call();
        let released =
            self.some_gateway()
                .request("DELETE", &target_of(&lease.request), &headers[..named]);
        // The lease may have expired, and the response may be lost. Neither breaks a promise.
        if let Ok(response) = released {
            assert_matches!(response.status, 200 | 409 | 503, "{response:?}");
        }
    }

    fn some_gateway(&mut self) -> &mut HttpClient {
        let index = self.chance.below(self.gateways.len() as u64);
        &mut self.gateways[index as usize]
    }

    /// Works or waits for up to this many milliseconds.
    fn pause(&mut self, longest_ms: u64) {
        std::thread::sleep(Duration::from_millis(self.chance.below(longest_ms + 1)));
    }
}

fn key(lock: &u64) -> String {
    format!("load/{lock}")
}

/// Returns the path with a query, to which options can be added.
fn target_of(request: &LockRequest) -> String {
    match &request.target {
        Target::Lock(lock) => format!("/locks/{}?", key(lock)),
        Target::Semaphore(semaphore) => format!("/semaphores/{}/slots?", key(semaphore)),
        Target::Set(locks) => {
            let keys: Vec<_> = locks
                .iter()
                .map(|lock| format!("key={}", key(lock)))
                .collect();
            format!("/locks?{}", keys.join("&"))
        }
    }
}

fn lease_id(id: u64) -> String {
    format!("lease-{id:016x}")
}

/// Returns the mode of a grant, with the slot that the gateway chose.
fn granted_mode(request: &LockRequest, response: &HttpResponse) -> Mode {
    match request.mode {
        Mode::Slot(_) => Mode::Slot(Slot {
            number: response.u64("slot") as u16,
            limit: response.u64("limit") as u16,
        }),
        mode => mode,
    }
}

fn valid_for(response: &HttpResponse) -> Duration {
    Duration::from_millis(response.u64("stop_after_ms"))
}
