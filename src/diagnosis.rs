//! Rules that find weak or unsafe nodes and settings, for `redlockd doctor`, `GET /nodes` and the
//! metrics.

use std::cmp::Reverse;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::watch;
use utoipa::ToSchema;

use crate::duration;
use crate::engine::NodeView;
use crate::nodes::{Cause, NameRule, NodeFacts, NodeState, Obstacle, Persistence};
use crate::protocol::Quorum;
use crate::tls::trust::ClientVerifier;
use crate::warning::Warning;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The guarantees hold, but with less redundancy.
    Warning,
    /// A guarantee may be broken, or no lock can be acquired.
    Unsafe,
}

impl Severity {
    /// Returns the name used in metrics and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Unsafe => "unsafe",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, ToSchema)]
#[schema(as = Finding)]
pub struct Finding {
    /// `warning`: the guarantees hold, but with less redundancy. `unsafe`: a guarantee may be broken, or no lock can be acquired.
    #[schema(value_type = String, example = "warning")]
    pub severity: Severity,
    /// A stable code for programs.
    #[schema(example = "one_host")]
    pub code: &'static str,
    /// The affected node. Missing if the finding concerns all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// What is wrong.
    #[schema(example = "2 of 3 nodes are on 10.0.0.7")]
    pub problem: String,
    /// The consequence for locks.
    #[schema(example = "They fail together, so they are no more than one node.")]
    pub why: &'static str,
    /// What to do.
    #[schema(example = "Put each on a machine of its own.")]
    pub advice: &'static str,
    /// The command that the advice names, with the settings that it needs and without passwords.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(
        nullable = false,
        example = "redlockd init --config=/etc/redlockd/redlockd.toml"
    )]
    pub command: Option<String>,
}

/// The settings that a command needs to act on the same nodes. They contain no password.
#[derive(Clone, Debug, Default)]
pub struct NodeCommands {
    pub(crate) options: String,
    /// Whether the nodes must come from the environment, because they have passwords.
    pub(crate) needs_variable: bool,
}

impl NodeCommands {
    /// Returns the line for a shell that runs `redlockd` with these arguments.
    fn line(&self, arguments: &str) -> String {
        // Without the variable, the shell stops. The command would act on the embedded node.
        let variable = match self.needs_variable {
            true => "REDLOCKD_NODES=${REDLOCKD_NODES:?} ",
            false => "",
        };
        format!("{variable}redlockd {arguments}{}", self.options)
    }
}

