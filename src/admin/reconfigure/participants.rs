//! The servers of a change: reads their markers, and seals, commits or undoes them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::time::Instant;

use super::Servers;
use crate::nodes::{ClusterClock, EmbeddedNode, Fault, Maintenance, ServerStatus};
use crate::protocol::node::{Agreement, Marker};
use crate::protocol::reconfigure::{Member, Plan, REPLACE_DEAD_NODE, Refusal, Stored};
use crate::protocol::{NodeName, Quorum};

/// The servers that have responded, in the order of seals and commits.
pub(super) struct Participants {
    /// Their markers as this run has read or written them.
    pub members: Vec<Member>,
    pub servers: Vec<Arc<dyn Maintenance>>,
    /// The clocks of the Redis servers.
    clock: ClusterClock,
}

/// A server that has responded.
struct Found {
    member: Member,
    server: Arc<dyn Maintenance>,
    run_id: String,
    database: i64,
}

impl Participants {
    /// Connects to all servers and reads their markers. Also returns the first one that failed.
    pub(super) async fn survey(
        nodes: &Servers,
        old_nodes: &[(NodeName, Arc<dyn Maintenance>)],
    ) -> Result<(Self, Option<Refusal>), Refusal> {
        let entries = nodes
            .iter()
            .map(|node| (node, List::New))
            .chain(old_nodes.iter().map(|node| (node, List::Old)));
        let entries =
            entries.map(|((name, server), list)| connect(name.clone(), Arc::clone(server), list));
        let (mut found, mut silent) = (Vec::new(), None);
        for entry in join_all(entries).await {
            match entry {
                Ok(entry) => add(&mut found, entry)?,
                Err(refusal) => silent = silent.or(Some(refusal)),
            }
        }
        if found.len() > Quorum::MAX_NODES {
            return Err(Refusal::TooManyNodes(Quorum::MAX_NODES));
        }
        let clock = ClusterClock::new(Quorum::of(found.len().max(1)));
        found.sort_by_key(|entry| entry.member.order());
        let (members, servers) = found
            .into_iter()
            .map(|entry| (entry.member, entry.server))
            .unzip();
        Ok((
            Self {
                members,
                servers,
                clock,
            },
            silent,
        ))
    }

    /// Adds the embedded node as the only one that leaves.
    pub(super) async fn add_embedded(
        &mut self,
        server: Arc<dyn Maintenance>,
    ) -> Result<(), Refusal> {
        let entry = connect(EmbeddedNode::name(), server, List::Old).await;
        let mut entry = entry.map_err(|refusal| match refusal {
            Refusal::Unusable { reason, .. } => Refusal::Embedded(reason),
            other => other,
        })?;
        entry.member.is_embedded = true;
        self.members.insert(0, entry.member);
        self.servers.insert(0, entry.server);
        Ok(())
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.members.iter().any(|member| member.seal().is_some())
    }

    pub(super) fn indices(&self) -> std::ops::Range<usize> {
        0..self.members.len()
    }

    pub(super) fn name(&self, node: usize) -> String {
        self.members[node].name().to_owned()
    }

    pub(super) fn unusable(&self, node: usize, fault: &Fault) -> Refusal {
        if self.members[node].is_embedded {
            Refusal::Embedded(fault.to_string())
        } else {
            unusable(&self.name(node), fault)
        }
    }

    /// Returns the embedded node, which is the first member because it leaves.
    fn embedded(&self) -> Option<&Member> {
        self.members.first().filter(|member| member.is_embedded)
    }

    pub(super) async fn has_embedded_leases(&self) -> Result<bool, Refusal> {
        if self.embedded().and_then(Member::used_marker).is_none() {
            return Ok(false);
        }
        has_leases(self.servers[0].as_ref()).await
    }

    /// Returns how far the high-water mark of an embedded node is ahead of the Redis servers.
    pub(super) fn embedded_ahead(&self) -> Duration {
        let high_water_us = self
            .embedded()
            .map_or(0, |member| member.stored.high_water_us);
        Duration::from_micros(high_water_us.saturating_sub(self.now_us()))
    }

