//! Queues TLS handshakes, so that open connections are served every few milliseconds.
//!
//! A handshake costs as much processor time as dozens of requests. If hundreds ran back to back,
//! requests and calls to the nodes would time out. Each client that gives up closes its connection
//! and needs another handshake, so the overload would outlast its cause.
//!
//! Handshakes run in time slices, and other work that is ready runs in between. That wastes no
//! processor time, but each step of a request may wait for a slice. So in a backlog, handshakes also
//! pause for as long as they run, if clients are reusing their connections.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::Tls;
use super::stream::Tcp;
use crate::ops::overload::{Overload, Symptom};

/// The wait from which the queue counts as a backlog. It is half of the shortest timeout of our
/// clients, and leaves the other half for the request.
const BACKLOG_AFTER: Duration = Duration::from_millis(500);

/// How long handshakes may run before other work has its turn. The few steps of a call to a node
/// then stay below its default timeout of 100 ms. With a turn after every handshake, requests
/// would share fewer batches, which costs 15 % of the rate of new connections.
const TIME_SLICE: Duration = Duration::from_millis(8);
/// The most handshakes in a time slice, because each also causes work outside its slot.
const MAX_PER_SLICE: u32 = 8;
/// How long other work may keep handshakes waiting after a slice. They keep a quarter of the time.
const LONGEST_YIELD: Duration = TIME_SLICE.saturating_mul(3);
/// A yield that returns sooner has found less work than one request.
const IDLE_YIELD: Duration = Duration::from_micros(100);
/// Shorter pauses are saved up, because Tokio's timers round up to whole milliseconds.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);

/// The handshakes of one listener. Its connection limit bounds their number.
pub(super) struct Handshakes {
    queue: Mutex<Queue>,
    /// Whether a client has reused its connection since the last handshake.
    has_reuse: AtomicBool,
    overload: Arc<Overload>,
}

#[derive(Default)]
struct Queue {
    free_slots: usize,
    /// By sequence number, so the oldest is first.
    waiting: BTreeMap<u64, Waiting>,
    latest: u64,
    is_turn_of_newest: bool,
    used_of_slice: Duration,
    owed_pause: Duration,
}

/// The state of the queue when a handshake gets its slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    Normal,
    Backlog,
}

struct Waiting {
    since: Instant,
    start: oneshot::Sender<Load>,
}

/// A guard for a handshake that waits or has a slot. Dropping it gives up either.
struct Ticket<'a> {
    queue: &'a Mutex<Queue>,
    number: u64,
}

impl Handshakes {
    /// Creates a queue with one slot for each thread.
    pub(super) fn new(threads: usize, overload: Arc<Overload>) -> Self {
        let queue = Mutex::new(Queue {
            free_slots: threads,
            ..Queue::default()
        });
        Self {
            queue,
            has_reuse: AtomicBool::new(false),
            overload,
        }
    }

    /// Records a request that is not the first of its connection.
    pub(super) fn record_reuse(&self) {
        // Without the read, the threads of all requests would compete for the cache line.
        if !self.has_reuse.load(Ordering::Relaxed) {
            self.has_reuse.store(true, Ordering::Relaxed);
        }
    }

    /// Performs a handshake. Only the response to the complete ClientHello, which has the key
    /// exchange and the signature, needs a slot. So no slot ever waits for the client. Later steps
    /// follow at the pace of that one: the check of a client certificate, and the signature after
    /// a rare HelloRetryRequest.
    pub(super) async fn accept(&self, tls: &Tls, tcp: Tcp) -> io::Result<TlsStream<Tcp>> {
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp).await?;
        let respond = || (!has_hung_up(&hello.io)).then(|| hello.into_stream(tls.config()));
        let rest = self.in_turn(respond).await;
        rest.ok_or(io::ErrorKind::UnexpectedEof)?.await
    }

    /// Waits for a slot, and runs the expensive step of a handshake in it.
    async fn in_turn<T>(&self, step: impl FnOnce() -> T) -> T {
        let queued = self.overload.watch(Symptom::DelayedHandshake, self.slot());
        let (_slot, load) = queued.await;
        let started = Instant::now();
        let output = step();
        self.give_way(load, started.elapsed()).await;
        output
    }

    /// Leaves the processor to other work after a handshake that `took` this long.
    async fn give_way(&self, load: Load, took: Duration) {
        if self.has_reuse.swap(false, Ordering::Relaxed) && load == Load::Backlog {
            // A longer time is mostly that of a process that was not running.
            let pause = self.queue.lock().add_pause(took.min(LONGEST_YIELD));
            if let Some(pause) = pause {
                sleep(pause).await;
            }
        }
        if self.queue.lock().ends_slice(took) {
            yield_until_idle().await;
        }
    }

    async fn slot(&self) -> (Ticket<'_>, Load) {
        let (start, started) = oneshot::channel();
        let number = self.queue.lock().push(start);
        let ticket = Ticket {
            queue: &self.queue,
            number,
        };
        let load = started.await.expect("the ticket keeps the sender queued");
        (ticket, load)
    }
}

/// Lets other tasks run until none is ready, for a limited time. One yield is not enough, because
/// Tokio ends it after at most 61 polls of other tasks.
async fn yield_until_idle() {
    let began = Instant::now();
    loop {
        let yielded = Instant::now();
        yield_now().await;
        if yielded.elapsed() < IDLE_YIELD || began.elapsed() >= LONGEST_YIELD {
            return;
        }
    }
}

