//! The rules about one node.

use std::time::Duration;

use super::finding::{finding, warning, with_reconfigure};
use super::{Diagnosis, Finding, Severity};
use crate::cluster::NodeView;
use crate::nodes::{Cause, Fault, NodeFacts, NodeState, Obstacle, Persistence};
use crate::util::duration;

/// The memory usage, in percent of `maxmemory`, at which a warning is given. At 100 % a node
/// refuses writes and cannot vote.
const NEARLY_FULL_PERCENT: u64 = 80;
/// So many keys of other programs make a list of locks need more than one request for each node.
const MANY_FOREIGN_KEYS: u64 = 64_000;
const CREDENTIALS_ADVICE: &str = "Correct the user and the password in its address, and restart the gateways, one at a time. They read addresses only at startup. If the address is right, change the node's settings instead.";

impl Diagnosis {
    pub(super) fn no_memory_limit(&self, facts: &NodeFacts) -> Option<Finding> {
        if self.hosts.is_empty() || facts.memory_percent.is_some() {
            return None;
        }
        warning(
            "no_memory_limit",
            "it has no maxmemory",
            "Its memory can grow until the system stops it. With a limit, the gateway refuses new locks before that.",
            "Set maxmemory to three quarters of the memory that the server can use.",
        )
    }

    /// Warns if `trust_persistence` is set but the node is not known to be durable. Without that
    /// setting, a node is quarantined after every restart, so losing data is harmless.
    pub(super) fn not_durable(&self, facts: &NodeFacts) -> Option<Finding> {
        let (code, problem, advice) = match facts.persistence {
            _ if !self.trusts_persistence => return None,
            Persistence::EveryChange => return None,
            Persistence::Some => (
                "not_durable",
                "it acknowledges writes before they are on disk",
                "To avoid the quarantine, set appendonly yes, appendfsync always, no-appendfsync-on-rewrite no and io-threads 1. Restart the server with them. Once GET /nodes says \"settled\": true, restart all gateways, one at a time: until then they do not trust its disk.",
            ),
            Persistence::EarlyReplies => (
                "not_durable",
                "its I/O threads can acknowledge writes before they are on disk",
                "Set io-threads 1 in its configuration. On Valkey, a user with +@admin can then run CONFIG SET io-threads 1, which needs no restart. Otherwise restart the servers cleanly and one at a time, each after redlockd doctor --wait 5m has succeeded. With fewer than three nodes, a restart stops all locks for max_ttl.",
            ),
            Persistence::FailedReplay => (
                "not_durable",
                "it skipped writes when it loaded its append-only file",
                "Do not run redis-check-aof --fix, or set aof-load-corrupt-tail-max-size. A restart causes a quarantine; these steps avoid it, but need a Redis user with +@admin. If its log says NOPERM, write \"user default off ~* &* +@all\" in its ACL file, and run ACL LOAD. The next steps erase the evidence, so first wait until GET /nodes of a running gateway says \"settled\": true. Then run BGREWRITEAOF, and once that has finished, CONFIG RESETSTAT. Without such a user or an ACL file, see docs/runbooks/RedlockdNodeDown.md.",
            ),
            Persistence::Unknown => (
                "persistence_unknown",
                "its persistence settings cannot be read",
                "Allow its user config|get.",
            ),
            Persistence::Rewriting => {
                return warning(
                    "persistence_unknown",
                    "it is rewriting its append-only file",
                    "If appendonly was just turned on, the file is incomplete, and a restart causes a quarantine.",
                    "Wait until the file is rewritten.",
                );
            }
        };
        let why = "A crash may lose locks, so it is quarantined after every restart, although trust_persistence is set.";
        warning(code, problem, why, advice)
    }

    /// Warns when a clock is off by more than half the window, before the node is refused.
    pub(super) fn clock_off(&self, node: &NodeView) -> Option<Finding> {
        let offset = Duration::from_micros(node.clock_offset_us?.unsigned_abs());
        if offset <= self.window / 2 || self.window < offset {
            return None;
        }
        warning(
            "clock_off",
            format!(
                "its clock differs from the median of the nodes by {} ms; {} ms are allowed",
                offset.as_millis(),
                self.window.as_millis()
            ),
            "Beyond that the gateway does not use the node.",
            "Fix its time synchronisation.",
        )
    }

    pub(super) fn slow(&self, node: &NodeView) -> Option<Finding> {
        let round_trip = node.status.round_trip?;
        // A call to a high-latency node may take longer than `node_timeout`.
        let longest = self.node_timeout.max(2 * self.window);
        if round_trip <= longest / 2 {
            return None;
        }
        warning(
            "slow",
            format!(
                "it took {} ms to respond; {} ms are allowed",
                round_trip.as_millis(),
                longest.as_millis()
            ),
            "Slower responses count as failures, and the attempts are undone.",
            "Reduce its network latency, or find what keeps it busy.",
        )
    }
}

