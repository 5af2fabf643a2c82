//! The output of `redlockd reconfigure`: its plan, its progress and its outcome.

use std::time::Duration;

use serde::Serialize;

use crate::admin::reconfigure::{Failure, Outcome, Preview, Progress};
use crate::diagnosis::ONE_NODE_ADVICE;
use crate::protocol::node::Agreement;
use crate::protocol::reconfigure::{Layout, REPLACE_DEAD_NODE, Request, Unchanged};
use crate::util::duration::{self, rounded};

const RESTART: &str = "Restart all gateways with the new settings now.";

/// The result of a run, and the document that `--json` prints.
#[derive(Serialize)]
pub(super) struct Report {
    pub outcome: &'static str,
    pub exit_code: u8,
    pub message: String,
    pub plan: Option<PlanReport>,
}

#[derive(Serialize)]
pub(super) struct PlanReport {
    changes: Vec<SettingChange>,
    leases: usize,
    pause_ms: u64,
    /// How long no lock would be granted afterwards, if a majority of the nodes lost its data.
    quarantine_ms: u64,
    /// Whether the change ends a quarantine that a gateway with the new settings has begun.
    ends_quarantine: bool,
    /// Whether a restart of the only node has that price.
    #[serde(skip)]
    is_one_untrusted_node: bool,
}

#[derive(Serialize)]
struct SettingChange {
    setting: &'static str,
    from: String,
    to: String,
}

impl Report {
    pub(super) fn new(outcome: &'static str, exit_code: u8, message: impl ToString) -> Self {
        Self {
            outcome,
            exit_code,
            message: message.to_string(),
            plan: None,
        }
    }

    pub(super) fn from_result(result: Result<Outcome, Failure>) -> Self {
        match result {
            Ok(Outcome::Nothing(unchanged)) => Self::unchanged(unchanged),
            Ok(Outcome::Changed { leases, pause }) => {
                let pause = pause.as_secs_f64();
                Self::new(
                    "changed",
                    0,
                    format!("Done after {pause:.1} s. Leases kept: {leases}. {RESTART}"),
                )
            }
            Ok(Outcome::Finished) => {
                Self::new("changed", 0, format!("The change is finished. {RESTART}"))
            }
            Ok(Outcome::TakenBack) => Self::new(
                "unsealed",
                0,
                "The seals are undone. Gateways with these settings can use the nodes.",
            ),
            Err(failure @ Failure::Refused(_)) => Self::new("refused", 1, failure),
            Err(failure @ Failure::Undone(_)) => Self::new("undone", 1, failure),
            Err(failure @ Failure::Unfinished(_)) => Self::new("unfinished", 1, failure),
        }
    }

    /// Exit code 0 lets scripts go on to start gateways. They serve at once, except on new nodes
    /// and after a restore: there the operator has asked for the quarantine.
    fn unchanged(unchanged: Unchanged) -> Self {
        let succeeded = |message: &str| Self::new("unchanged", 0, message);
        match unchanged {
            Unchanged::Configured {
                quarantine: Duration::ZERO,
            } => succeeded("Nothing to do: the nodes have these settings."),
            Unchanged::Configured { quarantine } => Self::new(
                "refused",
                1,
                format!(
                    "the nodes have these settings, but are in quarantine for {}, and this run cannot end that. If servers have moved, run redlockd reconfigure --from with a file of the old settings. Otherwise wait, or follow the advice of redlockd doctor with these settings",
                    rounded(quarantine)
                ),
            ),
            Unchanged::Unreachable => Self::new(
                "refused",
                1,
                "no majority of the nodes responds; redlockd doctor with these settings says why",
            ),
            Unchanged::NoOlderNodes => succeeded(
                "Nothing to do: these are new nodes, which vote after redlockd init or after max_ttl. If they replace other nodes, start no gateway: raise generation, and name the old nodes in the file of --from.",
            ),
            Unchanged::OnlyGeneration => succeeded(&format!(
                "Nothing was changed, because only generation differs. That is for nodes that were restored from a backup: gateways that start with it end all leases, and grant no lock for max_ttl. {REPLACE_DEAD_NODE}"
            )),
        }
    }

