//! Tests of the choice between the servers with the run ids `a` and `b`.

use super::*;

fn epoch(text: &str) -> Epoch {
    Epoch {
        text: text.into(),
        ready_at_ms: 0,
    }
}

fn admitted(choice: &ServerChoice, run_id: &str, opened: Opened, ping: Ping) -> Option<Candidate> {
    match choice.admit(run_id, opened) {
        Admission::Admit(candidate) => Some(candidate),
        Admission::PingAdopted(rival) => rival.after_ping(ping),
        Admission::Refuse => None,
    }
}

fn candidate(choice: &ServerChoice, run_id: &str) -> Candidate {
    admitted(choice, run_id, Opened::Now, Ping::Unanswered).unwrap()
}

/// Completes a handshake. Its epoch is the run id.
fn shake_hands(choice: &mut ServerChoice, run_id: &str) -> Decision {
    choice.conclude(candidate(choice, run_id), &epoch(run_id), None)
}

fn on_a() -> ServerChoice {
    let mut choice = ServerChoice::default();
    assert_eq!(shake_hands(&mut choice, "a"), Decision::Adopt(None));
    choice
}

fn retire_a() -> Option<Retire> {
    Some(Retire { run_id: "a".into() })
}

/// Returns the refusal of a server whose marker has this name and run id.
fn taken(node: &str, run_id: &str) -> HandshakeRefusal {
    HandshakeRefusal::OtherNode(
        format!("1|{node}|{run_id}|0|5000|500|250|0|1|0")
            .parse()
            .unwrap(),
    )
}

#[test]
fn the_adopted_server_is_admitted_on_any_connection_and_not_retired() {
    let mut choice = on_a();
    assert!(admitted(&choice, "a", Opened::Earlier, Ping::Answered).is_some());
    assert_eq!(shake_hands(&mut choice, "a"), Decision::Adopt(None));
}

#[test]
fn another_server_replaces_only_a_silent_one() {
    let mut choice = on_a();
    assert!(admitted(&choice, "b", Opened::Now, Ping::Answered).is_none());
    assert_eq!(shake_hands(&mut choice, "b"), Decision::Adopt(retire_a()));
    assert!(choice.is_adopted("b"));
}

#[test]
fn only_a_new_connection_leads_back_to_a_server_that_was_left() {
    let mut choice = on_a();
    assert_eq!([choice.leave(), choice.leave()], [retire_a(), None]);
    assert!(admitted(&choice, "a", Opened::Earlier, Ping::Unanswered).is_none());
    assert_eq!(shake_hands(&mut choice, "a"), Decision::Adopt(None));
}

#[test]
fn a_late_response_does_not_bring_back_a_server() {
    let mut choice = on_a();
    let [late, later] = [(); 2].map(|()| candidate(&choice, "a"));
    assert_eq!(choice.leave(), retire_a());
    assert_eq!(choice.conclude(late, &epoch("a"), None), Decision::Refuse);
    assert_eq!(shake_hands(&mut choice, "b"), Decision::Adopt(None));
    assert_eq!(choice.conclude(later, &epoch("a"), None), Decision::Refuse);
    assert_eq!(choice.reuse("a", &epoch("a")), Reuse::Never);
    assert_eq!(choice.reuse("b", &epoch("b")), Reuse::AfterHandshake);
}

#[test]
fn a_connection_needs_the_latest_epoch_of_the_adopted_server() {
    let mut choice = on_a();
    assert_eq!(choice.reuse("a", &epoch("a")), Reuse::AsItIs);
    assert_eq!(choice.reuse("a", &epoch("older")), Reuse::AfterHandshake);
    assert_eq!(choice.leave(), retire_a());
    assert_eq!(choice.reuse("a", &epoch("a")), Reuse::Never);
}

#[test]
fn a_retired_server_is_reclaimed_only_by_a_gateway_that_saw_the_address_move() {
    for (mut choice, reclaims) in [(ServerChoice::default(), false), (on_a(), true)] {
        let (b, refusal) = (candidate(&choice, "b"), taken("no longer n1", "b"));
        assert_eq!(
            choice.record_response(&b, Some(&refusal), Duration::ZERO),
            reclaims
        );
    }
}

#[test]
fn the_server_of_another_node_is_reclaimed_once_it_has_been_unused_for_35_seconds() {
    let mut choice = on_a();
    let b = candidate(&choice, "b");
    let (in_use, restarted) = (taken("n2", "b"), taken("n2", "c"));
    for (seconds, refusal, reclaims) in [
        (0, &restarted, false),
        (40, &in_use, false),
        (50, &restarted, false),
        (84, &restarted, false),
        (85, &restarted, true),
    ] {
        let now = Duration::from_secs(seconds);
        assert_eq!(
            choice.record_response(&b, Some(refusal), now),
            reclaims,
            "{seconds}"
        );
    }
}

#[test]
fn a_suspension_lasts_until_the_address_is_back_or_followed() {
    for end in [None, Some(AddressChange::Followed)] {
        let mut choice = on_a();
        choice.record_address(Some(AddressChange::Suspended));
        assert!(choice.is_suspended());
        choice.record_address(end);
        assert!(!choice.is_suspended() && choice.address_change().is_none());
    }
}

#[test]
fn the_last_known_durability_applies_to_the_next_run() {
    let mut choice = on_a();
    for (is_durable, is_volatile) in [(Some(false), true), (None, true), (Some(true), false)] {
        let _ = choice.conclude(candidate(&choice, "a"), &epoch("a"), is_durable);
        assert_eq!(choice.follows_volatile_run("b"), is_volatile);
        assert!(!choice.follows_volatile_run("a"));
    }
}
