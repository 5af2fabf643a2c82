//! Where a value comes from, and the errors that name that place.

use std::fmt;
use std::path::PathBuf;

/// The raw value of a setting, or the values of a list, and its origin.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub texts: Vec<String>,
    pub origin: Origin,
}

/// Where a value comes from. The greater origin takes precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    Default,
    File(PathBuf),
    Environment,
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("the defaults"),
            Self::File(path) => path.display().fmt(f),
            Self::Environment => f.write_str("the environment"),
            Self::Flag => f.write_str("a flag"),
        }
    }
}

/// An error in the settings. Never contains a password or token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{name}: {problem} (from {origin})")]
    Setting {
        name: String,
        problem: String,
        origin: Origin,
    },
    #[error(
        "{0} is set in the environment, but there is no such setting; {advice}", advice = if names_nodes(.0) { "name the nodes in REDLOCKD_NODES or with --node" } else { "redlockd --help lists them" }
    )]
    UnknownVariable(String),
    #[error("cannot read the configuration file {path}: {problem}", path = .path.display())]
    File { path: PathBuf, problem: String },
}

/// Returns whether an unknown option or variable is probably meant to name a Redis server.
pub(crate) fn names_nodes(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["redis", "valkey"].iter().any(|word| name.contains(word)) || name.ends_with("_node")
}
