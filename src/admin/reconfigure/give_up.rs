//! `redlockd init --give-up-leases`: ends a quarantine that no rejoin can end.
//!
//! Every lease that any node remembers keeps blocking its lock, but cannot be extended. Only what
//! all nodes have forgotten is given up.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::Servers;
use super::participants::{Participants, unusable};
use super::transfer::{self, Foreign};
use crate::nodes::{EmbeddedMaintenance, Maintenance, NamedNodes, Purpose};
use crate::protocol::node::{Agreement, Marker};
use crate::protocol::reconfigure::{Member, Refusal, Stored};
use crate::protocol::{CopyMargin, given_up};

/// One run of the command.
pub struct GiveUp {
    /// The settings of the gateways, without name folding.
    pub agreement: Agreement,
    pub clock_jump_margin: Duration,
    pub lock_prefix: String,
}

impl GiveUp {
    /// Returns the nodes that do not vote, each with the rest of its quarantine if that has begun.
    /// Changes nothing.
    pub async fn waiting(
        &self,
        servers: &Servers,
    ) -> Result<Vec<(String, Option<Duration>)>, Refusal> {
        let participants = self.survey(servers).await?;
        let left = |member: &Member| {
            let stored = &member.stored;
            let marker = self.own_marker(stored).filter(|_| stored.is_intact());
            (
                member.name().to_owned(),
                marker.map(|marker| marker.quarantine_left(stored.now_us)),
            )
        };
        let lefts = participants.members.iter().map(left);
        Ok(lefts
            .filter(|(_, left)| *left != Some(Duration::ZERO))
            .collect())
    }

    /// Ends the quarantine of the Redis nodes. `nodes` are the same as `servers`, for handshakes.
    pub async fn run(&self, servers: &Servers, nodes: &NamedNodes) -> Result<(), Refusal> {
        let members = self.survey(servers).await?.members;
        let markers = members
            .iter()
            .filter_map(|member| member.stored.marker.as_ref());
        let strictest = markers.fold(self.agreement, |ours, marker| {
            ours.stricter(&marker.agreement)
        });
        // The surveys sample every node's clock. The first handshake needs the median.
        join_all(nodes.iter().map(|(_, node)| node.survey())).await;
        let probes = join_all(nodes.iter().map(|(_, node)| node.probe(Purpose::Vote))).await;
        for ((name, _), probe) in nodes.iter().zip(probes) {
            probe.map_err(|fault| unusable(name.as_str(), &fault))?;
        }
        // Each write below is bound to the marker that is read here, before the wait.
        let participants = self.survey(servers).await?;
        try_join_all(participants.indices().map(|node| participants.status(node))).await?;
        sleep(Self::wait(strictest)).await;

        let (prefix, window) = (&self.lock_prefix, self.agreement.window);
        let records = transfer::read(
            &participants,
            participants.indices(),
            prefix,
            window,
            Foreign::Leave,
        )
        .await?;
        let end = |(key, records): (_, Vec<_>)| (key, given_up(&records, self.margin()));
        let locks: Vec<_> = records.into_iter().map(end).collect();
        for node in participants.indices() {
            let stored = &participants.members[node].stored;
            let changed = || Refusal::MarkerChanged {
                node: participants.name(node),
            };
            let marker = self
                .own_marker(stored)
                .filter(|_| stored.is_intact())
                .ok_or_else(changed)?;
            if marker.quarantine_left(stored.now_us).is_zero() {
                continue;
            }
            let voting = Marker {
                ready_at_ms: stored.now_us / 1000,
                ..marker.clone()
            };
            let ended = async {
                transfer::write(&participants, node, prefix, &locks, Foreign::Leave).await?;
                participants
                    .switch(node, Some(marker), Some(&voting), None)
                    .await
            };
            if let Err(refusal) = ended.await {
                // The node may have rejoined meanwhile, or its quarantine may be over.
                let stored = participants.status(node).await?.stored;
                let left = self
                    .own_marker(&stored)
                    .map(|marker| marker.quarantine_left(stored.now_us));
                if left.is_none_or(|left| left > Self::wait(self.agreement) / 2) {
                    return Err(refusal);
                }
            }
        }
        Ok(())
    }

    /// Returns the rest of the embedded node's quarantine. Changes nothing.
    pub(crate) async fn embedded_left(
        &self,
        node: &EmbeddedMaintenance,
    ) -> Result<Duration, Refusal> {
        let status = node.status().await;
        let stored = status
            .map_err(|fault| Refusal::Embedded(fault.to_string()))?
            .stored;
        let marker = self
            .own_marker(&stored)
            .ok_or_else(|| self.not_this_cluster())?;
        Ok(marker.quarantine_left(stored.now_us))
    }

    /// Ends the quarantine of the embedded node, a few seconds from now.
    pub(crate) fn run_embedded(&self, node: &EmbeddedMaintenance) -> Result<(), Refusal> {
        let ended = node.give_up_leases(self.margin(), Self::wait(self.agreement));
        ended.map_err(|fault| Refusal::Embedded(fault.to_string()))
    }

    /// Returns the time after which the window refuses every ballot that a node may have forgotten.
    /// As in a quarantine, it includes 2W for a clock that was set back.
    fn wait(agreement: Agreement) -> Duration {
        agreement.vote_lifetime() + 2 * agreement.window
    }

    /// Reads the markers. Fails unless all nodes respond, and one of them has these settings.
    async fn survey(&self, servers: &Servers) -> Result<Participants, Refusal> {
        let (participants, silent) = Participants::survey(servers, &[]).await?;
        if let Some(refusal) = silent {
            return Err(refusal);
        }
        let mut seals = participants
            .members
            .iter()
            .filter_map(|member| Some((member, member.seal()?)));
        if let Some((member, seal)) = seals.next() {
            let (node, generation) = (member.name().to_owned(), seal.agreement.generation);
            return Err(Refusal::OtherChange { node, generation });
        }
        if !participants
            .members
            .iter()
            .any(|member| self.own_marker(&member.stored).is_some())
        {
            return Err(self.not_this_cluster());
        }
        Ok(participants)
    }

    fn own_marker<'a>(&self, stored: &'a Stored) -> Option<&'a Marker> {
        let is_own =
            |marker: &&Marker| self.agreement.matches(marker.agreement) && !marker.is_retired();
        stored.marker.as_ref().filter(is_own)
    }

    fn not_this_cluster(&self) -> Refusal {
        let generation = self.agreement.generation;
        Refusal::NotThisCluster { generation }
    }

    fn margin(&self) -> CopyMargin {
        CopyMargin::new(self.agreement.max_ttl, self.clock_jump_margin)
    }
}
