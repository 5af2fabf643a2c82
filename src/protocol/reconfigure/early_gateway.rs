//! Looks past the quarantine that a gateway began by starting before `redlockd reconfigure`.
//!
//! Its handshakes have replaced the markers and touched no lock. As long as no node has voted for
//! it, the nodes are as good as sealed, and the change can still be made.

use super::{Member, Request};
use crate::protocol::node::Marker;

impl Request {
    /// Returns the members as they were before a gateway with the new settings started, and the
    /// time at which the first of them votes for it. Returns `None` if no gateway has started, or if
    /// it is too late.
    pub(super) fn before_early_gateway(&self, members: &[Member]) -> Option<(Vec<Member>, u64)> {
        let mut members = members.to_vec();
        let ends = members.iter_mut().filter_map(|member| self.rewind(member));
        let first_end_ms = ends.min()?;
        Some((members, first_end_ms))
    }

    /// Gives a member its marker from before the early gateway. Returns the end of its quarantine.
    fn rewind(&self, member: &mut Member) -> Option<u64> {
        let (is_sealed, now_ms) = (member.seal().is_some(), member.now_ms());
        let stored = &mut member.stored;
        let latest_us = stored.now_us.max(stored.high_water_us);
        let slot = if is_sealed {
            &mut stored.before
        } else {
            &mut stored.marker
        };
        let is_ours =
            |marker: &Marker| marker.is_voter() && self.agreement.matches(marker.agreement);
        let marker = slot.clone().filter(is_ours)?;
        // A shorter quarantine would end before the change.
        if member.is_embedded
            || marker.quarantine_left(latest_us) <= 2 * marker.agreement.vote_lifetime()
        {
            return None;
        }
        *slot = match &stored.takeover {
            Some(takeover) if takeover.new == marker => Some(takeover.former()),
            _ if marker.is_unused(now_ms) => None,
            _ => return None,
        };
        Some(marker.ready_at_ms)
    }
}
