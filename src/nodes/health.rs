//! The health of a node: its status, and a circuit breaker that decides whether it gets calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::nodes::{AddressChange, Distance, Fault, NodeFacts, Obstacle, Probe};
use crate::protocol::node::Epoch;
use crate::protocol::{Abstention, VoteLabel};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node votes.
    Up,
    /// The node may have lost data. It votes again after this time.
    Quarantined {
        left: Duration,
    },
    /// The node responds, but the gateway refuses to use it in its current condition.
    Refused,
    Down,
}

impl NodeState {
    /// Returns whether calls are sent to the node.
    pub(crate) fn is_in_use(&self) -> bool {
        matches!(self, Self::Up | Self::Quarantined { .. })
    }

    /// Returns the name used in JSON and in metrics.
    pub fn as_str(&self) -> &'static str {
        self.label().as_str()
    }

    pub(crate) fn label(&self) -> VoteLabel {
        match self {
            Self::Up => VoteLabel::Up,
            Self::Quarantined { .. } => VoteLabel::Quarantined,
            Self::Refused => VoteLabel::Refused,
            Self::Down => VoteLabel::Down,
        }
    }
}

/// A reason for not voting on which a decision or advice depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    NotExamined,
    Sealed,
    /// It is in its first quarantine, as far as it and the gateway know.
    Unused,
    /// A gateway has started with other settings before `redlockd reconfigure`.
    EarlyGateway,
    /// It refuses the user or the password.
    Credentials,
}

/// The status of a node, as shown to operators.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    pub state: NodeState,
    /// Why the node is down, refused or still quarantined.
    pub(crate) reason: Option<String>,
    pub(crate) cause: Option<Cause>,
    pub(crate) round_trip: Option<Duration>,
    /// The facts from the last successful probe.
    pub(crate) facts: Option<NodeFacts>,
    /// Why a new connection or some calls would fail, although the node votes.
    pub(crate) obstacle: Option<Obstacle>,
    /// Why the node carries no messages between gateways.
    pub(crate) link_fault: Option<Fault>,
    /// Whether every lease has been copied to the node since it resumed voting.
    pub(crate) is_complete: bool,
    /// The current or recent reaction of the gateway to an address that leads to another server.
    pub(crate) address_change: Option<AddressChange>,
}

impl NodeStatus {
    /// Returns the status of a node of which only the state is known.
    pub(crate) fn new(state: NodeState) -> Self {
        Self {
            state,
            reason: None,
            cause: None,
            round_trip: None,
            facts: None,
            obstacle: None,
            link_fault: None,
            is_complete: false,
            address_change: None,
        }
    }

    /// Returns the status of a node whose probe has failed.
    pub(crate) fn of_fault(fault: &Fault) -> Self {
        let (state, cause) = match fault {
            Fault::Sealed(_) => (NodeState::Refused, Some(Cause::Sealed)),
            Fault::Unauthenticated(_) => (NodeState::Refused, Some(Cause::Credentials)),
            Fault::Refused(_) => (NodeState::Refused, None),
            Fault::NotSent(_) | Fault::Lost(_) => (NodeState::Down, None),
        };
        Self {
            reason: Some(fault.to_string()),
            cause,
            ..Self::new(state)
        }
    }

    /// Returns whether the node votes and has every lease, so that another one may be restarted.
    pub fn is_settled(&self) -> bool {
        self.state == NodeState::Up && self.is_complete
    }
}

/// A circuit breaker for calls to one node, and its status. Failed calls and probes trip the
/// breaker, and only a probe closes it.
#[derive(Debug)]
pub(crate) struct Health {
    faults_in_a_row: AtomicU32,
    is_tripped: AtomicBool,
    recoveries: AtomicU32,
    /// Whether this gateway has seen an outage of the node, and has not swept it since.
    is_sweep_owed: AtomicBool,
    /// Whether the last probe found no quarantine.
    votes: AtomicBool,
    /// Whether the last probe found the node's memory nearly full.
    is_full: AtomicBool,
    pub distance: Distance,
    last: Mutex<LastStatus>,
}

