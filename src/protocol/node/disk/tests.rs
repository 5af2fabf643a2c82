use super::*;
use crate::protocol::node::{Agreement, ClusterHash, HandshakeRequest};

const SECOND_US: u64 = 1_000_000;

/// A durable server. `request.reference_us` is its clock.
struct Server {
    state: State,
    request: HandshakeRequest,
}

impl Server {
    /// Returns a server in its first quarantine.
    fn unused() -> Self {
        let request = HandshakeRequest {
            agreement: Agreement {
                generation: 1,
                max_ttl: Duration::from_secs(300),
                window: Duration::from_millis(500),
                cluster: ClusterHash::of(["a"], ""),
            },
            node: "a".into(),
            fingerprint: "a".into(),
            reference_us: 1000 * SECOND_US,
            durability: Durability::Durable,
            confirmed: None,
            is_init: false,
            shortest_quarantine: Duration::ZERO,
            reclaims: false,
        };
        let mut state = State::default();
        state.handshake(request.reference_us, &request).unwrap();
        Self { state, request }
    }

    /// Returns a voting server, a gateway that has just probed it, and an older copy of its disk.
    fn in_use() -> (Self, ConfirmedMark, State) {
        let (mut server, mut gateway) = (Self::unused(), ConfirmedMark::default());
        server.request.reference_us += 1000 * SECOND_US;
        assert!(server.votes_for(&mut gateway));
        let backup = server.state.clone();
        assert!(server.votes_for(&mut gateway));
        (server, gateway, backup)
    }

    fn restart(&mut self) {
        self.request.fingerprint.push('a');
    }

    fn restore(&mut self, disk: &State) {
        self.restart();
        self.state = disk.clone();
    }

    /// Lets a second pass, and performs a handshake.
    fn probe(&mut self, gateway: &mut ConfirmedMark) -> Certified {
        self.request.reference_us += SECOND_US;
        self.request.confirmed = gateway.get();
        let now_us = self.request.reference_us;
        let certified = self.state.handshake(now_us, &self.request).unwrap();
        gateway.record(
            self.request.confirmed.as_ref(),
            self.request.durability,
            &certified.marker,
            now_us,
        );
        certified
    }

    fn votes_for(&mut self, gateway: &mut ConfirmedMark) -> bool {
        let marker = self.probe(gateway).marker;
        marker.quarantine_left(self.request.reference_us).is_zero()
    }
}

#[test]
fn an_old_disk_is_quarantined_once_even_if_a_new_gateway_comes_first() {
    let (mut server, mut gateway, backup) = Server::in_use();
    let mut other = ConfirmedMark(gateway.get());
    server.restore(&backup);
    assert!(server.votes_for(&mut ConfirmedMark::default()));
    let found = server.probe(&mut gateway);
    assert_eq!(found.rollback, Some(Duration::from_secs(1)));
    assert!(!server.votes_for(&mut gateway));
    assert_eq!(server.probe(&mut other).marker, found.marker);
    server.restart();
    assert_eq!(
        server.probe(&mut other).marker.ready_at_ms,
        found.marker.ready_at_ms
    );
}

#[test]
fn an_intact_disk_votes_after_quick_restarts_that_a_gateway_has_missed() {
    let (mut server, mut gateway, _) = Server::in_use();
    let mut absent = ConfirmedMark(gateway.get());
    for _ in 0..2 {
        server.restart();
        assert!(server.votes_for(&mut gateway));
        assert!(server.votes_for(&mut gateway));
    }
    assert!(server.votes_for(&mut absent));
}

#[test]
fn a_run_that_an_older_gateway_has_trusted_is_not_judged_by_the_mark_of_another_run() {
    let (mut server, mut gateway, _) = Server::in_use();
    server.restart();
    server.probe(&mut gateway);
    let saved = server.state.loaded.clone();
    for _ in 0..2 {
        server.restart();
        server.probe(&mut ConfirmedMark::default());
        server.state.loaded.clone_from(&saved);
        assert!(server.votes_for(&mut gateway));
    }
}

#[test]
fn a_wrong_clock_after_the_restart_does_not_hide_an_old_disk() {
    let (mut server, mut gateway, backup) = Server::in_use();
    server.restore(&backup);
    let ahead_us = server.request.reference_us + SECOND_US;
    server
        .state
        .handshake(ahead_us, &server.request)
        .unwrap_err();
    assert!(!server.votes_for(&mut gateway));
}

#[test]
fn a_disk_from_before_init_does_not_pass_for_a_new_one() {
    let (mut server, mut gateway) = (Server::unused(), ConfirmedMark::default());
    let backup = server.state.clone();
    server.request.is_init = true;
    assert!(server.votes_for(&mut gateway));
    server.restore(&backup);
    assert!(!server.votes_for(&mut gateway));
    assert!(!server.votes_for(&mut ConfirmedMark::default()));
}

#[test]
fn the_right_disk_may_return_unless_another_one_has_voted_meanwhile() {
    for (seconds, has_voted) in [(1, false), (1000, true)] {
        let (mut server, mut gateway, _) = Server::in_use();
        let right = server.state.clone();
        server.restore(&State::default());
        server.probe(&mut gateway);
        server.request.reference_us += seconds * SECOND_US;
        assert_eq!(server.votes_for(&mut gateway), has_voted);
        server.restore(&right);
        assert_eq!(server.votes_for(&mut gateway), !has_voted);
    }
}

#[test]
fn a_mark_that_may_not_be_synced_is_not_confirmed() {
    for durability in [Durability::Unknown, Durability::Volatile] {
        let (mut server, mut gateway, _) = Server::in_use();
        let synced = gateway.get();
        server.request.durability = durability;
        assert!(server.votes_for(&mut gateway));
        assert_eq!(gateway.get(), synced);
    }
}

#[test]
fn a_clock_that_was_set_back_is_no_old_disk_even_after_a_late_response() {
    let (mut server, mut gateway, _) = Server::in_use();
    let sent = gateway.get();
    let late = server.probe(&mut ConfirmedMark::default()).marker;
    let late_us = server.request.reference_us;
    server.request.reference_us -= 60 * SECOND_US;
    server.probe(&mut gateway);
    gateway.record(sent.as_ref(), Durability::Durable, &late, late_us);
    server.restart();
    assert_eq!(server.probe(&mut gateway).rollback, None);
}