    /// Returns the median time of the Redis servers.
    pub(super) fn now_us(&self) -> u64 {
        self.clock.estimate_us()
    }

    /// Records the time that a node showed in response to a request that was sent at `sent`.
    pub(super) fn sample_clock(&self, node: usize, now_us: u64, sent: Instant) {
        if let Some(index) = self.clock_index(node) {
            self.clock.sample(index, now_us, sent);
        }
    }

    /// Checks that the latest sample of a node's clock is within `window` of the others.
    pub(super) fn check_clock(&self, node: usize, window: Duration) -> Result<(), Refusal> {
        let offset_us = self
            .clock_index(node)
            .and_then(|index| self.clock.offset_us(index));
        let off = Duration::from_micros(offset_us.unwrap_or_default().unsigned_abs());
        if off <= window {
            return Ok(());
        }
        let (node, off_ms) = (self.name(node), off.as_millis() as u64);
        Err(Refusal::ClockOff {
            node,
            off_ms,
            window,
        })
    }

    fn clock_index(&self, node: usize) -> Option<usize> {
        node.checked_sub(self.embedded().into_iter().count())
    }

    /// Checks that every new node executes the commands that gateways need.
    pub(super) async fn rehearse(&self, lock_prefix: &str) -> Result<(), Refusal> {
        let new = self
            .indices()
            .filter(|node| self.members[*node].new_name.is_some());
        let rehearsals = new.map(|node| async move {
            let rehearsed = self.servers[node].rehearse(lock_prefix).await;
            rehearsed.map_err(|fault| self.unusable(node, &fault))
        });
        try_join_all(rehearsals).await.map(drop)
    }

    /// Checks that every node still has the marker that this run knows, all its data, and a correct
    /// clock, and that none can have voted for an early gateway.
    pub(super) async fn verify(&self, plan: &Plan) -> Result<(), Refusal> {
        let verify = |node: usize| async move {
            let (known, stored) = (&self.members[node].stored, self.check_marker(node).await?);
            // The mark may have been raised after the clock was read, so an older one is compared.
            let back = Duration::from_micros(known.high_water_us.saturating_sub(stored.now_us));
            let since = Duration::from_micros(known.now_us.saturating_sub(stored.now_us));
            if back.max(since) > Agreement::STEP_BACK {
                return Err(Refusal::ClockBack {
                    node: self.name(node),
                });
            }
            let is_late = plan
                .seal_by_ms
                .is_some_and(|by_ms| by_ms <= stored.now_us / 1000);
            if is_late && !self.members[node].is_embedded {
                return Err(Refusal::QuarantineEnded);
            }
            Ok(())
        };
        try_join_all(self.indices().map(verify)).await?;
        let window = plan.old.window.min(plan.new.window);
        self.indices()
            .try_for_each(|node| self.check_clock(node, window))
    }

    /// Reads the state of a node, and checks that its marker is the one that this run knows.
    async fn check_marker(&self, node: usize) -> Result<Stored, Refusal> {
        let (known, stored) = (&self.members[node].stored, self.status(node).await?.stored);
        if stored.marker != known.marker || stored.memory != known.memory {
            return Err(Refusal::MarkerChanged {
                node: self.name(node),
            });
        }
        Ok(stored)
    }

    pub(super) async fn status(&self, node: usize) -> Result<ServerStatus, Refusal> {
        let sent = Instant::now();
        let status = self.servers[node].status().await;
        let status = status.map_err(|fault| self.unusable(node, &fault))?;
        self.sample_clock(node, status.stored.now_us, sent);
        Ok(status)
    }

