//! The state machine of one acquire attempt: rounds of votes, followed by a grant or by an undo of
//! everything that was written.
//!
//! A majority of the nodes is asked first. If that majority is slow or does not decide, the request
//! is hedged: the other nodes are asked in the same round. A node whose reply is lost may have
//! accepted, so it gets a cancel like one that did. The cancel is sent only after the node's reply,
//! so that it cannot overtake the acquire.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::operation::{Actions, Event, Multicast, Operation, vote};
use crate::protocol::node::{Acquire, Command};
use crate::protocol::{
    Abstention, AcquireDecision, AcquireError, AcquireRequest, AcquireTally, AcquireVote, Answer,
    AttemptId, Ballot, ErrorCode, Grant, LeaseBounds, LeaseHash, NodeName, NodeSet, Quorum,
};

type Outcome = Result<Grant, AcquireError>;

pub(crate) struct Attempt {
    terms: Terms,
    bounds: LeaseBounds,
    /// The command of this round.
    acquire: Acquire,
    tally: AcquireTally,
    stage: Stage,
    /// The deadline for the votes of this round.
    round_ends: Duration,
    /// The nodes that have not been asked in this round.
    unasked: NodeSet,
    /// For each node, the number of replies still expected, including those to earlier rounds.
    outstanding: Vec<u8>,
    /// The nodes that accepted in any round.
    accepted: NodeSet,
    /// The nodes that may have accepted, because their reply was lost.
    doubtful: NodeSet,
    /// The nodes that accepted and have not confirmed the cancel yet.
    undoing: NodeSet,
    /// Until when the refusal of a slot waits for late votes, so that they are undone too. If the
    /// lease's next attempt overtook their cancel, a node would keep the lease in the wrong slot.
    late_votes_end: Option<Duration>,
}

/// The parameters of an attempt that do not come from the request.
pub(crate) struct Terms {
    pub nodes: Arc<[NodeName]>,
    /// The nodes that are asked first.
    pub first: NodeSet,
    /// How long to wait for the `first` nodes before the others are asked as well.
    pub hedge_delay: Duration,
    pub call_timeout: Duration,
    /// Maximum time that the caller waits for a failed attempt to be undone.
    pub undo_timeout: Duration,
    /// The setting `clock_jump_margin`.
    pub margin: Duration,
    /// How long nodes refuse new shared holders if the present ones block this attempt.
    pub holds_back: Duration,
    /// Returns a new ballot greater than its argument.
    pub next_ballot: Box<dyn FnMut(Ballot) -> Ballot + Send>,
}

enum Stage {
    Voting,
    Granted,
    /// The attempt failed or was abandoned. The caller gets the error when the nodes have undone
    /// it, or at `until`.
    Undoing {
        error: AcquireError,
        until: Duration,
    },
}

/// The tag of a cancel. The tag of an acquire is its round number, which starts at 1.
const CANCEL: u8 = 0;

impl Attempt {
    pub(crate) fn new(
        request: &AcquireRequest,
        lease: LeaseHash,
        id: AttemptId,
        mut terms: Terms,
    ) -> Self {
        let ballot = (terms.next_ballot)(Ballot::default());
        Self {
            bounds: request.bounds,
            acquire: Acquire {
                key: request.locks.record_key(lease),
                lease,
                attempt: id,
                ballot,
                over: None,
                ttl: request.ttl.get() + request.bounds.lock_delay,
                labels: request.labels.clone(),
                lifetime: request.bounds.from(ballot),
                mode: request.mode,
                holds_back: terms.holds_back,
                members: request.locks.members().into(),
            },
            tally: AcquireTally::new(&terms.nodes, request, terms.margin, ballot),
            stage: Stage::Voting,
            round_ends: terms.call_timeout,
            unasked: all(&terms),
            outstanding: vec![0; terms.nodes.len()],
            accepted: NodeSet::default(),
            doubtful: NodeSet::default(),
            undoing: NodeSet::default(),
            late_votes_end: None,
            terms,
        }
    }

    /// Returns the last command, and the nodes that it was not sent to.
    pub(crate) fn unsent(&self) -> (Acquire, NodeSet) {
        (self.acquire.clone(), self.unasked)
    }

