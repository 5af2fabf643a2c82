//! What a rule has found.

use std::fmt;

use serde::Serialize;
use utoipa::ToSchema;

use crate::util::warning::Warning;

/// Completes the advice to change the list of nodes or another shared setting. A gateway that is
/// merely restarted with such a change grants no locks.
macro_rules! with_reconfigure {
    ($advice:literal) => {
        concat!(
            $advice,
            " If the nodes are in use, that change needs a higher generation and redlockd reconfigure."
        )
    };
}
pub(crate) use with_reconfigure;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// The guarantees hold, but with less redundancy.
    Warning,
    /// A guarantee may be broken, or no lock can be acquired.
    Unsafe,
}

impl Severity {
    /// Returns the name used in metrics and in JSON.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Unsafe => "unsafe",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, ToSchema)]
#[schema(as = Finding)]
pub(crate) struct Finding {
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

pub(super) fn finding(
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

pub(super) fn warning(
    code: &'static str,
    problem: impl Into<String>,
    why: &'static str,
    advice: &'static str,
) -> Option<Finding> {
    finding(Severity::Warning, code, problem, why, advice)
}
