//! Long readers and slots among many short ones, for the [rolling failures](super::rolling_failures).

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::support::{
    Gateway, HttpClient, HttpResponse, RedisServer, eventually, granted, wait_until,
};

/// The path of each lock, the options of its acquires, and the key of its holders on the servers.
const LOCKS: [(&str, &str, &str); 2] = [
    ("/locks/busy", "mode=shared", "redlockd:holders:busy"),
    (
        "/semaphores/busy",
        "limit=256",
        "redlockd:holders:redlockd:semaphore:busy",
    ),
];
/// The number of long leases on each lock.
const LEASES: usize = 10;
/// Limits each short caller to 100 grants a second.
const PAUSE: Duration = Duration::from_millis(10);

pub struct BusyLocks {
    leases: Vec<(&'static str, HttpResponse)>,
    /// The short callers stop when this is dropped.
    running: Arc<()>,
    callers: Vec<JoinHandle<usize>>,
}

impl BusyLocks {
    /// Waits until all servers have the long leases, and starts the short callers.
    pub fn start(gateways: &[Gateway], servers: &[&RedisServer]) -> Self {
        let (mut leases, running, mut callers) = (Vec::new(), Arc::new(()), Vec::new());
        for (path, options, key) in LOCKS {
            for gateway in gateways.iter().cycle().take(LEASES) {
                let grant = granted(gateway, &format!("{path}?{options}&ttl=5m"));
                let token = grant.u64("fencing_token").to_string();
                wait_until("all servers have the lease", || {
                    let mut records = servers
                        .iter()
                        .map(|server| server.run::<Vec<String>>(&["HVALS", key]));
                    records.all(|holders| holders.iter().any(|holder| holder.contains(&token)))
                });
                leases.push((path, grant));
            }
            for gateway in gateways {
                let (mut client, running) = (gateway.client(), Arc::downgrade(&running));
                callers.push(thread::spawn(move || {
                    let turns = (0..).take_while(|_| running.strong_count() > 0);
                    turns
                        .filter(|_| hold_briefly(&mut client, path, options))
                        .count()
                }));
            }
        }
        Self {
            leases,
            running,
            callers,
        }
    }

    /// Extends the long leases, which must have kept their tokens. Returns their number.
    pub fn renew(&self, gateway: &Gateway) -> usize {
        for (path, grant) in &self.leases {
            // On a busy machine, the nodes may not respond in time.
            let extended = eventually("the nodes extend the lease", || {
                let response = gateway.put(&format!("{path}?ttl=5m"), grant.str("lease_id"));
                Some(response).filter(|response| response.status != 503)
            });
            assert_eq!(
                extended.ok()["fencing_token"],
                grant["fencing_token"],
                "{path}"
            );
        }
        self.leases.len()
    }

    /// Stops the short callers, and returns the number of their grants.
    pub fn stop(self) -> usize {
        drop(self.running);
        self.callers
            .into_iter()
            .map(|caller| caller.join().unwrap())
            .sum()
    }
}

/// Acquires and releases a lease. Returns whether it was granted.
fn hold_briefly(client: &mut HttpClient, path: &str, options: &str) -> bool {
    thread::sleep(PAUSE);
    let response = client.request("POST", &format!("{path}?{options}&ttl=2s"), &[]);
    let Some(grant) = response.ok().filter(|response| response.status == 200) else {
        return false;
    };
    // If the release fails, the lease expires.
    let _ = client.request("DELETE", path, &[("Lease-Id", grant.str("lease_id"))]);
    true
}
