//! Runs one operation on the nodes, from its first command to its result.
//!
//! An [`Operation`] is a state machine without IO or a clock. The driver in this module sends its
//! commands, feeds it replies and timeouts, and hands the result to the caller. The operation
//! continues until the last node has replied, even if the caller is gone: axum drops the future of
//! a request when its client disconnects.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Cluster;
use crate::nodes::{Call, Receiver};
use crate::protocol::node::{Command, Reply};
use crate::protocol::{Abstention, Answer, NodeSet};
use opentelemetry::Context;

/// An operation on the nodes, as a state machine. All times are relative to its start.
pub(crate) trait Operation: Send + 'static {
    type Output: Send + 'static;

    /// Handles an event and returns the resulting actions.
    fn handle(&mut self, event: Event, elapsed: Duration) -> Actions<Self::Output>;

    /// Returns when the next [`Event::Timeout`] is due.
    fn deadline(&self) -> Duration;

    /// Returns whether replies to commands with this tag still matter. If not, such commands are
    /// dropped from the queues unsent.
    fn is_waiting(&self, _tag: u8) -> bool {
        true
    }
}

pub(crate) enum Event {
    Start,
    /// A node replied to the command that was sent with `tag`, or its reply was lost.
    Answer {
        node: usize,
        tag: u8,
        answer: Answer<Reply>,
    },
    Timeout,
    /// The caller is gone, or does not use the lease that it was granted.
    Abandon,
}

/// The actions that the driver must perform after an event.
#[derive(Debug, PartialEq)]
pub(crate) struct Actions<T> {
    pub send: Option<Multicast>,
    /// A command to retry in the background.
    pub retry: Option<Multicast>,
    /// The result. Only the first one reaches the caller.
    pub result: Option<T>,
}

/// A command for some nodes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Multicast {
    pub nodes: NodeSet,
    pub command: Arc<Command>,
    /// Passed back with each reply, to match it to the command.
    pub tag: u8,
    /// When the call times out or, for a retry, when retrying stops.
    pub deadline: Duration,
}

impl<T> Actions<T> {
    pub(crate) fn result(result: T) -> Self {
        Self {
            result: Some(result),
            ..Self::default()
        }
    }

    /// Sends a command, unless `nodes` is empty.
    pub(crate) fn send(nodes: NodeSet, command: Command, tag: u8, deadline: Duration) -> Self {
        let multicast = || Multicast {
            nodes,
            command: Arc::new(command),
            tag,
            deadline,
        };
        Self {
            send: (!nodes.is_empty()).then(multicast),
            ..Self::default()
        }
    }
}

impl<T> Default for Actions<T> {
    fn default() -> Self {
        Self {
            send: None,
            retry: None,
            result: None,
        }
    }
}

/// A running operation.
pub(crate) struct Running<O: Operation> {
    cluster: Arc<Cluster>,
    pub started: Instant,
    trace_context: Context,
    state: Mutex<State<O>>,
}

struct State<O: Operation> {
    operation: O,
    caller: Option<oneshot::Sender<O::Output>>,
}

/// A handle for awaiting the result of an operation. If it is dropped, the operation continues but
/// gets no more timeout events. Where that matters, the engine wraps it in `Finish`.
pub(crate) struct Pending<O: Operation> {
    pub running: Arc<Running<O>>,
    result: oneshot::Receiver<O::Output>,
}

/// Starts an operation. Its first commands are queued for the nodes before this returns.
pub(crate) fn start<O: Operation>(cluster: &Arc<Cluster>, operation: O) -> Pending<O> {
    let pending = Pending::new(cluster, operation);
    pending.running.handle(Event::Start);
    pending
}

/// Works like [`start`], but the first command for these `nodes` is queued only when the guard is dropped.
pub(crate) fn start_except<O: Operation>(
    cluster: &Arc<Cluster>,
    operation: O,
    nodes: NodeSet,
) -> (Pending<O>, Withheld<O>) {
    let pending = Pending::new(cluster, operation);
    let running = Arc::clone(&pending.running);
    let mut multicast = running.step(Event::Start);
    if let Some(multicast) = &mut multicast {
        let withheld = multicast.nodes.intersection(nodes);
        running.send(&Multicast {
            nodes: multicast.nodes.without(withheld),
            ..multicast.clone()
        });
        multicast.nodes = withheld;
    }
    (pending, Withheld { running, multicast })
}

/// A guard that queues a command for some nodes when it is dropped.
pub(crate) struct Withheld<O: Operation> {
    running: Arc<Running<O>>,
    multicast: Option<Multicast>,
}

