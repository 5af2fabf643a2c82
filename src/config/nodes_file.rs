//! Reads `nodes_file`, which has the address of one node on each line.

use std::path::Path;

use crate::nodes::redis::NodeAddress;
use crate::protocol::Quorum;
use crate::util::files::{self, FileError};

/// Returns the nodes in a file, of which there is at least one. An error names the line, but never
/// quotes it, because it may contain a password.
pub(super) fn read(path: &Path) -> Result<Vec<NodeAddress>, FileError> {
    let mut nodes = Vec::new();
    for (index, line) in files::read_once(path)?.lines().enumerate() {
        let error = |problem| FileError::new(path, format!("line {}: {problem}", index + 1));
        // Files that were joined with `cat` can have a byte-order mark on any line.
        let address = without_comment(line.trim_start_matches('\u{feff}')).trim();
        if address.is_empty() {
            continue;
        }
        let node = parse(address).map_err(error)?;
        if let Some(problem) = super::conflict(&node, &nodes) {
            return Err(error(problem));
        }
        if nodes.len() == Quorum::MAX_NODES {
            let most = Quorum::MAX_NODES;
            return Err(error(format!(
                "there are too many nodes; use 3 or 5, at most {most}"
            )));
        }
        nodes.push(node);
    }
    // Without nodes the gateway would start an embedded one, which knows none of the locks.
    if nodes.is_empty() {
        let problem = "it names no node; write one on each line, such as a=redis://host:6379";
        return Err(FileError::new(path, problem));
    }
    Ok(nodes)
}

/// Removes a comment, which begins with a `#` at the start of the line or after whitespace. Any
/// other `#` may be part of a password, and is refused with advice.
fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices('#').map(|(at, _)| &line[..at]);
    let before = marks.find(|before| before.is_empty() || before.ends_with(char::is_whitespace));
    before.unwrap_or(line)
}

fn parse(address: &str) -> Result<NodeAddress, String> {
    if address.matches("://").count() > 1 {
        return Err("it has several addresses; write one node on each line".to_owned());
    }
    NodeAddress::parse(address).map_err(|error| error.redacted())
}
