//! Decides when a handshake clears the durable flag in the marker of a server that replies early.
//!
//! Gateways up to 0.7.0 mark such a server as durable. Gateways would believe that flag if the
//! server crashed and returned with one thread, so it must be cleared. But an old gateway sets it
//! again at its next probe, and after each change the node refuses votes until the gateways have
//! its new marker. So the flag is cleared rarely, and on one node at a time. The schedule follows
//! the cluster clock, so that all gateways change the same node together.

use crate::protocol::NodeName;

/// A gateway clears the flag once in each period.
const PERIOD_US: u64 = 30_000_000;
/// Nodes take turns of this length. The flag is cleared only in the first half, which leaves an old
/// gateway the second half to set it again.
const TURN_US: u64 = 2_000_000;

/// One gateway's schedule for one node.
#[derive(Default)]
pub(crate) struct Unmarking {
    last_period: Option<u64>,
}

impl Unmarking {
    /// Returns whether a handshake with this node should clear the flag at this cluster time.
    pub(crate) fn is_due(&self, node: &NodeName, all: &[NodeName], now_us: u64) -> bool {
        // Turns go by name, because each gateway may list the nodes in its own order.
        let earlier = all.iter().filter(|other| other.as_str() < node.as_str());
        let has_turn = now_us / TURN_US % all.len() as u64 == earlier.count() as u64;
        has_turn && now_us % TURN_US < TURN_US / 2 && self.last_period != Some(now_us / PERIOD_US)
    }

    /// Records that a handshake at this cluster time has cleared the flag.
    pub(crate) fn record(&mut self, now_us: u64) {
        self.last_period = Some(now_us / PERIOD_US);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Returns the times at which a gateway clears the flag, if it probes until the fifth minute.
    /// Each letter names a node.
    fn times(node: char, nodes: &str, started_us: u64) -> Vec<u64> {
        let name = |letter: char| NodeName::new(&letter.to_string()).unwrap();
        let (node, all) = (name(node), Vec::from_iter(nodes.chars().map(name)));
        let (mut unmarking, mut times) = (Unmarking::default(), Vec::new());
        for now_us in (started_us..300 * SECOND).step_by(510_000) {
            if unmarking.is_due(&node, &all, now_us) {
                unmarking.record(now_us);
                times.push(now_us);
            }
        }
        times
    }

    #[test]
    fn a_gateway_clears_the_flag_in_the_first_turn_of_a_node_and_then_twice_a_minute() {
        for (node, nodes) in [('a', "a"), ('a', "abc"), ('c', "abc"), ('g', "abcdefg")] {
            let times = times(node, nodes, 7 * SECOND);
            assert!(
                times[0] <= (7 + 2 * nodes.len() as u64) * SECOND,
                "{times:?}"
            );
            assert_eq!(times.len(), 10, "{times:?}");
        }
    }

    #[test]
    fn two_nodes_change_a_second_apart_whatever_the_start_and_the_list_of_each_gateway() {
        for started_us in (0..30 * SECOND).step_by(130_000) {
            let others = [times('a', "cab", started_us), times('c', "bca", started_us)].concat();
            for one in times('b', "abc", 0) {
                assert!(others.iter().all(|other| one.abs_diff(*other) > SECOND));
            }
        }
    }
}
