//! Several gateways on the same nodes.

use std::time::Duration;

use crate::support::load::Load;
use crate::support::{
    FORCE_ANY, Gateway, LONG_CLUSTER_TIMEOUTS, RedisServer, machine_to_itself, token_of_holder,
    wait_until,
};

#[test]
fn leases_of_a_lock_never_overlap_and_its_tokens_only_grow() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<5>();
    let (one, other) = (Gateway::on(&servers, &[]), Gateway::on(&servers, &[]));
    let load = Load {
        clients: 50,
        locks: 20,
        duration: Duration::from_secs(5),
        ttl_ms: 150..1001,
        seed: 1,
    };
    // A slow machine refuses many requests for these short leases, and needs more runs.
    let mut grants = 0;
    let has_enough_grants = (0..20).any(|_| {
        let history = load.run(&[one.address(), other.address()]);
        assert_eq!(history.violations(), []);
        grants += history.counts().grants;
        grants > 200
    });
    assert!(has_enough_grants, "only {grants} grants");
}

#[test]
fn the_load_finds_violations_of_gateways_without_common_nodes() {
    let _machine = machine_to_itself();
    let (servers, elsewhere) = (RedisServer::start_all::<3>(), RedisServer::start_all::<3>());
    let (one, other) = (Gateway::on(&servers, &[]), Gateway::on(&elsewhere, &[]));
    let load = Load {
        clients: 20,
        locks: 4,
        duration: Duration::from_secs(3),
        ttl_ms: 150..1001,
        seed: 1,
    };
    let finds_one = |_| {
        !load
            .run(&[one.address(), other.address()])
            .violations()
            .is_empty()
    };
    assert!((0..20).any(finds_one), "no run found a violation");
}

#[test]
fn a_gateway_with_another_lock_prefix_is_refused_by_the_nodes() {
    let servers = RedisServer::start_all::<3>();
    let _one = Gateway::on(&servers, &[]);
    let nodes: Vec<String> = servers
        .iter()
        .enumerate()
        .map(|(index, server)| format!("--node=n{}={}", index + 1, server.url()))
        .collect();
    let arguments: Vec<&str> = nodes
        .iter()
        .map(String::as_str)
        .chain(["--lock-prefix=elsewhere:"])
        .collect();
    let other = Gateway::start(&arguments);
    other.until_nodes_are("refused", 3);
    assert!(
        other.nodes()[0]["reason"]
            .as_str()
            .unwrap()
            .contains("lock_prefix")
    );
    other.post("/locks/a").assert_problem(503, "no_quorum");
}

#[test]
fn the_same_lease_id_gets_the_same_token_from_any_gateway() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let (one, other) = (
        Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS),
        Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS),
    );
    let target = "/locks/repeated?lease_id=chosen-by-the-client";
    let first = one.post(target).ok();
    for gateway in [&one, &other] {
        let again = gateway.post(target).ok();
        assert_eq!(again.u64("fencing_token"), first.u64("fencing_token"));
        let left = gateway.get("/locks/repeated").ok()["holder"]["expires_in_ms"].as_u64();
        assert!(left <= Some(first.u64("ttl_ms")), "{left:?}");
    }
}

#[test]
fn a_lease_is_extended_and_released_through_any_gateway_and_only_by_its_id() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let (one, other) = (
        Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS),
        Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS),
    );
    let held = one.post("/locks/shared").ok();
    let (lease, token) = (held.str("lease_id"), held.u64("fencing_token"));

    for gateway in [&one, &other] {
        gateway
            .delete("/locks/shared", "the-lease-of-another-client")
            .assert_problem(409, "not_holder");
        gateway
            .put("/locks/shared", "the-lease-of-another-client")
            .assert_problem(409, "not_holder");
        gateway.post("/locks/shared").assert_problem(423, "locked");
        assert_eq!(token_of_holder(gateway, "shared"), Some(token));
    }
    assert_eq!(
        other
            .put("/locks/shared?ttl=1m", lease)
            .ok()
            .u64("fencing_token"),
        token
    );
    assert_eq!(other.delete("/locks/shared", lease).ok()["released"], true);
    one.put("/locks/shared", lease)
        .assert_problem(410, "lease_expired");
    assert!(token < one.post("/locks/shared").ok().u64("fencing_token"));
}

#[test]
fn a_caller_that_has_released_its_locks_elsewhere_is_not_refused() {
    let servers = RedisServer::start_all::<3>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, &["--max-locks-per-caller", "1"]));
    for _ in 0..20 {
        let lease = one.post("/locks/a").ok();
        assert_eq!(one.post("/locks/b").status, 429);
        other
            .delete("/locks/a", lease["lease_id"].as_str().unwrap())
            .ok();
    }
}

#[test]
fn the_granting_gateway_knows_how_a_lease_ended_elsewhere() {
    let servers = RedisServer::start_all::<3>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, &[]));
    let leases = ["released", "forced", "expired"].map(|end| {
        let lease = one.post(&format!("/locks/{end}?ttl=2s")).ok();
        let id = lease["lease_id"].as_str().unwrap().to_owned();
        other.put(&format!("/locks/{end}?ttl=5s"), &id).ok();
        (end, id)
    });
    std::thread::sleep(Duration::from_millis(2500));
    assert_eq!(one.metric("redlockd_leases_held"), 3.0);
    other.delete("/locks/released", &leases[0].1).ok();
    other
        .request(
            "DELETE",
            &format!("/locks/forced?{FORCE_ANY}&reason=test"),
            &[],
        )
        .ok();
    wait_until("one lease has expired", || {
        one.metric("redlockd_leases_expired_total") > 0.0
    });
    for (end, id) in leases {
        let lock = format!("/locks/{end}");
        assert_eq!(one.delete(&lock, &id).ok()["ended"], end);
        wait_until("both know the earlier holder", || {
            [&one, &other]
                .iter()
                .all(|gateway| gateway.get(&lock).ok()["earlier"][0]["end"] == end)
        });
    }
    assert_eq!(one.metric("redlockd_leases_expired_total"), 1.0);
    assert_eq!(
        one.metric("redlockd_lease_hold_duration_seconds_count"),
        2.0
    );
}

#[test]
fn a_handful_of_locks_is_one_page() {
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, &[]));
    for number in 1..=6 {
        gateways[number % 2].post(&format!("/locks/{number}")).ok();
        let page = gateways[number % 2].get("/locks").ok();
        assert!(page["next_cursor"].is_null(), "{page:?}");
    }
    wait_until("all are listed", || {
        gateways[0].get("/locks").ok()["locks"]
            .as_array()
            .unwrap()
            .len()
            == 6
    });
}

#[test]
fn several_pages_list_each_lock_once_that_another_gateway_has_just_granted() {
    let servers = RedisServer::start_all::<3>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let mut keys = Vec::new();
    for number in 0..80 {
        keys.push(format!("{number:02}"));
        other.post(&format!("/locks/{number:02}")).ok();
        let (mut listed, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = one.get(&format!("/locks?limit=4{cursor}")).ok();
            let locks = page["locks"].as_array().unwrap().iter();
            listed.extend(locks.map(|lock| lock["key"].as_str().unwrap().to_owned()));
            let Some(next) = page["next_cursor"].as_str() else {
                break;
            };
            cursor = format!("&cursor={next}");
        }
        listed.sort();
        assert_eq!(listed, keys);
    }
}
