//! Leases of all kinds, which must survive a change.

use std::cell::Cell;

use crate::support::cluster::decided;
use crate::support::{Gateway, HttpResponse, RedisServer, granted, record_on, wait_until};

/// The request target of each valid lease, and the options of its acquire.
const LEASES: [(&str, &str); 6] = [
    ("/locks/exclusive?", "owner=ada&metadata%5Bjob%5D=42"),
    ("/locks/shared?", "mode=shared"),
    ("/locks/shared?", "mode=shared"),
    ("/semaphores/pool?", "limit=2"),
    ("/semaphores/pool?", "limit=2"),
    ("/locks?key=left&key=right&", "owner=grace"),
];
/// The locks that are held or reserved.
const LOCKS: [&str; 6] = [
    "exclusive",
    "shared",
    "left",
    "right",
    "min_hold",
    "lock_delay",
];

/// Six valid leases, one that was released within its `min_hold`, and one that expires after a
/// second with a `lock_delay`. All block their locks for three minutes.
pub struct Held {
    /// The grants of [`LEASES`].
    grants: Vec<HttpResponse>,
    released: HttpResponse,
    latest_token: Cell<u64>,
}

impl Held {
    /// Acquires the leases, and waits until each of `servers` has them.
    pub fn acquire(gateway: &Gateway, servers: &[RedisServer]) -> Self {
        let grants = LEASES
            .iter()
            .map(|(target, options)| granted(gateway, &format!("{target}{options}&ttl=3m")))
            .collect();
        let released = granted(gateway, "/locks/min_hold?min_hold=3m&ttl=3m");
        let latest = granted(gateway, "/locks/lock_delay?lock_delay=3m&ttl=1s");
        wait_until("every server has every lease", || {
            servers.iter().all(has_all_leases)
        });
        // A lease that is released earlier is not copied to the remaining servers.
        decided(|| gateway.delete("/locks/min_hold", released.str("lease_id"))).ok();
        Self {
            grants,
            released,
            latest_token: latest.u64("fencing_token").into(),
        }
    }

    /// Checks that every lease blocks rivals and has its token and labels, and that a new grant has
    /// a higher token than all earlier ones.
    pub fn assert_kept(&self, gateway: &Gateway) {
        for lock in LOCKS {
            decided(|| gateway.post(&format!("/locks/{lock}"))).assert_problem(423, "locked");
        }
        let rival = decided(|| gateway.post("/semaphores/pool?limit=2"));
        assert_eq!(rival.status, 423, "{rival:?}");

        for ((target, _), grant) in LEASES.iter().zip(&self.grants) {
            let target = format!("{target}ttl=1m");
            let extended = decided(|| gateway.put(&target, grant.str("lease_id"))).ok();
            assert_eq!(
                extended["fencing_token"], grant["fencing_token"],
                "{target}"
            );
        }
        decided(|| gateway.put("/locks/min_hold", self.released.str("lease_id")))
            .assert_problem(410, "lease_expired");
        let shown = decided(|| gateway.get("/locks/exclusive")).ok();
        assert_eq!(shown["holder"]["owner"], "ada", "{shown:?}");
        assert_eq!(shown["holder"]["metadata"]["job"], "42", "{shown:?}");

        let next = granted(gateway, "/locks/next?ttl=2s");
        let token = next.u64("fencing_token");
        assert!(self.latest_token.replace(token) < token);
        decided(|| gateway.delete("/locks/next", next.str("lease_id"))).ok();
    }

    /// Checks that an old gateway grants nothing, and acknowledges no extend and no release. It
    /// retries the release in the background, so its nodes must never accept it again.
    pub fn assert_refused_by(&self, old: &Gateway) {
        let lease_id = self.grants[0].str("lease_id");
        for response in [
            old.post("/locks/free"),
            old.put("/locks/exclusive", lease_id),
            old.delete("/locks/exclusive", lease_id),
        ] {
            response.assert_problem(503, "no_quorum");
        }
    }

    /// Releases the valid leases, and checks that their locks become free.
    pub fn release(self, gateway: &Gateway) {
        for ((target, _), grant) in LEASES.iter().zip(&self.grants) {
            let target = target.trim_end_matches(['?', '&']);
            decided(|| gateway.delete(target, grant.str("lease_id"))).ok();
        }
        granted(
            gateway,
            "/locks?key=exclusive&key=shared&key=left&key=right",
        );
        granted(gateway, "/semaphores/pool?limit=2");
    }
}

fn has_all_leases(server: &RedisServer) -> bool {
    let holders = |lock: &str| server.run::<usize>(&["HLEN", &format!("redlockd:holders:{lock}")]);
    LOCKS.iter().all(|lock| record_on(server, lock).is_some())
        && holders("shared") == 2
        && holders("redlockd:semaphore:pool") == 2
}
