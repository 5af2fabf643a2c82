//! Why a change cannot succeed, and what the operator can do.

use std::time::Duration;

use crate::util::duration::format;

/// The one procedure for a dead node, for every message that an operator may see on the way to it.
pub(crate) const REPLACE_DEAD_NODE: &str = "To replace a dead node, keep generation and do not run reconfigure: give the node's name the address of an empty server, and restart the gateways.";

/// The reason for refusing a change, or for undoing it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("node {node} cannot be used: {reason}")]
    Unusable { node: String, reason: String },
    #[error("the embedded node cannot be used: {0}")]
    Embedded(String),
    #[error("{0} and {1} are the same server, which would vote twice; configure each server once")]
    SameServer(String, String),
    #[error(
        "the old and the new list have more than {0} servers together; change them in several steps"
    )]
    TooManyNodes(usize),
    #[error(
        "the nodes have generation {found}, and these are other settings with generation {generation}; set generation to {}",
        found.saturating_add(1)
    )]
    Generation { found: u64, generation: u64 },
    #[error(
        "the new nodes already have these settings, and the old ones are still in use; if the new ones have never granted a lock, stop their gateways, empty them with FLUSHDB, and retry"
    )]
    BothInUse,
    #[error(
        "the nodes were set up with other nodes, another lock_prefix or another clock_jump_margin; name the file with the old settings in --from. It ignores the environment, so it must list the old nodes. To move an embedded node, start and stop its gateway first"
    )]
    UnknownSettings,
    #[error(
        "node {node} is sealed for other settings with generation {generation}; run redlockd reconfigure with those to finish that change, or with the former settings to roll it back. A rollback reaches added nodes if --from names the abandoned settings"
    )]
    OtherChange { node: String, generation: u64 },
    #[error("the nodes are sealed by a run that may still be working; to roll its change back, retry in {} s", wait.as_secs() + 1)]
    MayBeRunning { wait: Duration },
    #[error(
        "node {node} does not vote: {reason}; keep a gateway with the old settings running, and retry when redlockd doctor --wait 5m succeeds with them"
    )]
    NotVoting { node: String, reason: &'static str },
    #[error(
        "node {node} does not vote: it is empty or retired. If its former server still runs, run redlockd reconfigure --from with a file that names it. {REPLACE_DEAD_NODE} Make other changes after that"
    )]
    Empty { node: String },
    #[error(
        "no node has an older generation, so it is unknown where the locks are; run redlockd reconfigure --from with a file that names the old nodes, because it ignores the environment. To move an embedded node, start and stop its gateway first. If no lock is held anywhere, see \"Start for the first time\" in docs/how-to/nodes.md"
    )]
    NoOldNodes,
    #[error(
        "--from names no nodes, and the locks may be in two places: the embedded node has leases, and the Redis nodes belong to a cluster. If they are on Redis, list the old nodes in the file of --from. Otherwise name empty servers"
    )]
    TwoSources,
    #[error("a gateway has started with the new settings, and its quarantine has ended meanwhile")]
    QuarantineEnded,
    #[error(
        "node {node} is to be added, but a cluster uses it; name another server, or empty it with FLUSHDB if it is no longer used"
    )]
    InUse { node: String },
    #[error(
        "one of the prefixes {old:?} and {new:?} begins with the other, so their keys cannot be told apart; {}",
        if old.is_empty() || new.is_empty() { "only restarting all gateways with a higher generation can change lock_prefix to or from the empty one, and that ends all leases" } else { "change lock_prefix to an unrelated one first" }
    )]
    Prefixes { old: String, new: String },
    #[error("the clock of node {node} is {off_ms} ms off, and {} are allowed; fix its time synchronisation", format(*window))]
    ClockOff {
        node: String,
        off_ms: u64,
        window: Duration,
    },
    #[error(
        "the clock of node {node} was set back; wait until a gateway has quarantined it and it votes again, or empty it with FLUSHDB if it is to be added"
    )]
    ClockBack { node: String },
    #[error("the clock of the embedded node is {} ahead of the new nodes, so fencing tokens would fall; keep its gateway stopped, and retry after that time", format(*ahead))]
    EmbeddedAhead { ahead: Duration },
    #[error("max_ttl {} is shorter than what these locks have left: {locks}; release them, or let them run down, and retry", format(*max_ttl))]
    LongLeases { max_ttl: Duration, locks: String },
    #[error("more than {0} locks are held, too many to copy; retry when there are fewer")]
    TooManyLocks(usize),
    #[error("node {node} has a key of another program under the lock prefix{}, which cannot be moved; stop that program, and retry when its keys are gone", key.as_ref().map(|key| format!(" ({key:?})")).unwrap_or_default())]
    Foreign { node: String, key: Option<String> },
    #[error(
        "the marker of node {node} has changed meanwhile: another run or a gateway has replaced it, or the server has lost data"
    )]
    MarkerChanged { node: String },
    #[error("the command was interrupted")]
    Interrupted,
    #[error(
        "no node has these settings with generation {generation}; use the settings of the gateways that wait"
    )]
    NotThisCluster { generation: u64 },
}