impl<O: Operation> Drop for Withheld<O> {
    fn drop(&mut self) {
        if let Some(multicast) = &self.multicast {
            self.running.send(multicast);
        }
    }
}

impl<O: Operation> Pending<O> {
    fn new(cluster: &Arc<Cluster>, operation: O) -> Self {
        let (caller, result) = oneshot::channel();
        let running = Arc::new(Running {
            cluster: Arc::clone(cluster),
            started: Instant::now(),
            trace_context: Context::current(),
            state: Mutex::new(State {
                operation,
                caller: Some(caller),
            }),
        });
        Self { running, result }
    }

    /// Waits for the result, and delivers timeout events to the operation in the meantime.
    pub(crate) async fn result(mut self) -> O::Output {
        loop {
            let deadline = self.running.started + self.running.state.lock().operation.deadline();
            match timeout_at(deadline, &mut self.result).await {
                Ok(result) => return result.expect("an operation has a result before it ends"),
                Err(_) => self.running.handle(Event::Timeout),
            }
        }
    }
}

impl<O: Operation> Running<O> {
    /// Calls `read` with the state machine, under its mutex.
    pub(crate) fn with_state<T>(&self, read: impl FnOnce(&O) -> T) -> T {
        read(&self.state.lock().operation)
    }

    /// Tells the operation that its result is not needed. Returns a handle for the result of the
    /// cleanup.
    pub(crate) fn abandon(self: &Arc<Self>) -> Pending<O> {
        let (caller, result) = oneshot::channel();
        self.state.lock().caller = Some(caller);
        self.handle(Event::Abandon);
        Pending {
            running: Arc::clone(self),
            result,
        }
    }

    fn handle(self: &Arc<Self>, event: Event) {
        if let Some(multicast) = self.step(event) {
            self.send(&multicast);
        }
    }

    /// Passes an event to the operation. Performs its actions, except the command to send.
    fn step(&self, event: Event) -> Option<Multicast> {
        let elapsed = self.started.elapsed();
        let mut state = self.state.lock();
        // The deadline may have moved since the caller read it.
        if matches!(event, Event::Timeout) && elapsed < state.operation.deadline() {
            return None;
        }
        let actions = state.operation.handle(event, elapsed);
        if let Some(result) = actions.result
            && let Some(caller) = state.caller.take()
        {
            // The caller may be gone.
            let _ = caller.send(result);
        }
        drop(state);
        if let Some(retry) = actions.retry {
            let give_up = self.started + retry.deadline;
            for node in retry.nodes.iter() {
                let command = Arc::clone(&retry.command);
                self.cluster.retries.push(node, command, give_up);
            }
        }
        actions.send
    }

    fn send(self: &Arc<Self>, multicast: &Multicast) {
        for node in multicast.nodes.iter() {
            let call = Call {
                command: Arc::clone(&multicast.command),
                receiver: Arc::clone(self) as _,
                tag: multicast.tag,
                deadline: self.started + multicast.deadline,
            };
            if let Err(abstention) = self.cluster.batchers[node].submit(call) {
                self.handle(Event::Answer {
                    node,
                    tag: multicast.tag,
                    answer: Err(abstention),
                });
            }
        }
    }
}

impl<O: Operation> Receiver for Running<O> {
    fn is_waiting(&self, tag: u8) -> bool {
        self.state.lock().operation.is_waiting(tag)
    }

    fn receive(self: Arc<Self>, node: usize, tag: u8, answer: Answer<Reply>) {
        self.handle(Event::Answer { node, tag, answer });
    }

    fn trace_context(&self) -> Context {
        self.trace_context.clone()
    }
}

/// Sends a command to one node and returns its reply.
pub(crate) async fn ask(cluster: &Arc<Cluster>, node: usize, command: Command) -> Answer<Reply> {
    let timeout = cluster.longest_call();
    let first_reply = |_, answer, _| Some(answer);
    let question = Question::new(cluster, command, timeout, first_reply);
    start(cluster, question.only(NodeSet::of(node)))
        .result()
        .await
}

/// Extracts the vote from the reply to a command. A reply of another type counts as silence.
macro_rules! vote {
    ($answer:expr, $command:ident) => {
        $answer.and_then(|reply| match reply {
            $crate::protocol::node::Reply::$command(vote) => Ok(vote),
            _ => Err($crate::protocol::Abstention::Silent),
        })
    };
}
pub(crate) use vote;

