//! A set that has waited long: after each refusal it reads all its locks, and reserves some of them
//! as its [`plan`] says.
//!
//! A refusal names only the first lock that is held, which could hide a leader on a later one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::Wait;
use crate::engine::peers::wire::Update;
use crate::engine::permit::Permit;
use crate::engine::queue::{Reservation, Reversal};
use crate::protocol::delays::{
    FRESH, LONGEST_RESERVATION, RESERVATION_GAP, RESERVATION_GAP_ROUND_TRIPS, REVERSE_AFTER,
};
use crate::protocol::reservation::{Direction, Stretch, plan, reservation_time};
use crate::protocol::{Holder, LeaseId};

/// The locks that a set has reserved.
pub(super) struct Reserved {
    locks: Vec<Reservation>,
    /// Their share of the caller's budget.
    counted: OwnedSemaphorePermit,
    pub until: Instant,
    /// The direction that the set takes if they run out, because they may have blocked the holder.
    reverse_to: Option<Direction>,
}

impl<P: Permit> Wait<'_, P> {
    /// Renews the reservations of a set that this `holder` has blocked, or gives them up. Returns the
    /// holder to wait for.
    pub(super) async fn reserve(&mut self, holder: Holder) -> Holder {
        let (queues, id) = (&self.parts.queues, self.request.waiter_id());
        let kept = id.as_ref().and_then(|id| queues.arrivals().long_held(id));
        // The lease id may have been used for another set.
        let kept = kept.filter(|lock| *lock < self.request.locks.members().len());
        self.long_held = self.long_held.or(kept);
        let awaited = self.renew_reservations(holder).await;
        if self.age(&awaited) >= LONGEST_RESERVATION {
            self.long_held = awaited.member;
            if let Some((id, lock)) = id.zip(self.long_held) {
                queues.arrivals().keep_long_held(id, lock);
            }
        }
        awaited
    }

    async fn renew_reservations(&mut self, holder: Holder) -> Holder {
        if reservation_time(self.ticket.waited(), self.age(&holder)).is_zero() {
            self.give_up_reservations(FRESH);
            return holder;
        }
        let mut holders = self.read_holders().await;
        if let Some(member) = holder.member {
            holders[member].get_or_insert_with(|| holder.clone());
        }
        let ages = holders
            .iter()
            .map(|holder| Some(self.age(holder.as_ref()?)));
        let ages: Vec<_> = ages.collect();
        let reversal = self.last_reversal();
        let direction = reversal.map_or(Direction::Sorted, |reversal| reversal.direction);
        let waited = self.ticket.waited();
        let Some(plan) = plan(waited, &ages, direction) else {
            return holder;
        };
        let awaited = Holder {
            member: Some(plan.awaited),
            ..holders.swap_remove(plan.awaited).unwrap_or(holder)
        };
        // No reservation would outlast the next job on that lock, so the set must not give it away.
        let kept = self.long_held.filter(|lock| !plan.reserved.contains(lock));
        let stretch = Stretch::after(self.last_stretch(), waited, &plan, self.age(&awaited));
        let (stretch, counted) = if !plan.reserved.is_empty()
            && let Some(stretch) = stretch
            && let Some(counted) = self.count_reservations(plan.reserved.len() + kept.iter().len())
        {
            (stretch, counted)
        } else {
            self.give_up_reservations(FRESH);
            return awaited;
        };
        self.keep_stretch(stretch);
        let members = self.request.locks.members();
        let reserve = |lock: usize| Reservation::new(&self.ticket, &members[lock]);
        let locks: Vec<_> = plan.reserved.chain(kept).map(reserve).collect();
        let until = Instant::now() + stretch.until.saturating_sub(waited);
        // A holder from before the last reversal may be old because the other direction blocked it.
        let is_new = |age: &Duration| reversal.is_none_or(|reversal| *age < reversal.at.elapsed());
        let may_block_holder = locks.len() > 1 && ages.iter().flatten().all(is_new);
        let may_reverse = may_block_holder && stretch.until > REVERSE_AFTER;
        let reverse_to = may_reverse.then(|| direction.reversed());
        // The old reservations end only now, so that no other request gets a turn in between.
        self.reserved = Some(Reserved {
            locks,
            counted,
            until,
            reverse_to,
        });
        awaited
    }

    /// Counts so many reservations against the caller's budget, in place of the present ones. Returns
    /// `None` if they exceed it.
    fn count_reservations(&mut self, count: usize) -> Option<OwnedSemaphorePermit> {
        let Some(Reserved { counted, .. }) = &mut self.reserved else {
            let budget = self.permit.reservations();
            return budget.try_acquire_many_owned(count as u32).ok();
        };
        let more = count.saturating_sub(counted.num_permits()) as u32;
        let budget = Arc::clone(counted.semaphore());
        counted.merge(budget.try_acquire_many_owned(more).ok()?);
        counted.split(count)
    }

    /// Returns the oldest holder of each lock, apart from the set's own lease.
    async fn read_holders(&self) -> Vec<Option<Holder>> {
        let own = self.request.lease.as_ref().map(LeaseId::hash);
        let keys = self.request.locks.members().iter();
        let statuses = join_all(keys.map(|key| self.parts.cluster.inspect(key))).await;
        let oldest = |holders: Vec<Holder>| {
            let others = holders.into_iter();
            others
                .filter(|holder| own.is_none() || holder.lease != own)
                .min_by_key(|holder| holder.ballot)
        };
        let statuses = statuses.into_iter();
        statuses
            .map(|status| oldest(status.ok()?.into_holders()))
            .collect()
    }

    /// Returns how long a holder has had its lock. One that another program wrote counts as old.
    pub(super) fn age(&self, holder: &Holder) -> Duration {
        let now_us = self.parts.cluster.clock.estimate_us();
        holder.age(now_us).unwrap_or(Duration::MAX)
    }

    fn last_reversal(&self) -> Option<Reversal> {
        let id = self.request.waiter_id();
        let kept = id.and_then(|id| self.parts.queues.arrivals().last_reversal(&id));
        // An older reversal is that of an earlier use of the lease id.
        kept.filter(|reversal| reversal.at.elapsed() < self.ticket.waited())
            .or(self.reversal)
    }

    fn last_stretch(&self) -> Option<Stretch> {
        self.stretch.or_else(|| {
            let id = self.request.waiter_id()?;
            let waited = self.ticket.waited();
            self.parts.queues.arrivals().stretch(&id, waited)
        })
    }

    /// Keeps the stretch for this request, and for its retries in any gateway.
    fn keep_stretch(&mut self, stretch: Stretch) {
        self.stretch = Some(stretch);
        if let Some(id) = self.request.waiter_id() {
            self.parts
                .queues
                .arrivals()
                .keep_stretch(id.clone(), stretch);
            self.parts
                .peers
                .gossip
                .send(Update::Reserves { id, stretch });
        }
    }

    /// Gives up the reservations, and returns them unless they would have run out within this `time`.
    fn give_up_reservations(&mut self, time: Duration) -> Option<Reserved> {
        if self.reserved.as_ref()?.until <= Instant::now() + time {
            self.end_reservations();
        }
        self.reserved.take()
    }

    /// Gives up reservations that have run out. If the holder may have been waiting for one of those
    /// locks, the set reverses its direction, also for its retries in other gateways.
    pub(super) fn end_reservations(&mut self) {
        let Some(direction) = self
            .reserved
            .take()
            .and_then(|reserved| reserved.reverse_to)
        else {
            return;
        };
        self.reversal = Some(Reversal::now(direction));
        if let Some(id) = self.request.waiter_id() {
            self.parts
                .queues
                .arrivals()
                .keep_reversal(id.clone(), direction);
            let reversal = Update::Reversed { id, direction };
            self.parts.peers.gossip.send(reversal);
        }
    }

    /// Keeps the reservations of a request whose wait has ended, until its retry has renewed them.
    pub(super) fn keep_reservations_for_retry(&mut self) {
        let may_retry = self.request.lease.is_some();
        let gap = RESERVATION_GAP + RESERVATION_GAP_ROUND_TRIPS * self.parts.cluster.latency.get();
        let reserved = self.give_up_reservations(gap);
        if !may_retry {
            return;
        }
        let (key, members) = (self.ticket.key().clone(), self.request.locks.members());
        let (locks, counted) = match reserved {
            Some(reserved) => (reserved.locks, reserved.counted),
            // If the long job ended between two requests, the set would wait for another one.
            None if self.long_held.is_some_and(|lock| members[lock] == key)
                && let Some(counted) = self.count_reservations(1) =>
            {
                (vec![Reservation::new(&self.ticket, &key)], counted)
            }
            None => return,
        };
        let locks: Vec<_> = locks.into_iter().map(Reservation::into_ended).collect();
        tokio::spawn(async move {
            sleep(gap).await;
            drop((locks, counted));
        });
    }
}