#[derive(Debug)]
struct LastStatus {
    status: NodeStatus,
    /// When the quarantine ends.
    ready_at: Instant,
    epoch: Epoch,
    /// Whether the node reports that it has never voted.
    is_unused: bool,
    /// Whether this gateway has seen the node vote. A node that loses its data forgets that it
    /// voted.
    has_voted: bool,
    /// When the gateway last followed the address to another server.
    followed_at: Option<Instant>,
}

impl LastStatus {
    /// Returns the state now. A quarantine may have ended since the last probe.
    fn state(&self) -> NodeState {
        let left = self.ready_at.saturating_duration_since(Instant::now());
        match &self.status.state {
            NodeState::Quarantined { .. } if left.is_zero() => NodeState::Up,
            NodeState::Quarantined { .. } => NodeState::Quarantined { left },
            state => state.clone(),
        }
    }
}

/// The number of consecutive faults that trip the breaker. One fault may be a lost packet, and two
/// a restart.
const FAULTS_TO_TRIP: u32 = 3;
/// The memory usage, in percent of `maxmemory`, at which a node counts as full. If most nodes are
/// full, no new lock is granted.
const FULL_PERCENT: u64 = 90;
/// How long the status shows that the gateway has followed an address.
const SHOWS_MOVE_FOR: Duration = Duration::from_secs(600);

impl Default for Health {
    fn default() -> Self {
        let status = NodeStatus {
            reason: Some("not asked yet".to_owned()),
            cause: Some(Cause::NotExamined),
            ..NodeStatus::new(NodeState::Down)
        };
        Self {
            faults_in_a_row: AtomicU32::new(0),
            is_tripped: AtomicBool::new(true),
            recoveries: AtomicU32::new(0),
            is_sweep_owed: AtomicBool::new(false),
            votes: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            distance: Distance::default(),
            last: Mutex::new(LastStatus {
                status,
                ready_at: Instant::now(),
                epoch: Epoch::default(),
                is_unused: false,
                has_voted: false,
                followed_at: None,
            }),
        }
    }
}

impl Health {
    /// Returns whether calls are sent to the node.
    pub(crate) fn is_reachable(&self) -> bool {
        !self.is_tripped.load(Ordering::Relaxed)
    }

    /// Returns whether the node has responded to its last call or probe.
    pub(crate) fn is_responding(&self) -> bool {
        self.is_reachable() && self.faults_in_a_row.load(Ordering::Relaxed) == 0
    }

    /// Returns whether the node is likely to reply promptly with a vote.
    pub(crate) fn is_promising(&self) -> bool {
        self.is_responding() && self.votes.load(Ordering::Relaxed)
    }

    /// Returns whether the breaker has tripped because of a failure, and not because the node has not
    /// been probed yet.
    pub(crate) fn was_away(&self) -> bool {
        !self.is_reachable() && self.last.lock().status.cause != Some(Cause::NotExamined)
    }

    /// Returns how often a probe has closed the breaker.
    pub(crate) fn recoveries(&self) -> u32 {
        self.recoveries.load(Ordering::Relaxed)
    }

    /// Counts the node as incomplete until [`Self::record_sweep`], whatever the node reports. Another
    /// gateway may mark it as complete without knowing of the outage that this one has seen.
    pub(crate) fn demand_sweep(&self) {
        self.is_sweep_owed.store(true, Ordering::Relaxed);
    }

    /// Records that this gateway has swept the node since its last outage.
    pub(crate) fn record_sweep(&self) {
        self.is_sweep_owed.store(false, Ordering::Relaxed);
    }

    /// Returns whether the node has too little memory left for new locks.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Returns the abstention to report for a node whose breaker has tripped.
    pub(crate) fn absence(&self) -> Abstention {
        if self.last.lock().status.state == NodeState::Refused {
            Abstention::Refused
        } else {
            Abstention::Unreachable
        }
    }

    pub(crate) fn status(&self) -> NodeStatus {
        let last = self.last.lock();
        let mut status = last.status.clone();
        status.state = last.state();
        if status.state == NodeState::Up {
            (status.reason, status.cause) = (None, None);
        }
        status
    }

    pub(crate) fn call_succeeded(&self) {
        self.faults_in_a_row.store(0, Ordering::Relaxed);
    }

