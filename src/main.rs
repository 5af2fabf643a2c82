//! The program: reads the command line and runs a command.

use std::io::{Write, stderr};
use std::process::ExitCode;

use redlockd::commands::{self, cli};

// A gateway makes many small, short-lived allocations on several threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Otherwise the allocator would return memory only in whole huge pages. It has started by now,
    // so this does not set the flag of the process that a job would inherit.
    mimalloc::option_set_enabled(mimalloc::sys::mi_option_allow_thp, false);
    commands::run(cli::parse()).unwrap_or_else(|error| {
        let _ = writeln!(stderr(), "redlockd: {error}");
        ExitCode::from(cli::failure_code(1))
    })
}
