//! Writes the commands that messages advise, so that they work when they are pasted.

use std::path::{Path, absolute};

use super::Config;
use super::origin::Origin;
use super::sources::concerns_nodes;
use crate::diagnosis::NodeCommands;
use crate::nodes::redis::NodeAddress;

impl Config {
    pub(crate) fn node_commands(&self) -> NodeCommands {
        let mut commands = NodeCommands::default();
        let mut options = Vec::new();
        for (name, source) in self.sources.iter().filter(|(name, _)| concerns_nodes(name)) {
            let is_path = name == "data_dir" || name.ends_with("_file");
            match &source.origin {
                // The default is relative to the working directory.
                Origin::Default if name == "data_dir" && self.nodes.is_empty() => {
                    options.push(format!("--data-dir={}", path(&self.data_dir)));
                }
                Origin::Default => {}
                // `nodes_file` gets an option of its own.
                _ if name == "nodes" && self.nodes_file.is_some() => {}
                Origin::File(file) => options.insert(0, format!("--config={}", path(file))),
                _ if name == "nodes" && source.texts.iter().any(|text| has_password(text)) => {
                    commands.needs_variable = true
                }
                _ => options.extend(source.texts.iter().map(|text| {
                    let flag = if name == "nodes" { "node" } else { name }.replace('_', "-");
                    if is_path && !text.is_empty() {
                        format!("--{flag}={}", path(Path::new(text)))
                    } else {
                        format!("--{flag}={}", quoted(text))
                    }
                })),
            }
        }
        options.dedup();
        commands.options = options.iter().flat_map(|option| [" ", option]).collect();
        commands
    }
}

fn has_password(address: &str) -> bool {
    NodeAddress::parse(address).map_or(true, |node| node.has_password())
}

fn path(path: &Path) -> String {
    quoted(&absolute(path).as_deref().unwrap_or(path).to_string_lossy())
}

/// Quotes a value for a POSIX shell, if it needs that.
fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.,:/=@%+".contains(c);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