    /// Counts a failed call. Returns whether it tripped the breaker.
    pub(crate) fn call_failed(&self, fault: &Fault) -> bool {
        let faults = self.faults_in_a_row.fetch_add(1, Ordering::Relaxed) + 1;
        if faults < FAULTS_TO_TRIP || self.is_tripped.swap(true, Ordering::Relaxed) {
            return false;
        }
        self.set_down(fault);
        true
    }

    /// Stores the result of a probe and closes the breaker. Returns whether the state of the node
    /// changed.
    pub(crate) fn probe_succeeded(&self, probe: Probe) -> bool {
        let left = probe.quarantine_left;
        let state = if left.is_zero() {
            NodeState::Up
        } else {
            NodeState::Quarantined { left }
        };
        self.votes.store(left.is_zero(), Ordering::Relaxed);
        let memory = probe.facts.memory_percent.unwrap_or_default();
        self.is_full
            .store(memory >= FULL_PERCENT, Ordering::Relaxed);
        self.distance.observe(probe.round_trip);
        let mut last = self.last.lock();
        let changed = state.as_str() != last.status.state.as_str();
        let reason = last.status.reason.take();
        let reason = reason.filter(|_| !changed && !left.is_zero());
        let has_voted = last.has_voted || last.state() == NodeState::Up;
        let is_unused = (probe.is_unused && !has_voted).then_some(Cause::Unused);
        let cause = is_unused.or(probe.is_resumable.then_some(Cause::EarlyGateway));
        *last = LastStatus {
            status: NodeStatus {
                state,
                reason,
                cause,
                round_trip: Some(probe.round_trip),
                facts: Some(probe.facts),
                obstacle: last.status.obstacle.take(),
                link_fault: last.status.link_fault.take(),
                is_complete: probe.is_complete && !self.is_sweep_owed.load(Ordering::Relaxed),
                address_change: last.status.address_change,
            },
            ready_at: Instant::now() + left,
            epoch: probe.epoch,
            is_unused: probe.is_unused,
            has_voted,
            followed_at: last.followed_at,
        };
        drop(last);
        self.call_succeeded();
        if self.is_tripped.swap(false, Ordering::Relaxed) {
            self.recoveries.fetch_add(1, Ordering::Relaxed);
        }
        changed
    }

    /// Returns the time left in the node's quarantine, and its end in milliseconds on the node's
    /// clock.
    pub(crate) fn quarantine(&self) -> Option<(Duration, u64)> {
        let last = self.last.lock();
        match last.state() {
            NodeState::Quarantined { left } => Some((left, last.epoch.ready_at_ms)),
            _ => None,
        }
    }

    /// Returns the node's marker if the node votes but may lack leases that the others have.
    pub(crate) fn incomplete(&self) -> Option<Arc<str>> {
        let last = self.last.lock();
        let is_incomplete = last.state() == NodeState::Up && !last.status.is_complete;
        is_incomplete.then(|| Arc::clone(&last.epoch.text))
    }

    /// Returns whether this gateway has seen the node vote.
    pub(crate) fn has_voted(&self) -> bool {
        let last = self.last.lock();
        last.has_voted || last.state() == NodeState::Up
    }

    /// Returns whether the node has never voted, as far as the node and this gateway know.
    pub(crate) fn is_unused(&self) -> bool {
        let last = self.last.lock();
        last.is_unused && !last.has_voted
    }

    /// Stores the result of [`Node::rehearse`](crate::nodes::Node::rehearse). Returns whether it
    /// found a new obstacle.
    pub(crate) fn rehearsed(&self, obstacle: Option<Obstacle>) -> bool {
        let status = &mut self.last.lock().status;
        let is_new = obstacle.is_some() && status.obstacle != obstacle;
        status.obstacle = obstacle;
        is_new
    }

    /// Stores the result of an address check. Returns whether the result is new and should be
    /// reported.
    pub(crate) fn record_address(&self, change: Option<AddressChange>) -> bool {
        let mut last = self.last.lock();
        let has_followed = change == Some(AddressChange::Followed);
        if has_followed {
            last.followed_at = Some(Instant::now());
        }
        let is_new = has_followed || change.is_some() && change != last.status.address_change;
        let lately = last.followed_at.filter(|at| at.elapsed() < SHOWS_MOVE_FOR);
        last.status.address_change = change.or(lately.map(|_| AddressChange::Followed));
        is_new
    }

