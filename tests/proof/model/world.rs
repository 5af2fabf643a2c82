//! The nodes, the running requests, and the effect of each action on them.

use super::configuration::{Configuration, Mutant, START, Ticks, Verb};
use super::gateway::{self, Asking, Grant, Phase};
use super::history::History;
use super::message::{LeaseCopy, Message, Vote};
use super::node::{Node, Record};

/// The state of the model. Nodes are sorted, since their order makes no difference.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct World {
    /// The true time. Gateways and holders measure durations without error.
    pub now: Ticks,
    pub nodes: Vec<Node>,
    pub phases: Vec<Phase>,
    pub history: History,
    pub left: Left,
}

/// How many faults may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Left {
    pub lost_replies: u8,
    pub duplicates: u8,
    pub crashes: u8,
    pub jumps: u8,
    pub excursions: u8,
}

/// The outcome of delivering a message. A message that never arrives needs no action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    Answered,
    ReplyLost,
    /// The node replies, and the message is delivered again later.
    Duplicated,
    /// Sent under an earlier epoch of the node. Only cancels and releases have an effect then.
    OfEarlierEpoch,
}

impl World {
    pub fn new(c: &Configuration) -> Self {
        let mut nodes: Vec<Node> = (0..c.nodes).map(|index| Node::new(index, c)).collect();
        nodes.sort_unstable();
        let left = Left {
            lost_replies: c.lost_replies,
            duplicates: c.duplicates,
            crashes: c.crashes,
            jumps: c.jumps,
            excursions: c.excursions,
        };
        let mut world = Self {
            now: START,
            nodes,
            phases: vec![Phase::Waiting; c.requests.len()],
            history: History::default(),
            left,
        };
        for (request, reached) in &c.sent {
            world.start(*request, c);
            for node in 0..c.nodes {
                let messages = std::mem::take(&mut world.nodes[node].inbox);
                let messages = messages.into_iter().filter(|_| reached >> node & 1 == 1);
                messages.for_each(|message| world.deliver(node, message, Fate::Answered, c));
            }
            if let Phase::Asking(_) = world.phases[*request] {
                world.phases[*request] = Phase::Over;
            }
        }
        if c.is_first_undone {
            world.cancel(0, START + c.requests[0].skew);
        }
        world.settle(c);
        world
    }

    pub fn clock(&self, node: usize) -> Ticks {
        self.now + self.nodes[node].offset
    }

    /// Returns the median of the nodes' clocks.
    pub fn reference(&self) -> Ticks {
        let mut clocks: Vec<_> = (0..self.nodes.len()).map(|node| self.clock(node)).collect();
        clocks.sort_unstable();
        clocks[clocks.len() / 2]
    }

    /// Returns whether mutual exclusion holds: all valid leases are compatible with each other.
    pub fn is_exclusive(&self, c: &Configuration) -> bool {
        let holders = (0..self.phases.len())
            .filter(|request| matches!(self.phases[*request], Phase::Holding { .. }));
        let mut holders = holders.map(|request| c.requests[request]);
        let Some(first) = holders.next() else {
            return true;
        };
        holders.all(|other| other.lease == first.lease || other.shares && first.shares)
    }

    /// Returns whether a token has decreased, or will decrease because a majority holds a lease
    /// whose token is below that of a later grant. The next extend would find that lease.
    pub fn is_disordered(&self, c: &Configuration) -> bool {
        let falls = |record: &Record, shares: bool| {
            let (lease, ballot) = (record.lease, record.ballot);
            let holds = |index: &usize| {
                let own = self.nodes[*index].own(self.clock(*index), lease, shares, c);
                own.is_some_and(|record| record.ballot == ballot)
            };
            self.history.has_passed(lease, shares, ballot)
                && c.majority() <= (0..self.nodes.len()).filter(holds).count()
        };
        let mut kept = self.nodes.iter().map(|node| &node.kept);
        self.history.is_disordered
            || c.repairs()
                && kept.any(|kept| {
                    kept.record.iter().any(|record| falls(record, false))
                        || kept.sharers.iter().any(|record| falls(record, true))
                })
    }

    pub fn tick(&mut self) {
        self.now += 1;
        for phase in &mut self.phases {
            if matches!(phase, Phase::Holding { until } if *until < self.now) {
                *phase = Phase::Over;
            }
        }
    }

