//! Tests of the rules.

use super::*;
use crate::nodes::{
    Fault, NodeFacts, NodeState, NodeStatus, Obstacle, Persistence, ServerMode, ServerRole,
};
use crate::protocol::NodeName;
use crate::protocol::node::{Agreement, ClusterHash};

fn node(name: &str) -> NodeView {
    let facts = NodeFacts {
        version: "Redis 7.0.15".into(),
        run_id: name.into(),
        mode: ServerMode::Standalone,
        role: Some(ServerRole::Master),
        eviction: "noeviction".into(),
        persistence: Persistence::EveryChange,
        replicas: 0,
        evicted: 0,
        followed: None,
        memory_percent: Some(10),
        has_new_data: false,
        foreign_keys: 0,
    };
    let status = NodeStatus {
        cause: None,
        state: NodeState::Up,
        reason: None,
        round_trip: Some(Duration::from_millis(1)),
        facts: Some(facts),
        obstacle: None,
        link_fault: None,
        is_complete: true,
        address_change: None,
    };
    NodeView {
        name: NodeName::new(name).unwrap(),
        status,
        clock_offset_us: Some(-1000),
    }
}

fn nodes<const N: usize>(names: [&str; N]) -> Vec<NodeView> {
    names.map(node).into()
}

fn diagnosis(hosts: &[&str]) -> Diagnosis {
    Diagnosis {
        commands: NodeCommands::default(),
        max_ttl: Duration::from_secs(300),
        window: Duration::from_millis(500),
        node_timeout: Duration::from_millis(100),
        trusts_persistence: true,
        hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
        names: names(true),
        clients: None,
    }
}

fn names(folds: bool) -> Arc<NameRule> {
    let agreement = Agreement {
        generation: 1,
        max_ttl: Duration::from_secs(60),
        window: Duration::from_millis(500),
        cluster: ClusterHash::of(HOSTS.iter().copied(), ""),
    };
    Arc::new(NameRule::decided(agreement, folds))
}

const HOSTS: &[&str] = &["a", "b", "c"];

fn codes(diagnosis: &Diagnosis, nodes: &[NodeView]) -> Vec<&'static str> {
    let findings = diagnosis.findings(nodes).into_iter();
    findings.map(|finding| finding.code).collect()
}

#[test]
fn three_healthy_nodes_have_no_findings() {
    assert_eq!(diagnosis(HOSTS).findings(&nodes(["a", "b", "c"])), []);
}

#[test]
fn a_finding_about_a_node_has_its_name() {
    use Severity::{Unsafe, Warning};
    let quarantined = NodeState::Quarantined {
        left: Duration::from_secs(3),
    };
    let check = |change: &dyn Fn(&mut NodeView), expected: Option<(Severity, &str)>| {
        let mut nodes = nodes(["a", "b", "c"]);
        change(&mut nodes[0]);
        let findings = diagnosis(HOSTS).findings(&nodes);
        let found = findings.first().map(|found| (found.severity, found.code));
        assert_eq!(found, expected);
        assert!(findings.len() <= 1);
        let name = Some(nodes[0].name.to_string());
        assert!(findings.iter().all(|found| found.node == name));
    };
    let check_state = |state: NodeState, expected| {
        check(&|node| node.status.state = state.clone(), Some(expected));
    };
    check_state(NodeState::Down, (Warning, "down"));
    check_state(quarantined, (Warning, "quarantined"));
    check_state(NodeState::Refused, (Warning, "refused"));
    let check_facts = |change: fn(&mut NodeFacts), expected| {
        check(
            &|node| change(node.status.facts.as_mut().unwrap()),
            expected,
        );
    };
    let old = Some((Unsafe, "too_old"));
    check_facts(|facts| facts.version = "Redis 6.0.16".into(), old);
    check_facts(|facts| facts.version = "Redis 6.2.0".into(), None);
    check_facts(|facts| facts.version = "Valkey 9.1.2".into(), None);
    let full = Some((Warning, "nearly_full"));
    check_facts(|facts| facts.memory_percent = Some(80), full);
    let unlimited = Some((Warning, "no_memory_limit"));
    check_facts(|facts| facts.memory_percent = None, unlimited);
    let not_durable = Some((Warning, "not_durable"));
    check_facts(|facts| facts.persistence = Persistence::Some, not_durable);
    let unknown = Some((Warning, "persistence_unknown"));
    check_facts(|facts| facts.persistence = Persistence::Unknown, unknown);
    check_facts(|facts| facts.persistence = Persistence::Rewriting, unknown);
    let replicas = Some((Warning, "has_replicas"));
    check_facts(|facts| facts.replicas = 1, replicas);
    check(&|node| node.clock_offset_us = Some(250_000), None);
    let clock_off = Some((Warning, "clock_off"));
    check(&|node| node.clock_offset_us = Some(-250_001), clock_off);
    let round_trip = Some(Duration::from_millis(501));
    let slow = Some((Warning, "slow"));
    check(&|node| node.status.round_trip = round_trip, slow);
    let fault = || Fault::Refused("no".into());
    for (obstacle, code) in [
        (Obstacle::Connection(fault()), "no_new_connection"),
        (Obstacle::Vote(fault()), "refused_command"),
        (Obstacle::Command(fault()), "refused_command"),
    ] {
        let expected = Some((Warning, code));
        check(
            &|node| node.status.obstacle = Some(obstacle.clone()),
            expected,
        );
    }
    let no_messages = Some((Warning, "no_messages"));
    check(&|node| node.status.link_fault = Some(fault()), no_messages);
}

#[test]
fn findings_about_all_nodes_are_found() {
    let check = |hosts: &[&str], expected: &[&str]| {
        let names = ["a", "b", "c", "d", "e"];
        let names = &names[..hosts.len().max(1)];
        let nodes: Vec<_> = names.iter().copied().map(node).collect();
        assert_eq!(codes(&diagnosis(hosts), &nodes), expected, "{hosts:?}");
    };
    check(&["localhost", "127.0.0.1", "::1"], &["one_host"]);
    check(&["a", "localhost", "127.0.0.1"], &["one_host"]);
    check(&["a", "a", "b", "c", "d"], &[]);
    check(&["a"], &["one_node"]);
    check(&[], &["one_node"]);
    check(&["a", "b"], &["even_nodes"]);
    let mut diagnosis = diagnosis(HOSTS);
    let mut nodes = nodes(["a", "b", "c"]);
    diagnosis.names = names(false);
    assert_eq!(codes(&diagnosis, &nodes), ["names_not_folded"]);
    diagnosis.names = names(true);
    nodes[1].status.facts.as_mut().unwrap().run_id = "a".into();
    assert_eq!(codes(&diagnosis, &nodes), ["same_server"]);
}

#[test]
fn only_three_nodes_tolerate_the_loss_of_one_with_replicas() {
    let facts = NodeFacts {
        replicas: 1,
        ..NodeFacts::default()
    };
    let tolerates = |nodes| {
        node::has_replicas(&facts, nodes)
            .unwrap()
            .advice
            .contains("tolerates")
    };
    assert_eq!([1, 2, 3].map(tolerates), [false, false, true]);
}

#[test]
fn the_worst_finding_comes_first() {
    let mut nodes = nodes(["a", "b", "c"]);
    nodes[0].status.state = NodeState::Down;
    nodes[1].status.state = NodeState::Down;
    let codes = codes(&diagnosis(HOSTS), &nodes);
    assert_eq!(codes, ["no_quorum", "down", "down"]);
}