    /// Stores why the node cannot relay messages between gateways, or `None` if it can.
    pub(crate) fn set_link(&self, fault: Option<Fault>) {
        self.last.lock().status.link_fault = fault;
    }

    /// Stores what a quarantined node waits for.
    pub(crate) fn set_waiting(&self, reason: String) {
        let status = &mut self.last.lock().status;
        if matches!(status.state, NodeState::Quarantined { .. }) {
            status.reason = Some(reason);
        }
    }

    /// Stores why a probe failed. Returns whether the state of the node or the reason of its
    /// refusal changed.
    ///
    /// A refusal or a refused connection trips the breaker at once. A timeout counts only as one
    /// failed call, because the gateway itself may be overloaded, which makes all nodes seem
    /// silent.
    pub(crate) fn probe_failed(&self, fault: &Fault) -> bool {
        // Until the node responds again, assume that it may have restarted.
        self.last.lock().status.is_complete = false;
        if matches!(fault, Fault::Lost(_)) && self.is_reachable() {
            return self.call_failed(fault);
        }
        self.is_tripped.store(true, Ordering::Relaxed);
        self.set_down(fault)
    }

    fn set_down(&self, fault: &Fault) -> bool {
        let NodeStatus {
            state,
            reason,
            cause,
            ..
        } = NodeStatus::of_fault(fault);
        let mut last = self.last.lock();
        last.has_voted |= last.state() == NodeState::Up;
        let status = &mut last.status;
        let changed = status.cause == Some(Cause::NotExamined)
            || status.state.as_str() != state.as_str()
            || (state == NodeState::Refused && status.reason != reason);
        status.state = state;
        (status.reason, status.cause) = (reason, cause);
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up() -> Health {
        let health = Health::default();
        let probe = Probe {
            quarantine_left: Duration::ZERO,
            epoch: Epoch::default(),
            is_complete: true,
            is_unused: false,
            is_resumable: false,
            round_trip: Duration::ZERO,
            facts: NodeFacts::default(),
        };
        health.probe_succeeded(probe);
        health
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_has_voted_does_not_look_unused_when_its_data_is_lost() {
        const QUARANTINE: Duration = Duration::from_secs(1);
        let probe_new = |health: &Health| {
            health.probe_succeeded(Probe {
                quarantine_left: QUARANTINE,
                epoch: Epoch::default(),
                is_complete: true,
                is_unused: true,
                is_resumable: false,
                round_trip: Duration::ZERO,
                facts: NodeFacts::default(),
            });
            health.is_unused()
        };
        assert!(!probe_new(&up()));
        let health = Health::default();
        assert!(probe_new(&health));
        // No probe sees it vote.
        tokio::time::advance(QUARANTINE).await;
        health.probe_failed(&Fault::NotSent("connection refused".into()));
        assert!(!probe_new(&health));
        assert!(!probe_new(&health));
    }

    #[test]
    fn the_result_of_the_first_probe_is_a_change() {
        assert!(Health::default().probe_failed(&Fault::NotSent("connection refused".into())));
    }

    #[test]
    fn three_probes_without_a_response_trip_the_breaker() {
        let health = up();
        let silent = Fault::Lost("no response in time".into());
        assert_eq!(
            [(); 3].map(|()| (health.probe_failed(&silent), health.is_reachable())),
            [(false, true), (false, true), (true, false)]
        );
    }

    #[test]
    fn another_node_cannot_be_restarted_after_a_single_probe_without_a_response() {
        let health = up();
        assert!(health.status().is_settled());
        health.probe_failed(&Fault::Lost("no response in time".into()));
        assert!(!health.status().is_settled());
    }

    #[test]
    fn a_refusal_or_a_refused_connection_trips_the_breaker_at_once() {
        let (refused, not_sent) = (Fault::Refused("no".into()), Fault::NotSent("no".into()));
        for (fault, state, absence) in [
            (refused, NodeState::Refused, Abstention::Refused),
            (not_sent, NodeState::Down, Abstention::Unreachable),
        ] {
            let health = up();
            assert!(health.probe_failed(&fault));
            assert!(!health.is_reachable());
            assert_eq!((health.status().state, health.absence()), (state, absence));
        }
    }
}