    pub fn start(&mut self, request: usize, c: &Configuration) {
        let asked = c.requests[request];
        let mut ballot = self.now + asked.skew;
        if let Verb::Release { names_token } = asked.verb {
            self.stop_using(asked.lease, c);
            ballot = self
                .history
                .token(asked.lease)
                .filter(|_| names_token)
                .unwrap_or(ballot);
        }
        let bounds = self.history.bounds(asked.lease, asked.shares);
        self.phases[request] = Phase::Asking(Asking {
            ballot,
            started: self.now,
            round: 1,
            void: false,
            bounds,
        });
        self.ask_all(request, ballot, 0, c);
    }

    /// Stops the use of a lease that its client releases. Grants that are still in flight must not
    /// be used either.
    fn stop_using(&mut self, lease: u8, c: &Configuration) {
        for (phase, request) in self
            .phases
            .iter_mut()
            .zip(&c.requests)
            .filter(|(_, request)| request.lease == lease)
        {
            match phase {
                Phase::Holding { .. } => *phase = Phase::Over,
                Phase::Asking(asking) if request.verb.can_grant() => {
                    asking.void = !c.breaks(Mutant::GrantSurvivesItsRelease)
                }
                _ => {}
            }
        }
    }

    fn ask_all(&mut self, request: usize, ballot: Ticks, over: Ticks, c: &Configuration) {
        let number = request as u8;
        let message = match c.requests[request].verb {
            Verb::Acquire => Message::Acquire {
                request: number,
                ballot,
                over,
            },
            Verb::Extend { .. } => Message::Extend { request: number },
            Verb::Release { .. } => Message::Release {
                request: number,
                up_to: ballot,
            },
            Verb::Repair => Message::Prepare {
                request: number,
                ballot,
            },
        };
        self.nodes.iter_mut().for_each(|node| node.send(message));
    }

    /// Returns the next round of a request: its ballot, and the ballot up to which it may take over
    /// records.
    pub fn next_round(&self, request: usize, c: &Configuration) -> Option<(Ticks, Ticks)> {
        let Phase::Asking(asking) = &self.phases[request] else {
            return None;
        };
        match c.requests[request].verb {
            Verb::Acquire => gateway::next_round(
                &self.nodes,
                request,
                asking,
                self.now + c.requests[request].skew,
                c,
            ),
            Verb::Release { names_token: false } => {
                gateway::next_release(&self.nodes, request, asking).map(|up_to| (up_to, 0))
            }
            _ => None,
        }
    }

    pub fn begin_next_round(&mut self, request: usize, c: &Configuration) {
        let Some((ballot, over)) = self.next_round(request, c) else {
            return;
        };
        let Phase::Asking(asking) = &mut self.phases[request] else {
            return;
        };
        asking.ballot = ballot;
        asking.round += 1;
        for node in &mut self.nodes {
            let is_kept = c.breaks(Mutant::AcceptedCountsAcrossRounds)
                && matches!(node.votes[request], Vote::Accepted { .. });
            if !is_kept {
                node.votes[request] = Vote::Missing;
            }
        }
        self.ask_all(request, ballot, over, c);
    }

    /// Returns the copy of a lease that a repair may restore now.
    pub fn repaired(&self, request: usize, c: &Configuration) -> Option<LeaseCopy> {
        let is_repair = c.requests[request].verb == Verb::Repair;
        is_repair
            .then(|| gateway::repaired(&self.nodes, request, c))
            .flatten()
    }

    /// Restores a lease on the nodes that showed that they do not hold it.
    pub fn restore(&mut self, request: usize, c: &Configuration) {
        let (Some(copy), Phase::Asking(asking)) = (self.repaired(request, c), self.phases[request])
        else {
            return;
        };
        self.phases[request] = Phase::Over;
        let restore = Message::Restore {
            request: request as u8,
            promised: asking.ballot,
            copy,
        };
        for node in &mut self.nodes {
            let lacks_it = match node.votes[request] {
                Vote::NotHeld => true,
                Vote::Shown(own) => own.ballot != copy.ballot,
                _ => false,
            };
            if lacks_it {
                node.send(restore);
            }
        }
    }

    /// Discards what a rejoining node has learned, so that it starts over.
    pub fn stop_learning(&mut self) {
        for node in &mut self.nodes {
            node.learned = None;
            node.has_shown = false;
        }
    }

    /// Abandons a request and cancels what it may have written.
    pub fn abort(&mut self, request: usize) {
        if let Phase::Asking(asking) = self.phases[request] {
            self.cancel(request, asking.ballot);
        }
    }