    pub(crate) fn rounds(&self) -> u8 {
        self.tally.round()
    }

    pub(crate) fn tally(&self) -> &AcquireTally {
        &self.tally
    }

    /// Returns whether the attempt had to ask more nodes than the first majority.
    pub(crate) fn is_widened(&self) -> bool {
        self.unasked.is_empty() && self.terms.first != all(&self.terms)
    }

    /// Returns whether the nodes that were asked first were enough for the grant.
    pub(crate) fn is_granted_by_first(&self) -> bool {
        self.terms.first == all(&self.terms) || self.terms.first.without(self.accepted).is_empty()
    }

    fn ask(&mut self, nodes: NodeSet) -> Actions<Outcome> {
        self.unasked = self.unasked.without(nodes);
        nodes.iter().for_each(|node| self.outstanding[node] += 1);
        let command = Command::Acquire(self.acquire.clone());
        Actions::send(nodes, command, self.tally.round(), self.round_ends)
    }

    fn handle_vote(
        &mut self,
        node: usize,
        round: u8,
        answer: Answer<AcquireVote>,
        elapsed: Duration,
    ) -> Actions<Outcome> {
        self.outstanding[node] -= 1;
        match &answer {
            Ok(AcquireVote::Accepted) => self.accepted.insert(node),
            Err(abstention) if abstention.may_have_written() => self.doubtful.insert(node),
            _ => {}
        }
        match self.stage {
            Stage::Voting => {
                let decision = self.tally.vote(node, round, answer, elapsed);
                self.act_on_decision(decision, elapsed)
            }
            Stage::Undoing { .. } => self.undo_late_vote(node, elapsed),
            Stage::Granted => Actions::default(),
        }
    }

    fn undo_late_vote(&mut self, node: usize, elapsed: Duration) -> Actions<Outcome> {
        let mut actions = Actions::default();
        if self.must_undo(node) {
            actions = self.cancel(NodeSet::of(node), elapsed);
        }
        if self.late_votes_end.is_some() {
            if self.must_undo(node) && self.accepted.contains(node) {
                self.undoing.insert(node);
            }
            actions.result = self.error_if_undone();
        }
        actions
    }

    fn has_all_votes(&self) -> bool {
        self.outstanding.iter().all(|answers| *answers == 0)
    }

    fn act_on_decision(
        &mut self,
        decision: AcquireDecision,
        elapsed: Duration,
    ) -> Actions<Outcome> {
        match decision {
            AcquireDecision::Pending if self.has_all_votes() => self.ask(self.unasked),
            AcquireDecision::Pending => Actions::default(),
            AcquireDecision::NextRound { floor, over } => {
                let ballot = (self.terms.next_ballot)(floor);
                self.tally.next_round(ballot);
                self.acquire.ballot = ballot;
                self.acquire.over = over;
                self.acquire.lifetime = self.bounds.from(ballot);
                self.acquire.mode = self.tally.mode();
                self.round_ends = elapsed + self.terms.call_timeout;
                self.unasked = all(&self.terms);
                self.ask(self.unasked)
            }
            AcquireDecision::Done(Ok(grant)) => {
                self.stage = Stage::Granted;
                Actions::result(Ok(grant))
            }
            AcquireDecision::Done(Err(error)) => {
                if self.acquire.mode.is_slot() && error.code() == ErrorCode::Locked {
                    self.late_votes_end = Some(elapsed + self.terms.hedge_delay);
                }
                self.undo(error, elapsed)
            }
        }
    }

    /// Cancels the attempt on the nodes that have replied and may have a record of it. The other
    /// nodes get their cancel when they reply.
    fn undo(&mut self, error: AcquireError, elapsed: Duration) -> Actions<Outcome> {
        let nodes: NodeSet = (0..self.outstanding.len())
            .filter(|node| self.must_undo(*node))
            .collect();
        self.undoing = nodes.intersection(self.accepted);
        self.stage = Stage::Undoing {
            error,
            until: elapsed + self.terms.undo_timeout,
        };
        Actions {
            result: self.error_if_undone(),
            ..self.cancel(nodes, elapsed)
        }
    }

