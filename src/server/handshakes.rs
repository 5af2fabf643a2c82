//! Queues TLS handshakes, so that open connections are served every few milliseconds.
//!
//! A handshake costs as much processor time as dozens of requests. If hundreds ran back to back,
//! requests and calls to the nodes would time out. Each client that gives up closes its connection
//! and needs another handshake, so the overload would outlast its cause.
//!
//! Handshakes run in time slices, and other work that is ready runs in between. That wastes no
//! processor time, but each step of a request may wait for a slice.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use rustls::{ContentType, HandshakeKind};
use tokio::io::{Interest, ReadBuf};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::Instant;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, LazyConfigAcceptor};

use super::Tls;
use super::stream::Tcp;
use crate::ops::overload::{Overload, Symptom};

/// The wait from which the queue counts as a backlog. A handshake may wait twice, which takes half
/// of the shortest timeout of our clients, and leaves the other half for the request.
const BACKLOG_AFTER: Duration = Duration::from_millis(250);

/// How long handshakes may run before other work has its turn. The few steps of a call to a node
/// then stay below its default timeout of 100 ms. With a turn after every handshake, requests
/// would share fewer batches, which costs 15 % of the rate of new connections.
const TIME_SLICE: Duration = Duration::from_millis(8);
/// The most steps in a time slice, because each also causes work outside its slot.
const MAX_PER_SLICE: u32 = 16;
/// How long other work may keep handshakes waiting after a slice. They keep a quarter of the time.
const LONGEST_YIELD: Duration = TIME_SLICE.saturating_mul(3);
/// A yield that returns sooner has found less work than one request.
const IDLE_YIELD: Duration = Duration::from_micros(100);

/// The handshakes of one listener. Its connection limit bounds their number.
pub(super) struct Handshakes {
    queue: Mutex<Queue>,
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
}

struct Waiting {
    since: Instant,
    start: oneshot::Sender<()>,
}

/// A guard for a handshake that waits or has a slot. Dropping it gives up either.
struct HandshakeSlot<'a> {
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
        Self { queue, overload }
    }

    /// Performs a handshake. Only the response to a ClientHello, which has the key exchange and the
    /// signature, needs a slot. No slot ever waits for the client. Later steps follow at the pace
    /// of that one: the check of a client certificate, and the shared secret of TLS 1.2.
    pub(super) async fn accept(&self, tls: &Tls, tcp: Tcp) -> io::Result<TlsStream<Tcp>> {
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp).await?;
        let mut kind = None;
        let respond = || {
            check_connected(&hello.io)?;
            io::Result::Ok(hello.into_stream_with(tls.config(), |tls| kind = tls.handshake_kind()))
        };
        let rest = self.in_turn(respond).await?;
        match kind {
            Some(HandshakeKind::FullWithHelloRetryRequest) => self.accept_retry(rest).await,
            _ => rest.await,
        }
    }

    /// Finishes a handshake after a HelloRetryRequest, where the second ClientHello causes the work.
    /// Unless both sides have ML-KEM, most clients get one: they send a key for X25519, and rustls
    /// prefers P-384.
    async fn accept_retry(&self, mut rest: Accept<Tcp>) -> io::Result<TlsStream<Tcp>> {
        loop {
            let until_hello = poll_fn(|context| {
                if rest
                    .get_ref()
                    .is_some_and(|tcp| has_plaintext(tcp, context))
                {
                    return Poll::Ready(Ok(None));
                }
                rest.poll_unpin(context).map_ok(Some)
            });
            if let Some(stream) = until_hello.await? {
                return Ok(stream);
            }
            let respond = || {
                rest.get_ref().map_or(Ok(()), check_connected)?;
                (&mut rest).now_or_never().transpose()
            };
            if let Some(stream) = self.in_turn(respond).await? {
                return Ok(stream);
            }
        }
    }

    /// Waits for a slot, and runs the expensive step of a handshake in it.
    async fn in_turn<T>(&self, step: impl FnOnce() -> T) -> T {
        let queued = self.overload.watch(Symptom::DelayedHandshake, self.slot());
        let _slot = queued.await;
        let started = Instant::now();
        let output = step();
        if self.queue.lock().ends_slice(started.elapsed()) {
            yield_until_idle().await;
        }
        output
    }

    async fn slot(&self) -> HandshakeSlot<'_> {
        let (start, started) = oneshot::channel();
        let number = self.queue.lock().push(start);
        let slot = HandshakeSlot {
            queue: &self.queue,
            number,
        };
        started.await.expect("the guard keeps the sender queued");
        slot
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