impl Finding {
    pub(crate) fn of_warning(warning: Warning) -> Self {
        Self {
            severity: Severity::Warning,
            code: warning.code,
            node: None,
            problem: warning.problem,
            why: warning.why,
            advice: warning.advice,
            command: None,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(node) = &self.node {
            write!(f, "{node}: ")?;
        }
        write!(f, "{}. {} {}", self.problem, self.why, self.advice)?;
        self.command
            .iter()
            .try_for_each(|command| write!(f, " Run: {command}"))
    }
}

/// The settings that the rules need.
#[derive(Clone, Debug)]
pub struct Diagnosis {
    /// The maximum allowed difference between the clocks of the nodes.
    pub window: Duration,
    pub node_timeout: Duration,
    /// The setting `trust_persistence`.
    pub trusts_persistence: bool,
    pub max_ttl: Duration,
    /// The hosts of the nodes, in the order of the configuration. Empty for the embedded node.
    pub hosts: Vec<String>,
    pub names: Arc<NameRule>,
    pub commands: NodeCommands,
    /// The current verifier of client certificates, with its CAs, if clients must present one.
    pub clients: Option<watch::Sender<Arc<ClientVerifier>>>,
}

/// The memory usage, in percent of `maxmemory`, at which a warning is given. At 100 % a node
/// refuses writes and cannot vote.
const NEARLY_FULL_PERCENT: u64 = 80;
/// So many keys of other programs make a list of locks need more than one request for each node.
const MANY_FOREIGN_KEYS: u64 = 64_000;
/// The `max_ttl` above which a quarantine of all nodes is too long to wait out.
const LONG_TTL: Duration = Duration::from_secs(3600);
/// How the only Redis node can vote right after a restart.
pub(crate) const ONE_NODE_ADVICE: &str = "To make that about a second, run Redis with appendonly yes and appendfsync always, and set trust_persistence.";
/// What a response without a quorum says to callers, who must not see the settings.
pub(crate) const PAUSE_ADVICE: &str = "An operator can end that: with redlockd reconfigure after a change of settings (with --from if servers have moved), with redlockd init on a first installation, or else, at a risk, with redlockd init --give-up-leases. The gateway's log says which applies.";
/// The advice for unused nodes in a later generation. It offers nothing that gives up leases.
const MOVED_ADVICE: &str = "If servers have moved, run redlockd reconfigure --from with a file of the old settings now, before old and new gateways both grant locks. It ends the quarantine and keeps the leases. That is wrong after a restore from a backup or a loss of data: then wait, or see \"A majority is gone\" in docs/how-to/change-nodes.md.";

impl Diagnosis {
    /// Applies all rules. The worst findings come first.
    pub fn findings(&self, nodes: &[NodeView]) -> Vec<Finding> {
        let cluster_rules = [
            unfinished_change(nodes),
            self.no_quorum(nodes),
            self.long_quarantine(),
            self.one_node(nodes),
            even_nodes(nodes),
            self.one_host(),
            same_server(nodes),
            self.names_not_folded(),
            self.expired_authority(),
        ];
        let mut findings: Vec<_> = cluster_rules.into_iter().flatten().collect();
        if let Some(clients) = &self.clients {
            let warnings = clients.borrow().trust.warnings.clone();
            findings.extend(warnings.into_iter().map(Finding::of_warning));
        }
        for node in nodes {
            let facts = node.status.facts.as_ref();
            let node_rules = [
                state(node),
                obstacle(node),
                address_moved(node),
                no_messages(node),
                facts.and_then(too_old),
                facts.and_then(nearly_full),
                facts.and_then(|facts| self.no_memory_limit(facts)),
                facts.and_then(|facts| has_replicas(facts, nodes.len())),
                facts.and_then(foreign_keys),
                facts.and_then(new_data),
                facts.and_then(|facts| self.not_durable(facts)),
                self.clock_off(node),
                self.slow(node),
            ];
            findings.extend(node_rules.into_iter().flatten().map(|finding| Finding {
                node: Some(node.name.to_string()),
                ..finding
            }));
        }
        findings.sort_by_key(|finding| Reverse(finding.severity));
        findings
    }

    /// Finds that too few nodes vote. If they are in quarantine, gives the command that ends it.
    pub(crate) fn no_quorum(&self, nodes: &[NodeView]) -> Option<Finding> {
        let required = Quorum::of(nodes.len()).required();
        let is_voting = |node: &&NodeView| node.status.state == NodeState::Up;
        let voting = nodes.iter().filter(is_voting).count();
        if voting >= required {
            return None;
        }
        let pause = NodeView::pause(nodes).map(|pause| format!("; {pause}"));
        let count = |cause| {
            nodes
                .iter()
                .filter(|node| node.status.cause == Some(cause))
                .count()
        };
        let (unused, early) = (count(Cause::Unused), count(Cause::EarlyGateway));
        let in_use = nodes
            .iter()
            .filter(|node| node.status.state.is_in_use())
            .count();
        let (advice, command) = match pause {
            None => ("See the findings about each node.", None),
            Some(_) if self.may_have_moved(nodes) => {
                // Without `--from`, the command refuses unless servers were only added.
                let may_be_added = early > 0 && unused + early == in_use;
                (MOVED_ADVICE, may_be_added.then_some("reconfigure"))
            }
            Some(_) if unused == in_use => (
                "No node remembers a vote. If these servers never granted a lock, and no caller holds one on other nodes, they need not wait.",
                Some("init"),
            ),
            Some(_) if unused + early == in_use => (
                "A gateway with new settings has started before the change. Making the change ends the quarantine and keeps the leases. That is wrong after a restore from a backup or a loss of data: then wait, or a lock can be granted twice.",
                Some("reconfigure"),
            ),
            Some(_) => (
                "Locks resume by themselves after that time. To resume now, first stop all running jobs, or a lock can be granted twice. On an embedded node, also stop the gateway.",
                Some("init --give-up-leases"),
            ),
        };
        let problem = format!(
            "{voting} of {} nodes vote, and {required} are required{}",
            nodes.len(),
            pause.unwrap_or_default()
        );
        let why = "No lock can be acquired.";
        Some(Finding {
            command: command.map(|name| self.commands.line(name)),
            ..finding(Severity::Unsafe, "no_quorum", problem, why, advice)?
        })
    }