    /// Returns whether the node may have a record of this attempt, and no acquire to it is in
    /// flight.
    fn must_undo(&self, node: usize) -> bool {
        let may_have_record = self.accepted.contains(node) || self.doubtful.contains(node);
        self.outstanding[node] == 0 && may_have_record
    }

    fn cancel(&self, nodes: NodeSet, elapsed: Duration) -> Actions<Outcome> {
        let deadline = elapsed + self.terms.undo_timeout;
        Actions::send(nodes, self.cancel_command(), CANCEL, deadline)
    }

    fn cancel_command(&self) -> Command {
        Command::Cancel {
            key: self.acquire.key.clone(),
            lease: self.acquire.lease,
            attempt: self.acquire.attempt,
            up_to: self.acquire.ballot,
        }
    }

    fn record_cancel(&mut self, node: usize, is_done: bool, elapsed: Duration) -> Actions<Outcome> {
        self.undoing.remove(node);
        // The node may have written the record as late as the call timeout. One TTL after that, the
        // record has expired and the cancel is no longer needed.
        let expires = elapsed + self.acquire.ttl + self.terms.call_timeout;
        let retry = || Multicast {
            nodes: NodeSet::of(node),
            command: Arc::new(self.cancel_command()),
            tag: CANCEL,
            deadline: expires,
        };
        Actions {
            retry: (!is_done).then(retry),
            result: self.error_if_undone(),
            ..Actions::default()
        }
    }

    fn error_if_undone(&self) -> Option<Outcome> {
        if self.late_votes_end.is_some() && !self.has_all_votes() {
            return None;
        }
        match &self.stage {
            Stage::Undoing { error, .. } if self.undoing.is_empty() => Some(Err(error.clone())),
            _ => None,
        }
    }

    /// Counts the nodes that have not replied in time as silent.
    fn round_timed_out(&mut self, elapsed: Duration) -> Actions<Outcome> {
        for node in 0..self.outstanding.len() {
            if self.outstanding[node] > 0 {
                let silent = Err(Abstention::Silent);
                let round = self.tally.round();
                let decision = self.tally.vote(node, round, silent, elapsed);
                if decision != AcquireDecision::Pending {
                    return self.act_on_decision(decision, elapsed);
                }
            }
        }
        Actions::default()
    }
}

impl Operation for Attempt {
    type Output = Outcome;

    fn handle(&mut self, event: Event, elapsed: Duration) -> Actions<Outcome> {
        match event {
            Event::Start => self.ask(self.terms.first),
            Event::Answer {
                node,
                tag: CANCEL,
                answer,
            } => self.record_cancel(node, answer.is_ok(), elapsed),
            Event::Answer { node, tag, answer } => {
                let vote = vote!(answer, Acquire);
                self.handle_vote(node, tag, vote, elapsed)
            }
            Event::Timeout => match &self.stage {
                Stage::Voting if !self.unasked.is_empty() => self.ask(self.unasked),
                Stage::Voting => self.round_timed_out(elapsed),
                Stage::Granted => Actions::default(),
                Stage::Undoing { .. } if self.late_votes_end.is_some() => {
                    self.late_votes_end = None;
                    Actions {
                        result: self.error_if_undone(),
                        ..Actions::default()
                    }
                }
                Stage::Undoing { error, .. } => Actions::result(Err(error.clone())),
            },
            Event::Abandon => {
                if let Stage::Undoing { .. } = self.stage {
                    return Actions {
                        result: self.error_if_undone(),
                        ..Actions::default()
                    };
                }
                if let Stage::Granted = self.stage {
                    // The lease may already have been replicated to the other nodes.
                    self.doubtful = self.doubtful.union(self.unasked);
                }
                self.undo(AcquireError::Undecided, elapsed)
            }
        }
    }

    fn deadline(&self) -> Duration {
        match self.stage {
            Stage::Undoing { until, .. } => self.late_votes_end.unwrap_or(until),
            Stage::Voting if !self.unasked.is_empty() => self.terms.hedge_delay,
            Stage::Voting | Stage::Granted => self.round_ends,
        }
    }