    /// Returns a time that identifies a new run, and that has passed on every correct clock.
    pub(super) fn stamp(&self, agreement: Agreement, nonce: u64) -> u64 {
        let on_redis = self.members.iter().filter(|member| !member.is_embedded);
        let now_ms = on_redis.map(Member::now_ms).min().unwrap_or_default();
        let past_ms = (2 * agreement.window + Agreement::STEP_BACK).as_millis() as u64;
        let mut stamp_ms = now_ms.saturating_sub(past_ms + nonce % 1000);
        let markers = self
            .members
            .iter()
            .filter_map(|member| member.stored.marker.as_ref());
        while markers.clone().any(|marker| marker.ready_at_ms == stamp_ms) {
            stamp_ms -= 1;
        }
        stamp_ms
    }

    /// Seals every node, in order. Whoever has the first seal excludes all other runs.
    pub(super) async fn seal(
        &mut self,
        agreement: Agreement,
        stamp_ms: u64,
    ) -> Result<(), Refusal> {
        for node in self.indices() {
            let seal = self.members[node].sealed(agreement, stamp_ms);
            self.put_seal(node, seal).await?;
        }
        Ok(())
    }

    /// Undoes the seals of other runs. First replaces them all, so that their runs cannot commit.
    pub(super) async fn take_back(&mut self, nonce: u64) -> Result<(), Refusal> {
        let Some(first) = self.members.iter().find_map(Member::seal) else {
            return Ok(());
        };
        // The markers were read at different times. If they differ now, this run may have missed the
        // first seal of another one, which could then still commit.
        let unchanged = self.indices().map(|node| self.check_marker(node));
        try_join_all(unchanged).await?;
        let ready_at_ms = self.stamp(first.agreement, nonce);
        for node in self.indices() {
            if let Some(seal) = self.members[node].seal().cloned() {
                self.put_seal(
                    node,
                    Marker {
                        ready_at_ms,
                        ..seal
                    },
                )
                .await?;
            }
        }
        self.undo(ready_at_ms).await
    }

    async fn put_seal(&mut self, node: usize, seal: Marker) -> Result<(), Refusal> {
        let member = &mut self.members[node];
        let known = member.stored.clone();
        // Noted before it is sent, because the response may be lost, and the seal must be undone.
        member.stored.before = member.unsealed().cloned();
        member.stored.marker = Some(seal);
        let stored = &self.members[node].stored;
        let sealed = self
            .switch(
                node,
                known.marker.as_ref(),
                stored.marker.as_ref(),
                stored.before.as_ref(),
            )
            .await;
        if matches!(sealed, Err(Refusal::MarkerChanged { .. })) {
            self.members[node].stored = known;
        }
        sealed
    }

    /// Commits the seals with this stamp, in order. Stops at the first one that fails, and also
    /// fails if other seals remain.
    pub(super) async fn commit(&self, agreement: Agreement, stamp_ms: u64) -> Result<(), Refusal> {
        for (node, seal) in self.seals_of(stamp_ms) {
            let marker = self.members[node].committed(seal, agreement);
            self.switch(node, Some(seal), Some(&marker), None).await?;
        }
        // Another run may have sealed a node that had lost its data.
        let is_left = |node: &usize| {
            self.members[*node]
                .seal()
                .is_some_and(|seal| seal.ready_at_ms != stamp_ms)
        };
        if let Some(node) = self.indices().find(is_left) {
            return Err(Refusal::MarkerChanged {
                node: self.name(node),
            });
        }
        Ok(())
    }

    /// Gives the nodes that still have a seal with this stamp their former markers.
    pub(super) async fn undo(&mut self, stamp_ms: u64) -> Result<(), Refusal> {
        let undos = self
            .seals_of(stamp_ms)
            .map(|(node, seal)| self.unseal(node, seal));
        let undone = join_all(undos).await;
        for node in undone.iter().flatten() {
            let stored = &mut self.members[*node].stored;
            stored.marker = stored.before.take();
        }
        undone.into_iter().try_for_each(|node| node.map(drop))
    }

