//! Decides what a gateway does when the address of a node starts to lead to a different server than
//! the one that its open connections reach.
//!
//! Two servers must never vote under one name. But an address is often wrong only briefly, and
//! following it costs a quarantine. A gateway therefore follows at once only if another gateway
//! already has.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::nodes::AddressChange;
use crate::protocol::node::{Agreement, Marker};

/// How long an address must lead to another server before a gateway follows it.
pub(crate) const CONFIRMATION: Duration = Duration::from_secs(3);

/// Tracks, for each node, since when its address has led to a possible replacement server.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<BTreeMap<String, Instant>>);

/// The server that a new connection has reached instead of the old one.
pub struct OtherServer<'a> {
    pub marker: Option<&'a str>,
    pub run_id: &'a str,
    pub now_us: u64,
}

impl Addresses {
    /// Returns how often each address is checked: every 2W, so that all gateways have followed
    /// before a new server can rejoin after 6W + B. `docs/explain/protocol.md` defines W and B.
    /// The interval is clamped to between 100 ms and 1 s.
    pub fn check_interval(agreement: &Agreement) -> Duration {
        (2 * agreement.window).clamp(Duration::from_millis(100), Duration::from_secs(1))
    }

    /// Records that the address of a node leads to no replacement server, which resets the
    /// confirmation timer.
    pub fn reset_confirmation(&self, node: &str) {
        self.0.lock().remove(node);
    }

    /// Records that the address of a node leads to another server, and returns what to do.
    ///
    /// | The new server | The gateway |
    /// |---|---|
    /// | is in quarantine under this name | follows at once, because another gateway has |
    /// | votes under this name | counts neither server, and follows after `CONFIRMATION` |
    /// | is unused or retired, or has an old marker | follows after `CONFIRMATION` |
    /// | has the name of another node | does so only if that node's address has moved too |
    /// | has other settings or a newer generation | only reports it |
    pub fn record_other_server(
        &self,
        node: &str,
        ours: Agreement,
        server: &OtherServer,
    ) -> AddressChange {
        let marker = server.marker.map(str::parse::<Marker>).transpose();
        let is_taken_over = |marker: &Marker| marker.agreement.generation < ours.generation;
        let marker = match marker.map(|marker| marker.filter(|marker| !is_taken_over(marker))) {
            Ok(marker)
                if marker
                    .as_ref()
                    .is_none_or(|marker| marker.agreement == ours) =>
            {
                marker
            }
            _ => {
                self.reset_confirmation(node);
                return AddressChange::Ignored;
            }
        };
        let mut moved = self.0.lock();
        let since = moved.entry(node.to_owned()).or_insert_with(Instant::now);
        let is_confirmed = since.elapsed() >= CONFIRMATION;
        let change = match marker.filter(|marker| !marker.is_retired()) {
            // A server that belongs to a node is available only if the address of that node has
            // moved too, as in a swap.
            Some(marker) if !moved.contains_key(&marker.node) => AddressChange::Ignored,
            _ if is_confirmed => AddressChange::Followed,
            Some(marker) if marker.node == node && marker.is_of_run(server.run_id) => {
                // A server that is already voting may belong to another cluster with the same
                // settings.
                if marker.quarantine_left(server.now_us).is_zero() {
                    AddressChange::Suspended
                } else {
                    AddressChange::Followed
                }
            }
            _ => AddressChange::Unconfirmed,
        };
        if change == AddressChange::Followed {
            moved.remove(node);
        }
        change
    }
}

#[cfg(test)]
mod tests {
    use AddressChange::{Followed, Ignored, Suspended, Unconfirmed};
    use tokio::time::advance;

    use super::*;

    /// Checks the address of a node in generation 2, and finds a server with the run id `ab`.
    fn check(addresses: &Addresses, node: &str, marker: Option<&str>) -> AddressChange {
        let complete = |begin: &str| format!("{begin}|5000|500|250|0|1|0");
        let ours: Marker = complete("2|a|ab|0").parse().unwrap();
        let marker = marker.map(complete);
        let server = OtherServer {
            marker: marker.as_deref(),
            run_id: "ab",
            now_us: 1000,
        };
        addresses.record_other_server(node, ours.agreement, &server)
    }

    #[tokio::test(start_paused = true)]
    async fn the_marker_of_the_new_server_decides_whether_and_when_a_gateway_follows() {
        for (marker, expected) in [
            (None, [Unconfirmed, Followed]),
            (Some("1|x|ab|0"), [Unconfirmed, Followed]),
            (Some("2|no longer a|ab|0"), [Unconfirmed, Followed]),
            (Some("2|a|cd|0"), [Unconfirmed, Followed]),
            (Some("2|a|ab|9"), [Followed, Followed]),
            (Some("2|a|ab|0"), [Suspended, Followed]),
            (Some("2|b|ab|0"), [Ignored, Ignored]),
            (Some("3|a|ab|0"), [Ignored, Ignored]),
            (Some("unreadable"), [Ignored, Ignored]),
        ] {
            let addresses = Addresses::default();
            let first = check(&addresses, "a", marker);
            advance(CONFIRMATION).await;
            let changes = [first, check(&addresses, "a", marker)];
            assert_eq!(changes, expected, "{marker:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_confirmation_begins_again_when_the_address_was_back() {
        let addresses = Addresses::default();
        check(&addresses, "a", None);
        advance(CONFIRMATION).await;
        addresses.reset_confirmation("a");
        assert_eq!(check(&addresses, "a", None), Unconfirmed);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_follows_to_the_server_of_another_one_that_has_left_it() {
        let addresses = Addresses::default();
        check(&addresses, "a", Some("2|b|ab|0"));
        assert_eq!(check(&addresses, "b", Some("2|a|ab|0")), Unconfirmed);
        advance(CONFIRMATION).await;
        assert_eq!(check(&addresses, "a", Some("2|b|ab|0")), Followed);
    }
}