    fn cancel(&mut self, request: usize, up_to: Ticks) {
        self.phases[request] = Phase::Over;
        let cancel = Message::Cancel {
            request: request as u8,
            up_to,
        };
        self.nodes.iter_mut().for_each(|node| node.send(cancel));
    }

    pub fn deliver(&mut self, node: usize, message: Message, fate: Fate, c: &Configuration) {
        let now = self.clock(node);
        if fate == Fate::Duplicated {
            self.left.duplicates -= 1;
        } else {
            self.nodes[node].take(message);
        }
        let vote = self.nodes[node].answer(message, now, fate == Fate::OfEarlierEpoch, c);
        if fate == Fate::ReplyLost {
            self.left.lost_replies -= 1;
        } else {
            self.receive(node, message, vote, c);
        }
    }

    fn receive(&mut self, node: usize, message: Message, vote: Vote, c: &Configuration) {
        let request = message.request() as usize;
        match (self.phases[request], message) {
            (Phase::Asking(asking), _)
                if matches!(vote, Vote::Mine { .. }) && asking.started + c.call_time < self.now => {
            }
            (
                Phase::Asking(asking),
                Message::Acquire { ballot, .. }
                | Message::Release { up_to: ballot, .. }
                | Message::Prepare { ballot, .. },
            ) if asking.ballot == ballot => {
                self.count(node, request, asking, vote, c);
            }
            (Phase::Asking(asking), Message::Extend { .. })
                if self.now <= asking.started + c.call_time =>
            {
                self.count(node, request, asking, vote, c)
            }
            (Phase::Lost, Message::Extend { .. }) => self.free_prolonged(node, request, vote),
            _ => {}
        }
    }

    fn count(
        &mut self,
        node: usize,
        request: usize,
        asking: Asking,
        vote: Vote,
        c: &Configuration,
    ) {
        match &mut self.nodes[node].votes[request] {
            votes @ Vote::Missing => *votes = vote,
            Vote::Accepted { times }
                if vote == (Vote::Accepted { times: 1 })
                    && c.breaks(Mutant::OneNodeCountsTwice) =>
            {
                *times += 1
            }
            _ => return,
        }
        let grant = match c.requests[request].verb {
            Verb::Acquire => gateway::acquired(&self.nodes, request, &asking, self.now, c),
            Verb::Extend { .. } if gateway::is_lost(&self.nodes, request, c) => {
                return self.lose(request, c);
            }
            Verb::Extend { .. } => gateway::extended(&self.nodes, request, &asking, c),
            Verb::Release { names_token }
                if gateway::released(&self.nodes, request, &asking, names_token, c) =>
            {
                self.phases[request] = Phase::Over;
                None
            }
            Verb::Release { .. } | Verb::Repair => None,
        };
        grant
            .into_iter()
            .for_each(|grant| self.grant(request, asking, grant, c));
    }

    fn grant(&mut self, request: usize, asking: Asking, grant: Grant, c: &Configuration) {
        if asking.void {
            self.phases[request] = Phase::Over;
        } else if self.now <= grant.until {
            self.phases[request] = Phase::Holding { until: grant.until };
            let asked = c.requests[request];
            self.history
                .grant(asked.lease, asked.shares, grant.token, asking.bounds);
        }
    }

    fn lose(&mut self, request: usize, c: &Configuration) {
        self.phases[request] = Phase::Over;
        if c.breaks(Mutant::LostExtendFreesWhatItProlonged) {
            self.phases[request] = Phase::Lost;
            (0..self.nodes.len()).for_each(|node| {
                self.free_prolonged(node, request, self.nodes[node].votes[request])
            });
        }
    }

    fn free_prolonged(&mut self, node: usize, request: usize, vote: Vote) {
        if let Vote::Extended { ballot, .. } = vote {
            self.nodes[node].send(Message::Release {
                request: request as u8,
                up_to: ballot,
            });
        }
    }

    /// Normalizes the state, so that equivalent states compare equal.
    pub fn settle(&mut self, c: &Configuration) {
        for index in 0..self.nodes.len() {
            let now = self.clock(index);
            let node = &mut self.nodes[index];
            let may_come_back = node.may_jump && (self.left.jumps > 0 || self.left.excursions > 0);
            if !may_come_back && !node.has_stepped_back(now, c) {
                node.forget_expired(now, c);
            }
            for (votes, phase) in node.votes.iter_mut().zip(&self.phases) {
                if !matches!(phase, Phase::Asking(_)) {
                    *votes = Vote::Missing;
                }
            }
        }
        self.nodes.sort_unstable();
    }
}