    async fn unseal(&self, node: usize, seal: &Marker) -> Result<usize, Refusal> {
        let (server, before) = (
            &self.servers[node],
            self.members[node].stored.before.as_ref(),
        );
        let unseal = || server.switch(Some(seal), before, None);
        let is_undone = match unseal().await {
            Ok(is_undone) => Ok(is_undone),
            // The server may have restarted with its seal.
            Err(_) => server.connect().await.and(unseal().await),
        };
        if !is_undone.map_err(|fault| self.unusable(node, &fault))? {
            // The seal is gone, which is enough unless another run has sealed or committed the node.
            let marker = self.status(node).await?.stored.marker;
            let is_newer =
                |marker: &Marker| seal.agreement.generation <= marker.agreement.generation;
            if marker.as_ref() != before && marker.as_ref().is_some_and(is_newer) {
                return Err(Refusal::MarkerChanged {
                    node: self.name(node),
                });
            }
        }
        Ok(node)
    }

    fn seals_of(&self, stamp_ms: u64) -> impl Iterator<Item = (usize, &Marker)> {
        let seals = self
            .indices()
            .filter_map(|node| Some((node, self.members[node].seal()?)));
        seals.filter(move |(_, seal)| seal.ready_at_ms == stamp_ms)
    }

    /// Replaces the marker of a node, or fails if it is not the `expected` one.
    pub(super) async fn switch(
        &self,
        node: usize,
        expected: Option<&Marker>,
        marker: Option<&Marker>,
        before: Option<&Marker>,
    ) -> Result<(), Refusal> {
        match self.servers[node].switch(expected, marker, before).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Refusal::MarkerChanged {
                node: self.name(node),
            }),
            Err(fault) => Err(self.unusable(node, &fault)),
        }
    }
}

pub(super) async fn has_leases(embedded: &dyn Maintenance) -> Result<bool, Refusal> {
    let page = embedded.copies("", None).await;
    let page = page.map_err(|fault| Refusal::Embedded(fault.to_string()))?;
    Ok(!page.locks.is_empty())
}

/// The settings that name a server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum List {
    Old,
    New,
}

async fn connect(
    name: NodeName,
    server: Arc<dyn Maintenance>,
    list: List,
) -> Result<Found, Refusal> {
    let name = name.to_string();
    let refusal = |fault| unusable(&name, &fault);
    server.connect().await.map_err(refusal)?;
    let ServerStatus {
        run_id,
        database,
        stored,
    } = server.status().await.map_err(refusal)?;
    let member = Member {
        old_name: (list == List::Old).then(|| name.clone()),
        new_name: (list == List::New).then_some(name),
        is_embedded: false,
        stored,
    };
    Ok(Found {
        member,
        server,
        run_id,
        database,
    })
}

/// Adds a server of the new list or, after those, of the old one. Entries of both lists that lead
/// to one database become one member.
fn add(found: &mut Vec<Found>, entry: Found) -> Result<(), Refusal> {
    let is_new = entry.member.new_name.is_some();
    for known in found
        .iter_mut()
        .filter(|known| known.run_id == entry.run_id)
    {
        let is_same_node = known.database == entry.database;
        if is_new || is_same_node && known.member.old_name.is_some() {
            let names = [&known.member, &entry.member].map(|member| member.name().to_owned());
            let [first, second] = names;
            return Err(Refusal::SameServer(first, second));
        }
        if is_same_node {
            known.member.old_name = entry.member.old_name;
            return Ok(());
        }
    }
    found.push(entry);
    Ok(())
}

pub(super) fn unusable(node: &str, fault: &Fault) -> Refusal {
    let reason = match fault {
        Fault::Refused(advice) | Fault::Unauthenticated(advice) | Fault::Sealed(advice) => {
            advice.clone()
        }
        _ => format!(
            "{fault}. All nodes are needed. {REPLACE_DEAD_NODE} If nodes are sealed, give the empty server to this command instead"
        ),
    };
    let node = node.to_owned();
    Refusal::Unusable { node, reason }
}
