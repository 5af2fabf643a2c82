//! Asks the operator before a command changes the nodes.

use std::error::Error;
use std::io::{IsTerminal, Write, stderr, stdin};

/// Asks on the terminal whether to continue, unless `--yes` was given. Fails if the reply is no, or
/// if nobody can be asked.
pub(super) fn confirm(is_confirmed: bool) -> Result<(), Box<dyn Error>> {
    if is_confirmed {
        return Ok(());
    }
    if !stdin().is_terminal() {
        return Err(
            "nothing was changed: there is no terminal to ask on; pass --yes to go ahead".into(),
        );
    }
    let _ = write!(stderr(), "Continue? [y/N] ");
    let mut reply = String::new();
    stdin().read_line(&mut reply)?;
    match reply.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was changed".into()),
    }
}
