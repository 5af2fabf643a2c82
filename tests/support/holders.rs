//! Three holders of the shared lock or the semaphore `k`.

use std::process::Command;

use super::{Gateway, HttpResponse, granted, redlockd};

pub const SLOTS: &str = "/semaphores/k?limit=3";
pub const READERS: &str = "/locks/k?mode=shared";

pub struct Holders {
    pub path: &'static str,
    leases: [HttpResponse; 3],
}

impl Holders {
    /// Acquires [`SLOTS`] or [`READERS`] for the owners `worker-0` to `worker-2`.
    pub fn acquire(gateway: &Gateway, kind: &'static str) -> Self {
        Self {
            path: kind.split_once('?').unwrap().0,
            leases: [0, 1, 2]
                .map(|index| granted(gateway, &format!("{kind}&ttl=1m&owner=worker-{index}"))),
        }
    }

    pub fn token(&self, index: usize) -> u64 {
        self.leases[index].u64("fencing_token")
    }

    pub fn id(&self, index: usize) -> &str {
        self.leases[index].str("lease_id")
    }

    pub fn extend(&self, gateway: &Gateway, index: usize) -> HttpResponse {
        gateway.put(&format!("{}?ttl=1m", self.path), self.id(index))
    }

    /// Returns the command that removes the holder of a token.
    pub fn removal(&self, gateway: &Gateway, token: u64) -> Command {
        let mut command = redlockd(gateway.directory());
        command.args([
            "release",
            "k",
            "--force",
            "--reason=dead",
            "--server",
            &gateway.url(),
        ]);
        command.args(SLOTS.starts_with(self.path).then_some("--semaphore"));
        command.arg(format!("--fencing-token={token}"));
        command
    }

    /// Asserts that these holders can renew, and are not asked to leave.
    pub fn assert_undisturbed(&self, gateway: &Gateway, indices: &[usize]) {
        for &index in indices {
            assert!(self.extend(gateway, index).ok()["release_requested"].is_null());
        }
    }
}