/// Fails if the client has hung up.
fn check_connected(tcp: &Tcp) -> io::Result<()> {
    match tcp.get_ref().ready(Interest::READABLE).now_or_never() {
        Some(Ok(ready)) if ready.is_read_closed() => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}

/// Returns whether the next bytes have arrived, and do not begin an encrypted record. In TLS 1.3,
/// all messages after the last ClientHello are encrypted.
fn has_plaintext(tcp: &Tcp, context: &mut Context<'_>) -> bool {
    let mut first = [0];
    let peeked = tcp
        .get_ref()
        .poll_peek(context, &mut ReadBuf::new(&mut first));
    matches!(peeked, Poll::Ready(Ok(1)))
        && ContentType::from(first[0]) != ContentType::ApplicationData
}

impl Queue {
    fn push(&mut self, start: oneshot::Sender<()>) -> u64 {
        self.latest += 1;
        let since = Instant::now();
        self.waiting.insert(self.latest, Waiting { since, start });
        self.start_next();
        self.latest
    }

    /// Counts the time that a step took, and returns whether the time slice is used up.
    fn ends_slice(&mut self, took: Duration) -> bool {
        self.used_of_slice += took.max(TIME_SLICE / MAX_PER_SLICE);
        let has_ended = self.used_of_slice >= TIME_SLICE;
        if has_ended {
            self.used_of_slice = Duration::ZERO;
        }
        has_ended
    }

    fn start_next(&mut self) {
        if self.free_slots > 0
            && let Some(next) = self.pop()
        {
            self.free_slots -= 1;
            // If the handshake has just been cancelled, its guard frees the slot.
            let _ = next.start.send(());
        }
    }

    /// Removes the next handshake. A backlog alternates between its ends: the oldest alone would
    /// all finish too late for clients with a timeout, and the newest alone would starve the others.
    fn pop(&mut self) -> Option<Waiting> {
        let (_, oldest) = self.waiting.first_key_value()?;
        let is_backlog = oldest.since.elapsed() > BACKLOG_AFTER;
        self.is_turn_of_newest = !self.is_turn_of_newest && is_backlog;
        let next = if self.is_turn_of_newest {
            self.waiting.pop_last()
        } else {
            self.waiting.pop_first()
        };
        next.map(|(_, waiting)| waiting)
    }
}

impl Drop for HandshakeSlot<'_> {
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
    use tokio::time::sleep;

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
            let started = flood(&with_slots(slots).0, 80);
            let seen = Arc::clone(&started);
            let request = tokio::spawn(async move { seen.lock().len() });
            assert_eq!(request.await.unwrap(), slots * MAX_PER_SLICE as usize);
            sleep(Duration::from_millis(1)).await;
            assert_eq!(started.lock().len(), 80);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_queue_alternates_between_its_ends_and_is_an_overload() {
        for (wait_ms, order, gauge) in [(200, [0, 1, 2, 3, 4], 0), (1100, [4, 0, 3, 1, 2], 1)] {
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

    #[test]
    fn slow_handshakes_end_a_time_slice_sooner() {
        let mut queue = Queue::default();
        let ends = [1, 2, 2, 8].map(|share| queue.ends_slice(TIME_SLICE / share));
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
