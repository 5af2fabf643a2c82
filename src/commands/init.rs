//! `redlockd init`: lets the nodes of a new cluster vote at once.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};

use super::progress::Progress;
use super::{SUCCESS, load_for_nodes, print};
use crate::app::{self, AppError};
use crate::config::{Config, Settings};
use crate::duration;
use crate::nodes::EmbeddedNode;
use crate::protocol::NodeName;

#[derive(Args)]
pub struct InitArgs {
    /// Maximum time to wait until the nodes are reachable, such as 5m
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// End the quarantine of nodes that have granted locks. A lease that all nodes have forgotten
    /// is given up, so its lock can be granted twice
    #[arg(long, conflicts_with = "wait")]
    give_up_leases: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "give_up_leases")]
    yes: bool,
    #[command(flatten)]
    settings: Settings,
}

/// The interval between retries while nodes cannot be reached.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run(args: InitArgs) -> Result<ExitCode, Box<dyn Error>> {
    let config = load_for_nodes(&args.settings)?;
    if args.give_up_leases {
        return super::give_up::run(&config, args.yes).await;
    }
    if config.nodes.is_empty() {
        if config.wait_on_new_data {
            EmbeddedNode::check_not_on_redis(&config.data_dir)?;
        }
        let data_dir = config.data_dir.display();
        return match EmbeddedNode::init(&config.data_dir) {
            Ok(()) => {
                let text = format!(
                    "No Redis node is configured. The embedded node in {data_dir} can vote now, unless it has voted before and is quarantined.\nFor a gateway on Redis, run the command in its log, which has its settings."
                );
                Ok(print(text, SUCCESS)?)
            }
            Err(error) => Err(format!("cannot write to {data_dir}: {error}").into()),
        };
    }
    let text = match init(&config, args.wait.unwrap_or_default()).await? {
        None => "The nodes can vote now.".to_owned(),
        Some(node) => format!("Nothing was changed, because node {node} may have voted."),
    };
    Ok(print(text, SUCCESS)?)
}

/// Initialises the nodes, and retries for up to `wait` while they are not ready.
async fn init(config: &Config, wait: Duration) -> Result<Option<NodeName>, AppError> {
    let deadline = Instant::now() + wait;
    let progress = if wait.is_zero() {
        Progress::hidden()
    } else {
        Progress::start(wait, "contacting the nodes")
    };
    loop {
        match app::init(config).await {
            Err(AppError::NotReady(cause))
                if cause.is_temporary() && Instant::now() + RETRY_INTERVAL < deadline =>
            {
                progress.set_status(cause);
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}
