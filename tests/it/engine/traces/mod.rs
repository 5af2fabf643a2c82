//! Scripted traces of requests through two gateways, A and B. Read the text files.
//!
//! A line that begins with `>` is a step, and the indented lines are all that follows from it within
//! 8 ms. `UPDATE_TRACES=1 cargo test --test it traces` rewrites those.

mod recorder;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use redlockd::cluster::Cluster;
use redlockd::engine::Engine;
use redlockd::nodes::{ClusterClock, NamedNodes};
use redlockd::ops::metrics::Metrics;
use redlockd::protocol::{AcquireRequest, LockKey, Locks, Mode, Quorum, Slot};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{FakeNode, MS, NODE_TIMEOUT, named, request};
use crate::support::{WAIT_BOUNDS, agreement, cluster_settings, init, lease_id, lock_key};
use recorder::{Log, Recorder};

const LOCK: &str = "orders";
const STEP: Duration = Duration::from_millis(8);

struct Stage {
    gateways: BTreeMap<&'static str, Arc<Engine>>,
    /// The latest request of each caller.
    requests: BTreeMap<String, JoinHandle<()>>,
    /// What that request has asked for.
    locks: BTreeMap<String, Locks>,
    log: Arc<Log>,
}

impl Stage {
    /// Starts so many nodes. Of several, A is beside the first and B beside the second.
    async fn start(count: usize) -> Self {
        let clock = Arc::new(ClusterClock::new(Quorum::of(count)));
        let new_node = |index| FakeNode::new(index, agreement(), &clock);
        let nodes: Vec<_> = (0..count).map(new_node).collect();
        init(&named(&nodes), &clock).await.unwrap();
        let (mut gateways, log) = (BTreeMap::new(), Arc::<Log>::default());
        for (near, (name, peer)) in [("A", "B"), ("B", "A")].into_iter().enumerate() {
            let record = |(index, node): (usize, &Arc<FakeNode>)| {
                let (label, delay) = match count {
                    1 => ("node".to_owned(), MS),
                    _ => (
                        node.name().to_string(),
                        if index == near { MS } else { 2 * MS },
                    ),
                };
                let recorder = Recorder {
                    gateway: name,
                    peer,
                    node: Arc::clone(node),
                    label,
                    delay,
                    log: Arc::clone(&log),
                };
                (node.name(), Arc::new(recorder) as _)
            };
            let nodes: NamedNodes = nodes.iter().enumerate().map(record).collect();
            let settings = cluster_settings(agreement(), NODE_TIMEOUT);
            let metrics = Arc::new(Metrics::new().unwrap());
            let cluster = Cluster::start(nodes, Arc::clone(&clock), settings, metrics).await;
            gateways.insert(name, Engine::start(cluster, WAIT_BOUNDS));
        }
        sleep(STEP).await;
        log.take();
        Self {
            gateways,
            requests: BTreeMap::new(),
            locks: BTreeMap::new(),
            log,
        }
    }

    async fn play(&mut self, step: &str) {
        match step.split(' ').collect::<Vec<_>>()[..] {
            [time, "ms", "pass"] => sleep(time.parse::<u32>().unwrap() * MS - STEP).await,
            [caller, "hangs", "up"] => self.requests[caller].abort(),
            [caller, "releases", "through", gateway] => self.release(caller, gateway),
            [one, "and", other, "acquire", "through", "A", "and", "B"] => {
                self.acquire(one, "A", &[]);
                self.acquire(other, "B", &[]);
            }
            [caller, "acquires", "through", gateway, ref options @ ..] => {
                self.acquire(caller, gateway, options);
            }
            _ => panic!("unknown step: {step}"),
        }
        sleep(STEP).await;
    }

    fn acquire(&mut self, caller: &str, gateway: &str, options: &[&str]) {
        let mut request: AcquireRequest = request(LOCK, Some(lease_id(caller)));
        for option in options {
            match option.split_once('=') {
                Some(("wait_ms", time)) => request.wait = time.parse::<u32>().unwrap() * MS,
                Some(("mode", "shared")) => request.mode = Mode::Shared,
                Some(("waited_ms", time)) => request.waited = time.parse::<u32>().unwrap() * MS,
                Some(("key", key)) => request.locks = lock_key(key).into(),
                Some(("set", keys)) => {
                    request.locks = Locks::of_set(keys.split(',').map(lock_key).collect());
                }
                Some(("limit", limit)) => {
                    let limit = limit.parse().unwrap();
                    request.mode = Mode::Slot(Slot { number: 1, limit });
                    request.locks = LockKey::of_semaphore(&lock_key(LOCK)).into();
                }
                _ => panic!("unknown option: {option}"),
            }
        }
        self.locks.insert(caller.to_owned(), request.locks.clone());
        let engine = Arc::clone(&self.gateways[gateway]);
        self.send(caller, gateway, async move {
            match engine.acquire(request).await {
                Ok(lease) => {
                    lease.keep();
                    "granted".to_owned()
                }
                Err(error) => format!("refused: {error}"),
            }
        });
    }

    fn release(&mut self, caller: &str, gateway: &str) {
        let (engine, lease) = (Arc::clone(&self.gateways[gateway]), lease_id(caller));
        let locks = self.locks[caller].clone();
        self.send(caller, gateway, async move {
            let released = engine.release(locks, lease, None, None);
            assert_eq!(released.await.result, Ok(true));
            "released".to_owned()
        });
    }

    /// Starts a request, whose response goes to the log.
    fn send(
        &mut self,
        caller: &str,
        gateway: &str,
        response: impl Future<Output = String> + Send + 'static,
    ) {
        self.log.introduce(caller);
        let (log, from, to) = (Arc::clone(&self.log), gateway.to_owned(), caller.to_owned());
        let request = tokio::spawn(async move { log.add(&from, &to, &response.await) });
        self.requests.insert(caller.to_owned(), request);
    }
}

async fn check(name: &str, nodes: usize) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/engine/traces");
    let file = folder.join(name).with_extension("txt");
    let expected = std::fs::read_to_string(&file).unwrap();
    let (mut stage, mut actual) = (Stage::start(nodes).await, String::new());
    for line in expected.lines().filter(|line| !line.starts_with(' ')) {
        actual += &format!("{line}\n");
        if let Some(step) = line.strip_prefix("> ") {
            stage.play(step).await;
            actual += &stage.log.take();
        }
    }
    if std::env::var_os("UPDATE_TRACES").is_some() {
        return std::fs::write(file, actual).unwrap();
    }
    assert!(actual == expected, "the trace is now:\n{actual}");
}

/// Declares a test for each trace, with its number of nodes.
macro_rules! traces {
    ($($name:ident: $nodes:literal,)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            check(stringify!($name), $nodes).await;
        }
    )*};
}

traces! {
    a_release_wakes_a_waiter_in_another_gateway: 1,
    the_oldest_waiter_of_all_gateways_is_next: 1,
    a_retry_through_another_gateway_keeps_its_position: 1,
    a_waiter_that_hangs_up_withdraws_its_claim: 1,
    a_writer_waits_behind_readers: 1,
    a_slot_passes_to_a_waiter_in_another_gateway: 1,
    a_set_reserves_its_free_lock: 1,
    a_split_vote_is_undone: 3,
}
