//! The command line.

use clap::{ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand};

use super::bench::BenchArgs;
use super::completions::CompletionsArgs;
use super::config::ConfigArgs;
use super::doctor::DoctorArgs;
use super::healthcheck::HealthcheckArgs;
use super::init::InitArgs;
use super::lock::{self, LockArgs};
use super::locks::LocksArgs;
use super::reconfigure::{self, ReconfigureArgs};
use super::release::ReleaseArgs;
use super::show::ShowArgs;
use super::token::TokenCommand;
use crate::config::Settings;
use crate::ops::logs::may_use_colours;

/// Distributed locks over HTTP, with fencing tokens, on a quorum of Redis or Valkey nodes
#[derive(Parser)]
#[command(name = "redlockd", version = env!("VERSION_WITH_COMMIT"))]
#[command(args_conflicts_with_subcommands = true, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    settings: Settings,
}

const EXAMPLES: &str = "\
Without a command, redlockd runs the gateway. Without --node, it stores the locks in a local file.
Each option can also be set in the environment (--max-ttl as REDLOCKD_MAX_TTL) or in the --config file (max_ttl = \"5m\").

Examples:
  redlockd                                       Serve on http://127.0.0.1:8080
  redlockd lock nightly-backup -- ./backup.sh    Run a command under a lock
  redlockd locks                                 List the locks that are held";

// Options are built lazily. Building those of all commands at each start would slow `redlockd lock`
// down by about 1.5 ms.
#[derive(Subcommand)]
#[command(defer = true)]
#[expect(clippy::large_enum_variant, reason = "there is one value in a process")]
pub enum Command {
    /// Serve locks over HTTP (default)
    Serve(Settings),
    /// Skip the initial quarantine of servers that never granted a lock, or end a later one with
    /// --give-up-leases
    Init(InitArgs),
    /// Change the nodes or their settings in seconds, and keep the leases
    #[command(after_help = reconfigure::HELP)]
    Reconfigure(ReconfigureArgs),
    /// Wait for a lock, and run a command while holding it
    #[command(after_help = lock::HELP)]
    Lock(LockArgs),
    /// List the locks that are held
    Locks(LocksArgs),
    /// Show who holds a lock. Exit code 0: held, 1: free, 2: unknown
    Show(ShowArgs),
    /// Release a lock, by its lease id or by force
    Release(ReleaseArgs),
    /// Create API tokens for callers
    #[command(subcommand)]
    Token(TokenCommand),
    /// Check the nodes without changing a lock. Exit code 0: no findings, 1: warnings, 2: unsafe,
    /// 3: not checked
    Doctor(DoctorArgs),
    /// Check that a gateway is ready, by default the one that the settings describe. Exit code 0:
    /// ready
    Healthcheck(HealthcheckArgs),
    /// Measure throughput and latency of a gateway or of the nodes
    Bench(BenchArgs),
    /// Print the configuration and where each value comes from, without passwords
    Config(ConfigArgs),
    /// Print the OpenAPI document
    Openapi,
    /// Print the completion script for a shell
    Completions(CompletionsArgs),
}

/// Returns the definition of the command line, from which the reference pages are generated.
pub fn definition() -> clap::Command {
    // Without the commit, which would change the generated pages with every commit.
    let mut command = Cli::command().version(env!("CARGO_PKG_VERSION"));
    command.build();
    command
}

/// Parses the command line. For help or a usage error, prints the message and exits the process.
pub fn parse() -> Command {
    // clap itself ignores `TERM=dumb` if the variable `CI` is set.
    let colours = if may_use_colours() {
        ColorChoice::Auto
    } else {
        ColorChoice::Never
    };
    let matches = Cli::command().color(colours).try_get_matches();
    let cli = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    let cli = cli.unwrap_or_else(|mut error| {
        let command = std::env::args_os().nth(1).unwrap_or_default();
        super::guesses::add_tip(&mut error, &command.to_string_lossy());
        let _ = error.print();
        let code = if error.use_stderr() {
            failure_code(2)
        } else {
            0
        };
        std::process::exit(code.into())
    });
    cli.command.unwrap_or(Command::Serve(cli.settings))
}

/// Returns the exit code for a failure. It is `otherwise`, except for the commands that use low
/// exit codes to report a result.
pub fn failure_code(otherwise: u8) -> u8 {
    match std::env::args().nth(1).as_deref() {
        Some("doctor") => 3,
        Some("show") => 2,
        // Lower exit codes may come from the command that runs under the lock.
        Some("lock") => lock::Ended::Refused.code(),
        _ => otherwise,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        definition().debug_assert();
    }
}
