//! Writes down what a gateway sends to its node, and through it to its peer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlockd::engine::Notification;
use redlockd::nodes::{Fault, Mailbox, Node, Probe, Purpose, Survey};
use redlockd::protocol::node::{BatchReply, Command, Reply};
use redlockd::protocol::{AcquireVote, LeaseHash, Mode};
use tokio::time::{Instant, sleep};

use super::LOCK;
use crate::engine::FakeNode;
use crate::support::lease_id;

#[derive(Default)]
pub struct Log {
    text: Mutex<String>,
    callers: Mutex<BTreeMap<LeaseHash, String>>,
}

impl Log {
    /// Lets the log show the lease of a caller by its name.
    pub fn introduce(&self, caller: &str) {
        let lease = lease_id(caller).hash();
        self.callers.lock().unwrap().insert(lease, caller.into());
    }

    pub fn add(&self, from: &str, to: &str, what: &str) {
        *self.text.lock().unwrap() += &format!("    {from} → {to:<6} {what}\n");
    }

    pub fn take(&self) -> String {
        std::mem::take(&mut self.text.lock().unwrap())
    }

    fn caller(&self, lease: LeaseHash) -> String {
        self.callers.lock().unwrap()[&lease].clone()
    }

    fn describe_call(&self, command: &Command, reply: &Reply) -> String {
        match (command, reply) {
            (Command::Acquire(acquire), Reply::Acquire(vote)) => {
                let vote = match vote {
                    AcquireVote::Accepted => "accepted",
                    AcquireVote::Busy(holder) if holder.is_hold_back() => "held back",
                    AcquireVote::Busy(holder) if holder.is_shared => "held by readers",
                    AcquireVote::Busy(_) => "held",
                    AcquireVote::Taken { .. } => "that slot is taken",
                    AcquireVote::Stale { .. } if acquire.ballot.micros() == 1 => "free",
                    vote => panic!("{vote:?}"),
                };
                let caller = self.caller(acquire.lease);
                match acquire.holds_back.as_millis() {
                    _ if acquire.ballot.micros() == 1 => format!("forecast for {caller}: {vote}"),
                    ms @ 1.. if vote == "held by readers" => {
                        format!("acquire for {caller}: {vote}; new ones are held back for {ms} ms")
                    }
                    _ if let Mode::Slot(slot) = acquire.mode => {
                        format!("acquire of slot {} for {caller}: {vote}", slot.number)
                    }
                    _ => format!("acquire for {caller}: {vote}"),
                }
            }
            (Command::Release { lease, .. }, _) => {
                format!("release for {}", self.caller(lease.unwrap()))
            }
            (Command::Cancel { lease, .. }, _) => format!("cancel for {}", self.caller(*lease)),
            (Command::Inspect { key, .. }, _) => format!("who holds {}?", name(key.name())),
            call => panic!("{call:?}"),
        }
    }

    /// Returns a line for each thing that a message says.
    fn describe_message(&self, text: &str) -> Vec<String> {
        match Notification::parse(text).unwrap() {
            Notification::Free(_) => vec!["free".into()],
            Notification::Waited { id, .. } => {
                vec![format!("waited: {} has a position", self.caller(id.lease))]
            }
            Notification::Claims { reports, .. } if reports.is_empty() => {
                vec!["claims: none, but some of my links are down".into()]
            }
            Notification::Claims { .. } | Notification::Updates(_) => {
                let (_, lines) = text.split_once(' ').unwrap();
                lines
                    .lines()
                    .filter_map(|line| self.describe_line(line))
                    .collect()
            }
            notification => vec![format!("{notification:?}")],
        }
    }

    fn describe_line(&self, line: &str) -> Option<String> {
        Some(match line.split('\t').collect::<Vec<_>>()[..] {
            [""] => return None,
            ["served", _, lease] => format!(
                "served: forget the position of {}",
                self.caller(LeaseHash::parse(lease)?)
            ),
            ["reserves", _, lease, locks, ..] => {
                let caller = self.caller(LeaseHash::parse(lease)?);
                format!("reserves: {caller} has reserved {locks} locks")
            }
            ["queue", _, length] => format!("queue: its length is {length}"),
            [key, ref claim @ ..] if !claim.is_empty() => {
                let claims = match key.rsplit(':').next()? {
                    LOCK => "claims".to_owned(),
                    key => format!("claims on {key}"),
                };
                match claim {
                    ["-", _, _, "held"] => {
                        format!("{claims}: withdrawn, and my request holds the lock")
                    }
                    ["-", ..] => format!("{claims}: withdrawn"),
                    _ => format!("{claims}: my oldest request has waited {} ms", claim[0]),
                }
            }
            _ => line.into(),
        })
    }
}

fn name(key: &str) -> &str {
    if key == LOCK { "the lock" } else { key }
}

/// A gateway's connection to a node.
pub struct Recorder {
    pub gateway: &'static str,
    pub peer: &'static str,
    pub node: Arc<FakeNode>,
    /// The name of the node in the log.
    pub label: String,
    /// The time of a call or a message.
    pub delay: Duration,
    pub log: Arc<Log>,
}

#[async_trait::async_trait]
impl Node for Recorder {
    async fn survey(&self) -> Result<Survey, Fault> {
        self.node.survey().await
    }

    async fn probe(&self, purpose: Purpose<'_>) -> Result<Probe, Fault> {
        self.node.probe(purpose).await
    }

    async fn apply(&self, batch: &[Arc<Command>], deadline: Instant) -> Result<BatchReply, Fault> {
        sleep(self.delay).await;
        let replies = self.node.apply(batch, deadline).await?;
        for (command, reply) in batch.iter().zip(&replies.answers) {
            let call = self.log.describe_call(command, reply.as_ref().unwrap());
            self.log.add(self.gateway, &self.label, &call);
        }
        Ok(replies)
    }

    async fn exchange_messages(&self, mailbox: &mut Mailbox) -> Fault {
        let mut published = self.node.subscribe();
        mailbox.is_open.send_replace(true);
        loop {
            tokio::select! {
                biased;
                Ok(message) = published.recv() => mailbox.incoming.send(message).await.unwrap(),
                Some(message) = mailbox.outgoing.recv() => {
                    sleep(self.delay).await;
                    for line in self.log.describe_message(&message.text) {
                        self.log.add(self.gateway, self.peer, &line);
                    }
                    self.node.publish(&message.to_string());
                }
            }
        }
    }
}