    fn is_waiting(&self, tag: u8) -> bool {
        match self.stage {
            // Queued acquires are sent even after a grant: a lease on more than a majority is
            // safer.
            Stage::Voting | Stage::Granted => tag == self.tally.round(),
            Stage::Undoing { .. } => tag == CANCEL,
        }
    }
}

fn all(terms: &Terms) -> NodeSet {
    NodeSet::all(Quorum::of(terms.nodes.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::node::Reply;
    use crate::protocol::{Holder, LockKey, Mode, Slot, Ttl, TtlBounds};

    const MS: Duration = Duration::from_millis(1);
    const TTL: Duration = Duration::from_secs(10);

    /// Creates an attempt on five nodes that asks nodes 0, 1 and 2 first, and hedges after 5 ms.
    fn attempt(mode: Mode) -> Attempt {
        let name = |number| NodeName::new(&format!("n{number}")).unwrap();
        let ttl = Ttl::new(TTL, TtlBounds::new(TTL, Duration::ZERO)).unwrap();
        let request = AcquireRequest::of(LockKey::new("a").unwrap(), None, ttl);
        let request = AcquireRequest { mode, ..request };
        let lease = LeaseHash::PLACEHOLDER;
        let mut last = 100;
        let terms = Terms {
            nodes: (0..5).map(name).collect(),
            first: [0, 1, 2].into_iter().collect(),
            hedge_delay: 5 * MS,
            call_timeout: 20 * MS,
            undo_timeout: 100 * MS,
            margin: Duration::ZERO,
            holds_back: Duration::ZERO,
            next_ballot: Box::new(move |above| {
                last = (last + 1).max(above.micros() + 1);
                Ballot::from_micros(last)
            }),
        };
        Attempt::new(&request, lease, AttemptId(7), terms)
    }

    fn votes(node: usize, round: u8, vote: AcquireVote) -> Event {
        Event::Answer {
            node,
            tag: round,
            answer: Ok(Reply::Acquire(vote)),
        }
    }

    fn accepts(node: usize) -> Event {
        votes(node, 1, AcquireVote::Accepted)
    }

    fn refuses(node: usize) -> Event {
        votes(node, 1, AcquireVote::Busy(Holder::default()))
    }

    fn is_stale(node: usize) -> Event {
        let floor = Ballot::from_micros(200);
        votes(node, 1, AcquireVote::Stale { floor })
    }

    fn is_silent(node: usize, tag: u8) -> Event {
        Event::Answer {
            node,
            tag,
            answer: Err(Abstention::Silent),
        }
    }

    fn confirms_cancel(node: usize) -> Event {
        Event::Answer {
            node,
            tag: CANCEL,
            answer: Ok(Reply::Cancel { freed: true }),
        }
    }

    /// Describes actions in words, such as `ask 0 1 2` or `cancel 0, locked`.
    fn describe(actions: Actions<Outcome>) -> String {
        let describe_message = |verb: Option<&str>, multicast: Multicast| {
            let command = verb.unwrap_or(match *multicast.command {
                Command::Cancel { .. } => "cancel",
                _ => "ask",
            });
            let nodes: Vec<_> = multicast
                .nodes
                .iter()
                .map(|node| node.to_string())
                .collect();
            format!("{command} {}", nodes.join(" "))
        };
        let result = actions.result.map(|result| match result {
            Ok(grant) => format!("grant {}", grant.fencing_token.get()),
            Err(error) => error.code().as_str().to_owned(),
        });
        let send = actions
            .send
            .map(|multicast| describe_message(None, multicast));
        let retry = actions
            .retry
            .map(|retry| describe_message(Some("retry"), retry));
        let parts: Vec<_> = [send, retry, result].into_iter().flatten().collect();
        parts.join(", ")
    }

    /// Passes the events to an attempt, one per millisecond, and checks the resulting actions.
    fn check(table: impl IntoIterator<Item = (Event, &'static str)>) {
        check_in(Mode::Exclusive, table);
    }

    fn check_in(mode: Mode, table: impl IntoIterator<Item = (Event, &'static str)>) {
        let mut attempt = attempt(mode);
        assert_eq!(
            describe(attempt.handle(Event::Start, Duration::ZERO)),
            "ask 0 1 2"
        );
        for (step, (event, expected)) in table.into_iter().enumerate() {
            let elapsed = (step as u32 + 1) * MS;
            let actions = describe(attempt.handle(event, elapsed));
            assert_eq!(actions, expected, "step {step}");
        }
    }

    #[test]
    fn the_first_majority_grants_the_lease() {
        check([
            (accepts(0), ""),
            (accepts(1), ""),
            (accepts(2), "grant 101"),
        ]);
    }

    #[test]
    fn the_others_are_asked_if_the_first_majority_does_not_decide() {
        check([
            (accepts(0), ""),
            (refuses(1), ""),
            (accepts(2), "ask 3 4"),
            (accepts(4), "grant 101"),
        ]);
    }

    #[test]
    fn the_others_are_asked_if_the_first_majority_is_slow() {
        check([
            (accepts(0), ""),
            (Event::Timeout, "ask 3 4"),
            (accepts(3), ""),
            (accepts(4), "grant 101"),
            // Late replies from the slow nodes change nothing.
            (accepts(1), ""),
            (is_silent(2, 1), ""),
        ]);
    }

    #[test]
    fn a_stale_ballot_leads_to_a_round_above_it_on_all_nodes() {
        check([
            (is_stale(0), ""),
            (is_stale(1), ""),
            (is_stale(2), "ask 0 1 2 3 4"),
            (votes(3, 2, AcquireVote::Accepted), ""),
            (votes(4, 2, AcquireVote::Accepted), ""),
            (votes(0, 2, AcquireVote::Accepted), "grant 201"),
        ]);
    }

    #[test]
    fn a_refused_attempt_is_undone_before_the_caller_gets_the_error() {
        check([
            (accepts(0), ""),
            (refuses(1), ""),
            (refuses(2), "ask 3 4"),
            (refuses(3), "cancel 0"),
            // This node gets its cancel only after it has replied.
            (accepts(4), "cancel 4"),
            (confirms_cancel(0), "locked"),
        ]);
    }

    #[test]
    fn the_refusal_of_a_slot_waits_briefly_until_late_votes_are_undone() {
        let slot = Mode::Slot(Slot {
            number: 1,
            limit: 2,
        });
        let endings = [
            vec![(accepts(4), "cancel 4"), (confirms_cancel(4), "locked")],
            vec![(refuses(4), "locked")],
            vec![(Event::Timeout, "locked"), (accepts(4), "cancel 4")],
        ];
        for ending in endings {
            let hedge = [(Event::Timeout, "ask 3 4")].into_iter();
            let refusals = (0..4).map(|node| (refuses(node), ""));
            check_in(slot, hedge.chain(refusals).chain(ending));
        }
    }

    #[test]
    fn a_silent_node_gets_a_cancel_that_is_retried_in_the_background() {
        check([
            (Event::Timeout, "ask 3 4"),
            (accepts(0), ""),
            (Event::Timeout, "cancel 0"),
            (is_silent(1, 1), "cancel 1"),
            (is_silent(1, CANCEL), "retry 1"),
            (confirms_cancel(0), "indeterminate"),
        ]);
    }

    #[test]
    fn the_caller_does_not_wait_longer_than_the_timeout_until_the_attempt_is_undone() {
        check([
            (accepts(0), ""),
            (refuses(1), ""),
            (refuses(2), "ask 3 4"),
            (refuses(3), "cancel 0"),
            (Event::Timeout, "locked"),
        ]);
    }

    #[test]
    fn an_abandoned_attempt_is_undone_whether_it_was_granted_or_not() {
        check([
            (accepts(0), ""),
            (Event::Abandon, "cancel 0"),
            (accepts(1), "cancel 1"),
            (refuses(2), ""),
            (confirms_cancel(0), "locked"),
        ]);
        check([
            (accepts(0), ""),
            (accepts(1), ""),
            (accepts(2), "grant 101"),
            // The lease may have been replicated to the last two nodes.
            (Event::Abandon, "cancel 0 1 2 3 4"),
        ]);
    }
}
