//! `redlockd init --give-up-leases`: ends a long quarantine, after saying what is given up.

use std::error::Error;
use std::process::ExitCode;

use super::confirm::confirm;
use super::{SUCCESS, output, print, print_line, reconfigure};
use crate::admin::reconfigure::GiveUp;
use crate::app;
use crate::config::Config;
use crate::nodes::{EmbeddedMaintenance, EmbeddedNode};
use crate::util::duration::rounded;

const NO_QUARANTINE: &str = "Nothing to do: no node is in quarantine.";
const CONSEQUENCES: &str = "\
A lease that no node remembers is given up: its lock can be granted again while its holder still works. \
That includes leases on former nodes and under a former lock_prefix.
A lease that a node remembers keeps other callers out and cannot be extended: its holder must release it, and acquire the lock again.
Fencing tokens keep their order.";

pub(super) async fn run(config: &Config, is_confirmed: bool) -> Result<ExitCode, Box<dyn Error>> {
    let give_up = GiveUp {
        agreement: config.agreement(),
        clock_jump_margin: config.clock_jump_margin,
        lock_prefix: config.lock_prefix.clone(),
    };
    let text = if config.nodes.is_empty() {
        on_embedded(&give_up, config, is_confirmed).await?
    } else {
        on_redis(&give_up, config, is_confirmed).await?
    };
    Ok(print(text, SUCCESS)?)
}

async fn on_redis(
    give_up: &GiveUp,
    config: &Config,
    is_confirmed: bool,
) -> Result<&'static str, Box<dyn Error>> {
    let servers = reconfigure::servers(&config.nodes, config);
    let waiting = give_up.waiting(&servers).await?;
    if waiting.is_empty() {
        return Ok(NO_QUARANTINE);
    }
    for (node, left) in waiting {
        let left = left.map_or("max_ttl or longer".to_owned(), rounded);
        print_line(format!("Node {node} is in quarantine for {left}."))?;
    }
    print_line(CONSEQUENCES)?;
    confirm(is_confirmed)?;
    output::message("waiting for requests in flight to expire");
    let nodes = app::redis_nodes(config, &app::membership(config))?;
    give_up.run(&servers, &nodes).await?;
    Ok("The nodes can vote now.")
}

async fn on_embedded(
    give_up: &GiveUp,
    config: &Config,
    is_confirmed: bool,
) -> Result<&'static str, Box<dyn Error>> {
    // Opening the file would make it newer than the note.
    EmbeddedNode::check_not_on_redis(&config.data_dir)?;
    let node = EmbeddedMaintenance::new(&config.data_dir);
    let left = give_up.embedded_left(&node).await?;
    if left.is_zero() {
        return Ok(NO_QUARANTINE);
    }
    print_line(format!(
        "The embedded node is in quarantine for {}.\n{CONSEQUENCES}",
        rounded(left)
    ))?;
    confirm(is_confirmed)?;
    give_up.run_embedded(&node)?;
    Ok("The embedded node can vote in a few seconds. Start its gateway.")
}