/// A scatter-gather operation: sends one command to the nodes, and passes their replies to a
/// function until it returns a result.
pub(crate) struct Question<F> {
    command: Arc<Command>,
    /// The nodes that are asked immediately.
    first: NodeSet,
    unasked: NodeSet,
    /// The nodes that were asked and have not replied yet.
    outstanding: NodeSet,
    hedge_delay: Duration,
    timeout: Duration,
    retry_until: Option<Duration>,
    count: F,
}

impl<F> Question<F> {
    /// Creates an operation that asks all nodes at once. `count` takes a node's index, its reply
    /// and the elapsed time, and returns the result once the replies decide it. It must return a
    /// result when all nodes have replied.
    pub(crate) fn new(cluster: &Cluster, command: Command, timeout: Duration, count: F) -> Self {
        let all = NodeSet::all(cluster.quorum());
        Self {
            command: Arc::new(command),
            first: all,
            unasked: all,
            outstanding: NodeSet::default(),
            hedge_delay: cluster.hedge_delay(timeout),
            timeout,
            retry_until: None,
            count,
        }
    }

    /// Asks only `nodes`.
    pub(crate) fn only(mut self, nodes: NodeSet) -> Self {
        self.unasked = nodes;
        self.first(nodes)
    }

    /// Asks `nodes` first, and the others only if those are slow or do not decide.
    pub(crate) fn first(mut self, nodes: NodeSet) -> Self {
        self.first = nodes;
        self
    }

    /// Asks `nodes` first, and the others once those have replied, or after half the timeout.
    pub(crate) fn after(mut self, nodes: NodeSet) -> Self {
        self.hedge_delay = self.timeout / 2;
        self.first(nodes)
    }

    /// Raises the hedge delay to a quarter of the timeout, for commands that take much longer than
    /// a vote.
    pub(crate) fn with_long_hedge_delay(mut self) -> Self {
        self.hedge_delay = self.timeout / 4;
        self
    }

    /// Retries the command in the background on nodes that do not reply, until `end`.
    pub(crate) fn retry_until(mut self, end: Duration) -> Self {
        self.retry_until = Some(end);
        self
    }

    fn ask(&mut self, nodes: NodeSet) -> Option<Multicast> {
        self.unasked = self.unasked.without(nodes);
        self.outstanding = self.outstanding.union(nodes);
        (!nodes.is_empty()).then(|| self.multicast(nodes, self.timeout))
    }

    fn multicast(&self, nodes: NodeSet, deadline: Duration) -> Multicast {
        Multicast {
            nodes,
            command: Arc::clone(&self.command),
            tag: 0,
            deadline,
        }
    }
}

impl<T, F> Question<F>
where
    F: FnMut(usize, Answer<Reply>, Duration) -> Option<T>,
{
    fn handle_replies(
        &mut self,
        replies: impl IntoIterator<Item = (usize, Answer<Reply>)>,
        elapsed: Duration,
    ) -> Actions<T> {
        let mut result = None;
        let mut failed = NodeSet::default();
        for (node, answer) in replies {
            self.outstanding.remove(node);
            if answer.is_err() {
                failed.insert(node);
            }
            result = result.or((self.count)(node, answer, elapsed));
        }
        if result.is_some() {
            self.unasked = NodeSet::default();
        }
        let retry_until = self.retry_until.filter(|_| !failed.is_empty());
        Actions {
            retry: retry_until.map(|end| self.multicast(failed, end)),
            send: if self.outstanding.is_empty() {
                self.ask(self.unasked)
            } else {
                None
            },
            result,
        }
    }
}

impl<T, F> Operation for Question<F>
where
    T: Send + 'static,
    F: FnMut(usize, Answer<Reply>, Duration) -> Option<T> + Send + 'static,
{
    type Output = T;

    fn handle(&mut self, event: Event, elapsed: Duration) -> Actions<T> {
        match event {
            Event::Start => Actions {
                send: self.ask(self.first),
                ..Actions::default()
            },
            // After its timeout a node counts as silent, and a late reply is ignored.
            Event::Answer { node, answer, .. } if self.outstanding.contains(node) => {
                self.handle_replies([(node, answer)], elapsed)
            }
            Event::Timeout if !self.unasked.is_empty() => Actions {
                send: self.ask(self.unasked),
                ..Actions::default()
            },
            Event::Timeout => {
                let silent = self
                    .outstanding
                    .iter()
                    .map(|node| (node, Err(Abstention::Silent)));
                self.handle_replies(silent, elapsed)
            }
            Event::Answer { .. } | Event::Abandon => Actions::default(),
        }
    }

    fn deadline(&self) -> Duration {
        if self.unasked.is_empty() {
            self.timeout
        } else {
            self.hedge_delay
        }
    }
}