    pub(super) fn dry_run(preview: &Preview) -> Self {
        match preview {
            Preview::TakeBack(Some(refusal)) => {
                Self::from_result(Err(Failure::Refused(refusal.clone())))
            }
            _ => Self::new(
                "planned",
                0,
                "Nothing was changed, because this is a dry run.",
            ),
        }
    }
}

impl PlanReport {
    pub(super) fn new(preview: &Preview, request: &Request) -> Option<Self> {
        let Preview::Change(summary) = preview else {
            return None;
        };
        let plan = &summary.plan;
        let (old, new) = (
            values(&plan.old, &plan.old_layout),
            values(&plan.new, &request.layout),
        );
        let change = |((setting, from), (_, to)): ((_, String), (_, String))| {
            let to = if setting == "nodes" && from == to && summary.changes_servers {
                format!("{to} (on other servers)")
            } else {
                to
            };
            (from != to).then_some(SettingChange { setting, from, to })
        };
        Some(Self {
            changes: old.into_iter().zip(new).filter_map(change).collect(),
            leases: summary.leases,
            pause_ms: summary.pause.as_millis() as u64,
            quarantine_ms: plan.new.quarantine().as_millis() as u64,
            ends_quarantine: plan.seal_by_ms.is_some(),
            is_one_untrusted_node: request.layout.names.len() == 1
                && !request.layout.trusts_persistence,
        })
    }
}

fn values(agreement: &Agreement, layout: &Layout) -> [(&'static str, String); 7] {
    let mut names = layout.names.clone();
    names.sort_unstable();
    let nodes = if names.is_empty() {
        "embedded".to_owned()
    } else {
        names.join(", ")
    };
    [
        ("generation", agreement.generation.to_string()),
        ("nodes", nodes),
        ("max_ttl", duration::format(agreement.max_ttl)),
        ("trust_persistence", layout.trusts_persistence.to_string()),
        ("lock_prefix", layout.lock_prefix.clone()),
        ("clock_window", duration::format(agreement.window)),
        (
            "clock_jump_margin",
            duration::format(layout.clock_jump_margin),
        ),
    ]
}

/// Describes what a run is about to do.
pub(super) fn describe(preview: &Preview, plan: Option<&PlanReport>) -> String {
    let Some(plan) = plan else {
        return match preview {
            Preview::TakeBack(Some(reason)) => {
                format!("An earlier run has sealed the nodes. Its change will be undone: {reason}.")
            }
            Preview::TakeBack(None) => {
                "An earlier run has left nodes sealed. The seals will be undone.".to_owned()
            }
            _ => "An earlier run has begun to commit this change. It will be finished.".to_owned(),
        };
    };
    let mut text = String::new();
    for SettingChange { setting, from, to } in &plan.changes {
        text += &format!("{setting}: {from} → {to}\n");
    }
    if plan.ends_quarantine {
        text += "Warning: this ends the quarantine that a gateway with the new settings has begun. That is wrong after a restore from a backup or a loss of data: a held lock could be granted again.\n";
    }
    let [pause, quarantine] =
        [plan.pause_ms, plan.quarantine_ms].map(|ms| rounded(Duration::from_millis(ms)));
    let price = if plan.is_one_untrusted_node {
        format!(
            "after every restart of the only node, no lock is granted for {quarantine}. {ONE_NODE_ADVICE}"
        )
    } else {
        format!(
            "if a majority of the nodes loses its data afterwards, no lock is granted for {quarantine}."
        )
    };
    text + &format!(
        "Leases that are kept: {}. Those that a connection holds end with their gateway.\n\
         Pause: about {pause}, and then until the gateways have restarted.\n\
         Price: {price}",
        plan.leases
    )
}

pub(super) fn step(progress: Progress) -> String {
    match progress {
        Progress::Sealing => "sealing the nodes".into(),
        Progress::Waiting(wait) => format!(
            "waiting {:.1} s for requests in flight to expire",
            wait.as_secs_f64()
        ),
        Progress::Copying => "copying the locks".into(),
        Progress::Committing => "committing".into(),
        Progress::Undoing => "undoing the seals".into(),
        Progress::Following => {
            "a marker has changed: waiting for the outcome of any other run".into()
        }
    }
}