    /// Returns whether the locks may be on other servers. Markers cannot tell that from a loss of data.
    fn may_have_moved(&self, nodes: &[NodeView]) -> bool {
        let has_unused = nodes
            .iter()
            .any(|node| node.status.cause == Some(Cause::Unused));
        has_unused && self.names.generation() > 1 && !self.hosts.is_empty()
    }

    /// Returns the advice about a quarantine for callers, who must not see the settings.
    pub(crate) fn public_advice(&self, nodes: &[NodeView]) -> &'static str {
        if self.may_have_moved(nodes) {
            MOVED_ADVICE
        } else {
            PAUSE_ADVICE
        }
    }

    fn one_node(&self, nodes: &[NodeView]) -> Option<Finding> {
        let (problem, why) = match (nodes.len(), self.hosts.is_empty()) {
            (1, true) => (
                "locks are kept on one embedded node",
                "They survive a restart, but not the loss of this machine.",
            ),
            (1, false) if !self.trusts_persistence => {
                let max_ttl = duration::format(self.max_ttl);
                let problem = format!(
                    "there is only one node, and each restart of it stops all locks for max_ttl, {max_ttl}"
                );
                let why = "It has no other node from which to learn its locks.";
                return warning("one_node", problem, why, ONE_NODE_ADVICE);
            }
            (1, false) => (
                "there is only one node",
                "While it is down, no lock can be acquired.",
            ),
            _ => return None,
        };
        let advice = "Use three or five independent Redis or Valkey servers.";
        warning("one_node", problem, why, advice)
    }

    /// Finds a host that runs a majority of the nodes.
    fn one_host(&self) -> Option<Finding> {
        let nodes_on = |host: &str| {
            let others = self.hosts.iter();
            others.filter(|other| is_same_host(other, host)).count()
        };
        let host = self.hosts.iter().max_by_key(|host| nodes_on(host))?;
        let (nodes, together) = (self.hosts.len(), nodes_on(host));
        if together < 2 || together < Quorum::of(nodes).required() {
            return None;
        }
        warning(
            "one_host",
            format!("{together} of {nodes} nodes are on {host}"),
            "They fail together, and the majority with them.",
            "Run each node on its own machine.",
        )
    }

    fn long_quarantine(&self) -> Option<Finding> {
        if self.max_ttl <= LONG_TTL || self.trusts_persistence || self.hosts.is_empty() {
            return None;
        }
        warning(
            "long_quarantine",
            format!(
                "max_ttl is {}, and trust_persistence is off",
                duration::format(self.max_ttl)
            ),
            "If a majority of the nodes restarts at once, no lock is granted for that long.",
            "Let the nodes write every change to disk, and set trust_persistence.",
        )
    }

    fn expired_authority(&self) -> Option<Finding> {
        let verifier = self.clients.as_ref()?.borrow();
        let (name, end) = verifier.trust.expired().next()?;
        let end = humantime::format_rfc3339_seconds(end);
        warning(
            "client_ca_expired",
            format!("the CA certificate {name:?} in tls_client_ca_file expired at {end}"),
            "The gateway still accepts certificates of this CA. Other programs refuse them.",
            "Give the clients certificates of a new CA, and remove the old one from the file.",
        )
    }

    fn names_not_folded(&self) -> Option<Finding> {
        if self.names.folds() != Some(false) {
            return None;
        }
        warning(
            "names_not_folded",
            "names that look the same can be different locks",
            "These nodes were first used by a version without Unicode normalization. Two callers that encode é differently can both get the lock.",
            "Once all gateways are upgraded, raise generation on all gateways.",
        )
    }

