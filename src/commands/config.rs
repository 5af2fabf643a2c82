//! `redlockd config`: prints the effective settings, and what a gateway would say about them.

use std::error::Error;
use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use super::{output, print};
use crate::config::{Config, Settings};

#[derive(Args)]
pub struct ConfigArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    settings: Settings,
}

/// Prints the settings, even if a file that they name cannot be used. The exit code is then 1, so
/// that scripts can check a configuration before they restart a gateway.
pub(super) fn run(args: &ConfigArgs) -> Result<ExitCode, Box<dyn Error>> {
    let (config, errors) = args.settings.inspect()?;
    let code = u8::from(!errors.is_empty());
    let warnings = warnings(&config);
    if args.json {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        let document =
            json!({ "settings": config.to_json(), "warnings": warnings, "errors": errors });
        return Ok(print(serde_json::to_string_pretty(&document)?, code)?);
    }
    let exit_code = print(&config, code)?;
    for warning in warnings {
        output::message(format!("redlockd: warning: {warning}"));
    }
    for error in errors {
        output::message(format!("redlockd: {error}"));
    }
    Ok(exit_code)
}

/// Returns what a gateway with these settings would warn about at startup.
fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = config.warnings.clone();
    if !config.has_authentication() && !config.listen.ip().is_loopback() {
        warnings.push(format!(
            "authentication is off, so anyone who can connect to {} has full access",
            config.listen
        ));
    }
    warnings
}
