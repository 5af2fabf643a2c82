//! The rule that too few nodes vote, and the advice on how to end a quarantine.

use super::finding::finding;
use super::{Diagnosis, Finding, Severity};
use crate::cluster::NodeView;
use crate::nodes::{Cause, NodeState};
use crate::protocol::Quorum;

/// What a response without a quorum says to callers, who must not see the settings.
pub(crate) const PAUSE_ADVICE: &str = "An operator can end that: with redlockd init on a first installation, with redlockd reconfigure after a change of settings (with --from if servers have moved), or else, at a risk, with redlockd init --give-up-leases. The gateway's log says which applies.";
/// The advice for unused nodes in a later generation. It offers nothing that gives up leases.
const MOVED_ADVICE: &str = "If servers have moved, run redlockd reconfigure --from with a file of the old settings now, before old and new gateways both grant locks. It ends the quarantine and keeps the leases. That is wrong after a restore from a backup or a loss of data: then wait, or see \"A majority is gone\" in docs/how-to/change-nodes.md. For a new cluster, see \"Start for the first time\" in nodes.md.";
const SEE_NODES: &str = "See the findings about each node.";

/// The settings that a command needs to act on the same nodes. They contain no password.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeCommands {
    pub(crate) options: String,
    /// Whether the nodes must come from the environment, because they have passwords.
    pub(crate) needs_variable: bool,
}

impl NodeCommands {
    /// Returns the line for a shell that runs `redlockd` with these arguments.
    fn line(&self, arguments: &str) -> String {
        // Without the variable, the shell stops. The command would act on the embedded node.
        let variable = if self.needs_variable {
            "REDLOCKD_NODES=${REDLOCKD_NODES:?} "
        } else {
            ""
        };
        format!("{variable}redlockd {arguments}{}", self.options)
    }
}

impl Diagnosis {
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
        let is_refused = |node: &NodeView| node.status.state == NodeState::Refused;
        let (advice, command) = match pause {
            _ if let Some(conflict) = self.other_settings(nodes) => (conflict.advice, None),
            None => (SEE_NODES, None),
            Some(_) if self.may_have_moved(nodes) => {
                // Without `--from`, the command refuses unless servers were only added.
                let may_be_added = early > 0 && unused + early == in_use;
                (MOVED_ADVICE, may_be_added.then_some("reconfigure"))
            }
            // A refused node may have granted locks, so the cluster is not known to be new.
            Some(_) if unused == in_use && nodes.iter().any(is_refused) => (SEE_NODES, None),
            Some(_) if unused == in_use => (
                "These servers are new or have lost their data. If they never granted a lock, and no caller holds one on other nodes, they need not wait.",
                Some("init"),
            ),
            Some(_) if unused + early == in_use => (
                "A gateway with new settings has started before the change. Make it now, with --from if nodes were removed, before old and new gateways both grant locks. It ends the quarantine and keeps the leases. That is wrong after a restore from a backup or a loss of data: then wait, or a lock can be granted twice.",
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
}