    fn no_memory_limit(&self, facts: &NodeFacts) -> Option<Finding> {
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
    fn not_durable(&self, facts: &NodeFacts) -> Option<Finding> {
        let (code, problem, advice) = match facts.persistence {
            _ if !self.trusts_persistence => return None,
            Persistence::EveryChange => return None,
            Persistence::Some => (
                "not_durable",
                "it acknowledges writes before they are on disk",
                "To avoid the quarantine, set appendonly yes, appendfsync always and no-appendfsync-on-rewrite no.",
            ),
            Persistence::Unknown => (
                "persistence_unknown",
                "its persistence settings cannot be read",
                "Allow its user config|get, or wait until the AOF is rewritten.",
            ),
        };
        let why = "A crash may lose locks, so it is quarantined after every restart, although trust_persistence is set.";
        warning(code, problem, why, advice)
    }

    /// Warns when a clock is off by more than half the window, before the node is refused.
    fn clock_off(&self, node: &NodeView) -> Option<Finding> {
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

    fn slow(&self, node: &NodeView) -> Option<Finding> {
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

fn finding(
    severity: Severity,
    code: &'static str,
    problem: impl Into<String>,
    why: &'static str,
    advice: &'static str,
) -> Option<Finding> {
    Some(Finding {
        severity,
        code,
        node: None,
        problem: problem.into(),
        why,
        advice,
        command: None,
    })
}

fn warning(
    code: &'static str,
    problem: impl Into<String>,
    why: &'static str,
    advice: &'static str,
) -> Option<Finding> {
    finding(Severity::Warning, code, problem, why, advice)
}

fn unfinished_change(nodes: &[NodeView]) -> Option<Finding> {
    if !nodes
        .iter()
        .any(|node| node.status.cause == Some(Cause::Sealed))
    {
        return None;
    }
    finding(
        Severity::Unsafe,
        "unfinished_change",
        "redlockd reconfigure has sealed nodes, and has not finished",
        "Sealed nodes do not vote.",
        "If the command is no longer running, run it again with the same options. It finishes or undoes the change.",
    )
}

fn even_nodes(nodes: &[NodeView]) -> Option<Finding> {
    if nodes.is_empty() || !nodes.len().is_multiple_of(2) {
        return None;
    }
    warning(
        "even_nodes",
        format!("{} is an even number of nodes", nodes.len()),
        "It tolerates no more failures than one node fewer.",
        "Use three or five nodes.",
    )
}

fn is_same_host(one: &str, other: &str) -> bool {
    let is_loopback = |host: &str| {
        let address = host.parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    };
    one == other || is_loopback(one) && is_loopback(other)
}

/// Finds two nodes with the same run id, which means that they are the same server.
fn same_server(nodes: &[NodeView]) -> Option<Finding> {
    let run_id = |node: &NodeView| {
        let facts = node.status.facts.as_ref()?;
        Some(facts.run_id.clone()).filter(|id| !id.is_empty())
    };
    let (first, second) = nodes.iter().enumerate().find_map(|(index, node)| {
        let id = run_id(node)?;
        let mut earlier = nodes[..index].iter();
        let twin = earlier.find(|earlier| run_id(earlier).as_ref() == Some(&id))?;
        Some((twin, node))
    })?;
    finding(
        Severity::Unsafe,
        "same_server",
        format!("{} and {} are the same server", first.name, second.name),
        "It votes twice, so two majorities may have no server in common.",
        "Configure each server once.",
    )
}

fn state(node: &NodeView) -> Option<Finding> {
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
            "Fix the cause. The node then votes again by itself.",
        ),
    }
}

/// Finds problems that will stop a node that is still in use. [`state`] reports nodes that have
/// already stopped.
fn obstacle(node: &NodeView) -> Option<Finding> {
    if !node.status.state.is_in_use() {
        return None;
    }
    match node.status.obstacle.as_ref()? {
        Obstacle::Connection(fault) => warning(
            "no_new_connection",
            format!("no new connection to it is possible: {fault}"),
            "It votes only as long as the existing connections stay open.",
            "Fix the cause before they close.",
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

fn address_moved(node: &NodeView) -> Option<Finding> {
    warning(
        "address_moved",
        node.status.address_change?.describe(),
        "Only one server may vote for a node, and a new one has none of its locks.",
        "If this was not intended, make sure that the address always resolves to the same server.",
    )
}

fn no_messages(node: &NodeView) -> Option<Finding> {
    let fault = node.status.link_fault.as_ref()?;
    if !node.status.state.is_in_use() {
        return None;
    }
    warning(
        "no_messages",
        format!("it does not relay messages between gateways: {fault}"),
        "If no other node does, requests that wait in another gateway notice a release up to a second later.",
        "Fix the cause. No restart is needed.",
    )
}

fn too_old(facts: &NodeFacts) -> Option<Finding> {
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

fn foreign_keys(facts: &NodeFacts) -> Option<Finding> {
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

fn nearly_full(facts: &NodeFacts) -> Option<Finding> {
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

fn new_data(facts: &NodeFacts) -> Option<Finding> {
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

fn has_replicas(facts: &NodeFacts, nodes: usize) -> Option<Finding> {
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
            "Use three small, independent servers instead: see docs/how-to/nodes.md#sentinel-cluster-and-failover.",
        )
    };
    warning(
        "has_replicas",
        format!("it has {} replicas", facts.replicas),
        why,
        advice,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::{Fault, NodeStatus};
    use crate::protocol::NodeName;
    use crate::protocol::node::{Agreement, ClusterHash};

    fn node(name: &str) -> NodeView {
        let facts = NodeFacts {
            version: "Redis 7.0.15".into(),
            run_id: name.into(),
            mode: "standalone".into(),
            role: "master".into(),
            eviction: "noeviction".into(),
            persistence: Persistence::EveryChange,
            replicas: 0,
            evicted: 0,
            followed: None,
            memory_percent: Some(10),
            has_new_data: false,
            foreign_keys: 0,
        };
        let status = NodeStatus {
            cause: None,
            state: NodeState::Up,
            reason: None,
            round_trip: Some(Duration::from_millis(1)),
            facts: Some(facts),
            obstacle: None,
            link_fault: None,
            is_complete: true,
            address_change: None,
        };
        NodeView {
            name: NodeName::new(name).unwrap(),
            status,
            clock_offset_us: Some(-1000),
        }
    }

    fn nodes<const N: usize>(names: [&str; N]) -> Vec<NodeView> {
        names.map(node).into()
    }

    fn diagnosis(hosts: &[&str]) -> Diagnosis {
        Diagnosis {
            commands: NodeCommands::default(),
            max_ttl: Duration::from_secs(300),
            window: Duration::from_millis(500),
            node_timeout: Duration::from_millis(100),
            trusts_persistence: true,
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            names: names(true),
            clients: None,
        }
    }

    fn names(folds: bool) -> Arc<NameRule> {
        let agreement = Agreement {
            generation: 1,
            max_ttl: Duration::from_secs(60),
            window: Duration::from_millis(500),
            cluster: ClusterHash::of(HOSTS.iter().copied(), ""),
        };
        Arc::new(NameRule::decided(agreement, folds))
    }

    const HOSTS: &[&str] = &["a", "b", "c"];

    fn codes(diagnosis: &Diagnosis, nodes: &[NodeView]) -> Vec<&'static str> {
        let findings = diagnosis.findings(nodes).into_iter();
        findings.map(|finding| finding.code).collect()
    }

    #[test]
    fn three_healthy_nodes_have_no_findings() {
        assert_eq!(diagnosis(HOSTS).findings(&nodes(["a", "b", "c"])), []);
    }

    #[test]
    fn a_finding_about_a_node_has_its_name() {
        use Severity::{Unsafe, Warning};
        let quarantined = NodeState::Quarantined {
            left: Duration::from_secs(3),
        };
        let check = |change: &dyn Fn(&mut NodeView), expected: Option<(Severity, &str)>| {
            let mut nodes = nodes(["a", "b", "c"]);
            change(&mut nodes[0]);
            let findings = diagnosis(HOSTS).findings(&nodes);
            let found = findings.first().map(|found| (found.severity, found.code));
            assert_eq!(found, expected);
            assert!(findings.len() <= 1);
            let name = Some(nodes[0].name.to_string());
            assert!(findings.iter().all(|found| found.node == name));
        };
        let check_state = |state: NodeState, expected| {
            check(&|node| node.status.state = state.clone(), Some(expected));
        };
        check_state(NodeState::Down, (Warning, "down"));
        check_state(quarantined, (Warning, "quarantined"));
        check_state(NodeState::Refused, (Warning, "refused"));
        let check_facts = |change: fn(&mut NodeFacts), expected| {
            check(
                &|node| change(node.status.facts.as_mut().unwrap()),
                expected,
            );
        };
        let old = Some((Unsafe, "too_old"));
        check_facts(|facts| facts.version = "Redis 6.0.16".into(), old);
        check_facts(|facts| facts.version = "Redis 6.2.0".into(), None);
        check_facts(|facts| facts.version = "Valkey 9.1.2".into(), None);
        let full = Some((Warning, "nearly_full"));
        check_facts(|facts| facts.memory_percent = Some(80), full);
        let unlimited = Some((Warning, "no_memory_limit"));
        check_facts(|facts| facts.memory_percent = None, unlimited);
        let not_durable = Some((Warning, "not_durable"));
        check_facts(|facts| facts.persistence = Persistence::Some, not_durable);
        let unknown = Some((Warning, "persistence_unknown"));
        check_facts(|facts| facts.persistence = Persistence::Unknown, unknown);
        let replicas = Some((Warning, "has_replicas"));
        check_facts(|facts| facts.replicas = 1, replicas);
        check(&|node| node.clock_offset_us = Some(250_000), None);
        let clock_off = Some((Warning, "clock_off"));
        check(&|node| node.clock_offset_us = Some(-250_001), clock_off);
        let round_trip = Some(Duration::from_millis(501));
        let slow = Some((Warning, "slow"));
        check(&|node| node.status.round_trip = round_trip, slow);
        let fault = || Fault::Refused("no".into());
        for (obstacle, code) in [
            (Obstacle::Connection(fault()), "no_new_connection"),
            (Obstacle::Vote(fault()), "refused_command"),
            (Obstacle::Command(fault()), "refused_command"),
        ] {
            let expected = Some((Warning, code));
            check(
                &|node| node.status.obstacle = Some(obstacle.clone()),
                expected,
            );
        }
        let no_messages = Some((Warning, "no_messages"));
        check(&|node| node.status.link_fault = Some(fault()), no_messages);
    }

    #[test]
    fn findings_about_all_nodes_are_found() {
        let check = |hosts: &[&str], expected: &[&str]| {
            let names = ["a", "b", "c", "d", "e"];
            let names = &names[..hosts.len().max(1)];
            let nodes: Vec<_> = names.iter().copied().map(node).collect();
            assert_eq!(codes(&diagnosis(hosts), &nodes), expected, "{hosts:?}");
        };
        check(&["localhost", "127.0.0.1", "::1"], &["one_host"]);
        check(&["a", "localhost", "127.0.0.1"], &["one_host"]);
        check(&["a", "a", "b", "c", "d"], &[]);
        check(&["a"], &["one_node"]);
        check(&[], &["one_node"]);
        check(&["a", "b"], &["even_nodes"]);
        let mut diagnosis = diagnosis(HOSTS);
        let mut nodes = nodes(["a", "b", "c"]);
        diagnosis.names = names(false);
        assert_eq!(codes(&diagnosis, &nodes), ["names_not_folded"]);
        diagnosis.names = names(true);
        nodes[1].status.facts.as_mut().unwrap().run_id = "a".into();
        assert_eq!(codes(&diagnosis, &nodes), ["same_server"]);
    }

    #[test]
    fn only_three_nodes_tolerate_the_loss_of_one_with_replicas() {
        let facts = NodeFacts {
            replicas: 1,
            ..NodeFacts::default()
        };
        let tolerates = |nodes| {
            has_replicas(&facts, nodes)
                .unwrap()
                .advice
                .contains("tolerates")
        };
        assert_eq!([1, 2, 3].map(tolerates), [false, false, true]);
    }

    #[test]
    fn the_worst_finding_comes_first() {
        let mut nodes = nodes(["a", "b", "c"]);
        nodes[0].status.state = NodeState::Down;
        nodes[1].status.state = NodeState::Down;
        let codes = codes(&diagnosis(HOSTS), &nodes);
        assert_eq!(codes, ["no_quorum", "down", "down"]);
    }
}
