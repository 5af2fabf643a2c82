//! Catches a `data_dir` on which an embedded node would not know the held locks.

use std::path::{Path, PathBuf, absolute};

use super::{Config, ConfigError};
use crate::nodes::EmbeddedNode;

impl Config {
    pub(super) fn warn_if_nodes_were_lost(&mut self) {
        if !self.names_nodes() && EmbeddedNode::check_not_on_redis(&self.data_dir).is_err() {
            self.warnings.push(
                "the last gateway with this data_dir used Redis nodes, whose locks an embedded node can grant again; if they are still in use, configure them. With wait_on_new_data, the embedded node does not start".into(),
            );
        }
    }

    /// Refuses a `data_dir` that begins with `~` or `$`, unless it exists or keeps no locks. No
    /// shell reads a settings file, so `~/locks` would differ in each working directory.
    pub(super) fn check_data_dir(&mut self) -> Result<(), ConfigError> {
        let path = &self.data_dir;
        if !path.to_string_lossy().starts_with(['~', '$']) {
            return Ok(());
        }
        let meant = if path.exists() {
            absolute(path).ok()
        } else {
            expand(path)
        };
        let meant = meant.map_or("an absolute path".into(), |path| format!("{path:?}"));
        let problem = format!(
            "{path:?} is relative to the working directory, because ~ and $ are not expanded; write {meant}"
        );
        if !path.exists() && !self.names_nodes() {
            return Err(self.error("data_dir", problem));
        }
        self.warnings.push(format!("data_dir: {problem}"));
        Ok(())
    }
}

/// Returns the absolute path that a shell would make of a leading `~`, `$NAME` or `${NAME}`.
fn expand(path: &Path) -> Option<PathBuf> {
    let mut parts = path.iter();
    let base = match parts.next()?.to_str()? {
        "~" => std::env::home_dir()?,
        first => std::env::var_os(first.strip_prefix('$')?.trim_matches(['{', '}']))?.into(),
    };
    base.is_absolute().then(|| base.join(parts))
}