pub(super) fn state(node: &NodeView) -> Option<Finding> {
    let reason = node.status.reason.as_deref();
    let reason_or = |default| reason.unwrap_or(default);
    match node.status.state {
        NodeState::Up => None,
        NodeState::Refused if node.status.cause == Some(Cause::NotExamined) => warning(
            "refused",
            reason_or("it was not examined"),
            "Whether it votes is unknown.",
            "Fix the cause, and check again.",
        ),
        NodeState::Down => warning(
            "down",
            format!("it cannot be reached: {}", reason_or("unknown reason")),
            "It does not vote, so the cluster tolerates one failure fewer.",
            "Start it, or check the network between it and the gateway. If it is gone for good, keep generation: give its name the address of an empty server, and restart the gateways.",
        ),
        NodeState::Quarantined { left } => warning(
            "quarantined",
            format!(
                "it does not vote for up to {}: {}",
                duration::rounded(left),
                reason_or("it may have lost locks")
            ),
            "Until then it does not count towards a majority.",
            "While a majority votes, it learns the locks within seconds. Otherwise see the finding no_quorum.",
        ),
        NodeState::Refused => warning(
            "refused",
            format!(
                "the gateway does not use it: {}",
                reason_or("unknown reason")
            ),
            "It does not vote, so the cluster tolerates one failure fewer.",
            match node.status.cause {
                Some(Cause::Credentials) => CREDENTIALS_ADVICE,
                _ => "Fix the cause. The node then votes again by itself.",
            },
        ),
    }
}

/// Finds problems that will stop a node that is still in use. [`state`] reports nodes that have
/// already stopped.
pub(super) fn obstacle(node: &NodeView) -> Option<Finding> {
    if !node.status.state.is_in_use() {
        return None;
    }
    match node.status.obstacle.as_ref()? {
        Obstacle::Connection(fault) => warning(
            "no_new_connection",
            format!("no new connection to it is possible: {fault}"),
            "It votes only as long as the existing connections stay open.",
            advice_for(fault, "Fix the cause before they close."),
        ),
        Obstacle::Messages(_) => None,
        Obstacle::Vote(fault) | Obstacle::Command(fault) => warning(
            "refused_command",
            format!("it refuses a command: {fault}"),
            "Requests that need it fail on this node.",
            "Fix the cause. No restart is needed.",
        ),
    }
}

/// Returns the `usual` advice, unless the node refuses the credentials.
fn advice_for(fault: &Fault, usual: &'static str) -> &'static str {
    match fault {
        Fault::Unauthenticated(_) => CREDENTIALS_ADVICE,
        _ => usual,
    }
}

pub(super) fn address_moved(node: &NodeView) -> Option<Finding> {
    warning(
        "address_moved",
        node.status.address_change?.describe(),
        "Only one server may vote for a node, and a new one has none of its locks.",
        "If this was not intended, make sure that the address always resolves to the same server.",
    )
}

pub(super) fn no_messages(node: &NodeView) -> Option<Finding> {
    let fault = node.status.link_fault.as_ref()?;
    if !node.status.state.is_in_use() {
        return None;
    }
    warning(
        "no_messages",
        format!("it does not relay messages between gateways: {fault}"),
        "If no other node does, requests that wait in another gateway may never be served.",
        advice_for(
            fault,
            "Fix the cause: its user needs &redlockd:messages, +publish and +subscribe. No restart is needed.",
        ),
    )
}

pub(super) fn too_old(facts: &NodeFacts) -> Option<Finding> {
    if !facts.is_too_old() {
        return None;
    }
    finding(
        Severity::Unsafe,
        "too_old",
        format!("it runs {}", facts.version),
        "The voting script needs 6.2, so every vote of this node fails.",
        "Use Redis 6.2 or later, or Valkey.",
    )
}

pub(super) fn foreign_keys(facts: &NodeFacts) -> Option<Finding> {
    if facts.foreign_keys < MANY_FOREIGN_KEYS {
        return None;
    }
    warning(
        "foreign_keys",
        format!(
            "its database has about {} keys of other programs",
            facts.foreign_keys
        ),
        "Each list of locks, and each repair after a node's restart, has to scan them all.",
        "Give redlockd a database of its own, as in redis://host/1. To keep the leases, put the old settings in old.toml, raise generation, and run redlockd reconfigure --from old.toml. Then restart the gateways.",
    )
}

pub(super) fn nearly_full(facts: &NodeFacts) -> Option<Finding> {
    let percent = facts.memory_percent?;
    if percent < NEARLY_FULL_PERCENT {
        return None;
    }
    warning(
        "nearly_full",
        format!("it uses {percent} % of its maxmemory"),
        "If most nodes reach 90 %, no new lock is granted. Leases can still be extended and released.",
        "Give it more memory, or store other data elsewhere.",
    )
}

pub(super) fn new_data(facts: &NodeFacts) -> Option<Finding> {
    if !facts.has_new_data {
        return None;
    }
    warning(
        "new_data",
        "its data directory is new",
        "If the gateway has run before, its earlier locks are unknown, and a held one could be granted again.",
        "If a volume is missing, stop the gateway, mount the volume, and raise generation. wait_on_new_data prevents this.",
    )
}

pub(super) fn has_replicas(facts: &NodeFacts, nodes: usize) -> Option<Finding> {
    if facts.replicas == 0 {
        return None;
    }
    let (why, advice) = if nodes >= 3 {
        (
            "A replica that is promoted at this address lacks the locks that had not reached it.",
            "Turn off automatic failover. The quorum tolerates the loss of a node.",
        )
    } else {
        (
            "Each failover stops all locks for max_ttl. After that, gateways on both sides of a network partition can grant the same lock.",
            with_reconfigure!(
                "Use three small, independent servers instead: see docs/how-to/nodes.md#sentinel-cluster-and-failover."
            ),
        )
    };
    warning(
        "has_replicas",
        format!("it has {} replicas", facts.replicas),
        why,
        advice,
    )
}