fn has_hung_up(tcp: &Tcp) -> bool {
    let readiness = tcp.get_ref().ready(Interest::READABLE).now_or_never();
    matches!(readiness, Some(Ok(ready)) if ready.is_read_closed())
}

impl Queue {
    fn push(&mut self, start: oneshot::Sender<Load>) -> u64 {
        self.latest += 1;
        let since = Instant::now();
        self.waiting.insert(self.latest, Waiting { since, start });
        self.start_next();
        self.latest
    }

    /// Counts the time that a handshake took, and returns whether the time slice is used up.
    fn ends_slice(&mut self, took: Duration) -> bool {
        self.used_of_slice += took.max(TIME_SLICE / MAX_PER_SLICE);
        let has_ended = self.used_of_slice >= TIME_SLICE;
        if has_ended {
            self.used_of_slice = Duration::ZERO;
        }
        has_ended
    }

    /// Adds to the pause that handshakes owe, and returns it once it is long enough.
    fn add_pause(&mut self, time: Duration) -> Option<Duration> {
        self.owed_pause += time;
        (self.owed_pause >= SHORTEST_PAUSE).then(|| std::mem::take(&mut self.owed_pause))
    }

    fn start_next(&mut self) {
        if self.free_slots > 0
            && let Some((next, load)) = self.pop()
        {
            self.free_slots -= 1;
            // If the handshake has just been cancelled, its ticket frees the slot.
            let _ = next.start.send(load);
        }
    }

    /// Removes the next handshake. A backlog alternates between its ends: the oldest alone would
    /// all finish too late for clients with a timeout, and the newest alone would starve the others.
    fn pop(&mut self) -> Option<(Waiting, Load)> {
        let (_, oldest) = self.waiting.first_key_value()?;
        let load = if oldest.since.elapsed() > BACKLOG_AFTER {
            Load::Backlog
        } else {
            Load::Normal
        };
        self.is_turn_of_newest = !self.is_turn_of_newest && load == Load::Backlog;
        let next = if self.is_turn_of_newest {
            self.waiting.pop_last()
        } else {
            self.waiting.pop_first()
        };
        next.map(|(_, waiting)| (waiting, load))
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut queue = self.queue.lock();
        if queue.waiting.remove(&self.number).is_none() {
            queue.free_slots += 1;
            queue.start_next();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use prometheus::IntGauge;

    use super::*;

    fn with_slots(slots: usize) -> (Arc<Handshakes>, IntGauge) {
        let overloaded = IntGauge::new("overloaded", "for a test").unwrap();
        let handshakes = Handshakes::new(slots, Overload::new(overloaded.clone()));
        (Arc::new(handshakes), overloaded)
    }

    /// Starts a task for each handshake, which records its number.
    fn flood(handshakes: &Arc<Handshakes>, count: usize) -> Arc<Mutex<Vec<usize>>> {
        let started = Arc::<Mutex<Vec<_>>>::default();
        for number in 0..count {
            let (handshakes, started) = (Arc::clone(handshakes), Arc::clone(&started));
            tokio::spawn(async move {
                handshakes
                    .in_turn(move || started.lock().push(number))
                    .await
            });
        }
        started
    }

    #[tokio::test(start_paused = true)]
    async fn other_work_waits_for_one_time_slice_per_slot() {
        for slots in [1, 4] {
            let started = flood(&with_slots(slots).0, 40);
            let seen = Arc::clone(&started);
            let request = tokio::spawn(async move { seen.lock().len() });
            assert_eq!(request.await.unwrap(), slots * MAX_PER_SLICE as usize);
            sleep(Duration::from_millis(1)).await;
            assert_eq!(started.lock().len(), 40);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_queue_alternates_between_its_ends_and_is_an_overload() {
        for (wait_ms, order, gauge) in [(400, [0, 1, 2, 3, 4], 0), (1100, [4, 0, 3, 1, 2], 1)] {
            let (handshakes, overloaded) = with_slots(1);
            let slot = handshakes.slot().await;
            let started = flood(&handshakes, 5);
            sleep(Duration::from_millis(wait_ms)).await;
            drop(slot);
            sleep(Duration::from_millis(1)).await;
            assert_eq!(*started.lock(), order);
            assert_eq!(overloaded.get(), gauge);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_backlog_pauses_and_only_for_clients_that_reuse_their_connections() {
        for (load, reuses, paused_ms) in [
            (Load::Normal, 10, 0),
            (Load::Backlog, 0, 0),
            (Load::Backlog, 4, 4),
            (Load::Backlog, 10, 10),
        ] {
            let (handshakes, began) = (with_slots(1).0, Instant::now());
            for number in 0..10 {
                if number < reuses {
                    handshakes.record_reuse();
                }
                handshakes.give_way(load, Duration::from_millis(1)).await;
            }
            assert_eq!(began.elapsed().as_millis(), paused_ms);
        }
    }

    #[test]
    fn slow_handshakes_end_a_time_slice_sooner() {
        let mut queue = Queue::default();
        let ends = [9, 4, 4, 1].map(|ms| queue.ends_slice(Duration::from_millis(ms)));
        assert_eq!(ends, [true, false, true, false]);
    }

    #[tokio::test]
    async fn cancelled_handshakes_leave_the_queue_and_return_their_slots() {
        let (handshakes, _) = with_slots(2);
        assert!(
            join_all((0..10).map(|_| handshakes.slot()))
                .now_or_never()
                .is_none()
        );
        let queue = handshakes.queue.lock();
        assert_eq!((queue.free_slots, queue.waiting.len()), (2, 0));
    }
}
