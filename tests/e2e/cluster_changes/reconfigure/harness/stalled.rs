//! A run of the command inside the test's process, which stops at an exact write of a marker.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use redlockd::admin::reconfigure::{Failure, Outcome, Progress, Reconfiguration, Servers, Source};
use redlockd::config::{Config, Settings};
use redlockd::nodes::redis::RedisMaintenance;
use redlockd::nodes::{Copies, Fault, Maintenance, Overwritten, ServerStatus};
use redlockd::protocol::LockCopy;
use redlockd::protocol::node::Marker;
use redlockd::protocol::reconfigure::{Layout, Request};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use crate::support::cluster::Configuration;

/// Where a run stops. Writes of markers count from 1: a seal for each server, then a commit for
/// each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    BeforeWrite(usize),
    AfterWrite(usize),
}

type Run = Pin<Box<dyn Future<Output = Result<Outcome, Failure>>>>;

/// A run that has stopped at its [`Point`].
pub struct Stalled {
    run: Run,
    runtime: Runtime,
    gate: Arc<Gate>,
}

impl Stalled {
    /// Runs the change to `new` up to `point`. `from` stands for the option `--from`.
    pub fn at(point: Point, new: &Configuration, from: Option<&Configuration>) -> Self {
        let gate = Arc::new(Gate {
            point,
            writes: AtomicUsize::new(0),
            reached: CancellationToken::new(),
            opened: CancellationToken::new(),
        });
        let change = reconfiguration(&load(new), from.map(load).as_ref(), &gate);
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let mut run: Run = Box::pin(async move {
            let never = CancellationToken::new();
            change.run(&never, &ignore).await
        });
        let ended = runtime.block_on(gate.reached.run_until_cancelled(&mut run));
        assert!(ended.is_none(), "the run ended before {point:?}: {ended:?}");
        Self { run, runtime, gate }
    }

    pub fn resume(self) -> Result<Outcome, Failure> {
        self.gate.opened.cancel();
        self.runtime.block_on(self.run)
    }

    /// Closes the connections and sends nothing more, like a process that gets SIGKILL.
    pub fn kill(self) {
        drop(self);
    }
}

fn ignore(_: Progress) {}

fn load(configuration: &Configuration) -> Config {
    let settings = Settings::from_flags(configuration.flags()).unwrap();
    settings.load().unwrap()
}

fn reconfiguration(new: &Config, from: Option<&Config>, gate: &Arc<Gate>) -> Reconfiguration {
    let servers = |config: &Config| {
        let mut servers = Servers::new();
        for node in &config.nodes {
            let server: Arc<dyn Maintenance> = Arc::new(Gated {
                server: RedisMaintenance::new(node.clone(), new.agreement()),
                gate: Arc::clone(gate),
            });
            servers.push((node.name().clone(), server));
        }
        servers
    };
    Reconfiguration {
        request: Request {
            agreement: new.agreement(),
            layout: layout(new),
            from: from.map(layout),
        },
        nodes: servers(new),
        source: from.map_or(Source::Markers(None), |from| Source::Nodes(servers(from))),
        nonce: 0,
    }
}

fn layout(config: &Config) -> Layout {
    let names = config.nodes.iter().map(|node| node.name().to_string());
    Layout {
        names: names.collect(),
        lock_prefix: config.lock_prefix.clone(),
        clock_jump_margin: config.clock_jump_margin,
        trusts_persistence: config.trust_persistence,
    }
}

/// Counts the writes of markers on all servers, and blocks one of them until it is opened.
struct Gate {
    point: Point,
    writes: AtomicUsize,
    reached: CancellationToken,
    opened: CancellationToken,
}

impl Gate {
    async fn pass(&self, point: Point) {
        if point == self.point {
            self.reached.cancel();
            self.opened.cancelled().await;
        }
    }
}

/// A server whose writes of markers pass the gate.
struct Gated {
    server: RedisMaintenance,
    gate: Arc<Gate>,
}

#[async_trait]
impl Maintenance for Gated {
    async fn connect(&self) -> Result<(), Fault> {
        self.server.connect().await
    }

    async fn rehearse(&self, lock_prefix: &str) -> Result<(), Fault> {
        self.server.rehearse(lock_prefix).await
    }

    async fn status(&self) -> Result<ServerStatus, Fault> {
        self.server.status().await
    }

    async fn copies(&self, lock_prefix: &str, cursor: Option<&str>) -> Result<Copies, Fault> {
        self.server.copies(lock_prefix, cursor).await
    }

    async fn overwrite(
        &self,
        expected: &Marker,
        lock_prefix: &str,
        locks: &[LockCopy],
    ) -> Result<Overwritten, Fault> {
        self.server.overwrite(expected, lock_prefix, locks).await
    }

    async fn switch(
        &self,
        expected: Option<&Marker>,
        marker: Option<&Marker>,
        before: Option<&Marker>,
    ) -> Result<bool, Fault> {
        let write = self.gate.writes.fetch_add(1, Ordering::Relaxed) + 1;
        self.gate.pass(Point::BeforeWrite(write)).await;
        let switched = self.server.switch(expected, marker, before).await;
        self.gate.pass(Point::AfterWrite(write)).await;
        switched
    }
}
