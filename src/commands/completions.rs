//! `redlockd completions`: prints the completion script for a shell.

use std::error::Error;
use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

use super::{SUCCESS, print};

#[derive(Args)]
pub struct CompletionsArgs {
    /// The shell that loads the script
    #[arg(value_enum, ignore_case = true)]
    shell: Shell,
}

pub(super) fn run(
    args: &CompletionsArgs,
    mut definition: Command,
) -> Result<ExitCode, Box<dyn Error>> {
    // The generator panics if it cannot write, so it gets a buffer instead of a pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition, "redlockd", &mut script);
    let script = String::from_utf8(script)?;
    Ok(print(script.trim_suffix('\n'), SUCCESS)?)
}
