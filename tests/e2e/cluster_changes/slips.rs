//! The life of an installation, and the slips of its operator, none of which may end a lease.

use std::fs::File;
use std::time::{Duration, SystemTime};

use crate::support::installation::Installation;
use crate::support::{
    FORCE_ANY, Fault, Gateway, HttpProxy, RedisServer, assert_contains, granted, record_on,
    records_on, wait_until,
};

const DURABLE: &[&str] = &["--appendonly", "yes", "--appendfsync", "always"];

/// Tries the embedded node, and then sets up three nodes as production.md does: in the environment.
fn after_a_trial(servers: &[RedisServer]) -> Installation {
    let site = Installation::new();
    site.serve("");
    site.run("redlockd lock trial -- true").ok();
    site.stop();
    site.use_nodes(&servers[..3]);
    site.set("TRUST_PERSISTENCE", "true");
    site.run("touch old.toml; redlockd init --wait 20s").ok();
    site.serve("");
    site.reserve("staging");
    site.run("redlockd doctor --wait 5m").ok();
    site
}

fn durable<const N: usize>() -> [RedisServer; N] {
    std::array::from_fn(|_| RedisServer::start_with(DURABLE))
}

#[test]
fn an_installation_keeps_its_leases_through_its_life() {
    let mut servers = durable::<6>();
    let site = after_a_trial(&servers);

    site.set("GENERATION", "2");
    site.set("MAX_TTL", "24h");
    let done = site.run("redlockd reconfigure --from old.toml --yes").ok();
    assert_contains(&done, "Leases kept: 1.");
    site.serve("");
    site.assert_serves_and_keeps("staging");

    servers[2].kill();
    site.use_nodes([0, 1, 3].map(|index| &servers[index]));
    // Raising the generation for a dead node is a slip. Every message has the right procedure.
    for line in [
        "reconfigure --yes",
        "reconfigure --yes --max-ttl 48h",
        "doctor",
    ] {
        let finished = site.run(&format!("redlockd {line} --generation 3 2>&1"));
        assert_ne!(finished.code, 0, "{finished:?}");
        assert_contains(&finished.stdout, "To replace a dead node, keep generation");
    }
    site.serve("");
    site.run("redlockd doctor --wait 5m").ok();
    site.assert_serves_and_keeps("staging");

    site.use_nodes([0, 1, 3, 4, 5].map(|index| &servers[index]));
    site.set("GENERATION", "3");
    site.run("redlockd reconfigure --yes").ok();
    site.serve("");
    servers[0].kill();
    servers[1].kill();
    site.assert_serves_and_keeps("staging");
}

#[test]
fn new_servers_are_refused_until_the_old_ones_are_named() {
    let servers = durable::<6>();
    let site = after_a_trial(&servers);
    site.run(r#"echo "nodes = ['$REDLOCKD_NODES']" | sed "s/,/', '/g" >named.toml"#)
        .ok();
    site.use_nodes(&servers[3..]);
    site.set("GENERATION", "2");
    for from in ["", "--from old.toml"] {
        let refusal = site
            .run(&format!("redlockd reconfigure {from} --yes"))
            .refused();
        assert_contains(&refusal, "--from with a file that names the old nodes");
    }
    assert_eq!(
        site.run("timeout 2 redlockd reconfigure --wait-only").code,
        124
    );
    site.run("redlockd reconfigure --from named.toml --yes")
        .ok();
    site.serve("");
    site.assert_serves_and_keeps("staging");
}

#[test]
fn an_embedded_node_that_has_been_idle_for_max_ttl_moves_only_after_a_restart() {
    let (server, site) = (RedisServer::start(), Installation::new());
    site.serve("");
    site.stop();
    let file = File::open(site.directory().join("redlockd-data/node.redb")).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(9 * 3600))
        .unwrap();
    let change = format!(
        "redlockd reconfigure --node {} --generation 2 --yes",
        server.url()
    );
    for _ in 0..2 {
        assert_contains(&site.run(&change).refused(), "start and stop its gateway");
    }
    site.serve("");
    site.stop();
    assert_contains(&site.run(&change).ok(), "nodes: embedded → ");
}

#[test]
fn the_leases_of_an_embedded_node_move_although_its_gateway_restarted_early() {
    let (servers, site) = (RedisServer::start_all::<3>(), Installation::new());
    site.serve("");
    site.reserve("staging");
    site.use_nodes(&servers);
    site.set("GENERATION", "2");
    site.serve("");
    site.run("redlockd reconfigure --yes").ok();
    site.assert_serves_and_keeps("staging");
}

#[test]
fn a_lock_that_was_released_while_a_node_was_down_does_not_come_back() {
    let mut servers = durable::<3>();
    let site = after_a_trial(&servers);
    wait_until("it has the lease", || {
        record_on(&servers[0], "staging").is_some()
    });
    servers[0].kill();
    site.run("redlockd release staging --lease-id-file staging")
        .ok();
    site.serve("");
    servers[0].restart();
    site.run("redlockd doctor --wait 5m").ok();
    servers[1].kill();
    site.reserve("staging");
}

#[test]
fn two_databases_of_one_server_are_refused() {
    let (servers, site) = (RedisServer::start_all::<2>(), Installation::new());
    let alias = format!("redis://localhost:{}/1", servers[0].port());
    site.set(
        "NODES",
        &[servers[0].url(), alias, servers[1].url()].join(","),
    );
    for line in ["redlockd init", "timeout 20 redlockd"] {
        assert_contains(&site.run(line).refused(), "are the same server");
    }
}

#[test]
fn a_repeated_or_late_forced_release_spares_the_next_holder() {
    let site = Installation::new();
    site.serve("");
    site.reserve("staging");
    let token = site.get("/locks/staging").ok()["holder"]["fencing_token"].clone();
    let force = "redlockd release staging --force --now --reason stuck";
    let proxy = HttpProxy::before(site.address(), |head| {
        if head.starts_with("DELETE") {
            Fault::CutResponse(Duration::from_secs(1))
        } else {
            Fault::None
        }
    });
    let servers = format!("{},$REDLOCKD_SERVER", proxy.url());
    std::thread::scope(|scope| {
        let mut next = site.command("redlockd lock staging --ttl 4h --keep --wait 20s >staging");
        scope.spawn(move || crate::support::run(&mut next).ok());
        site.run(&format!("{force} --server {servers}")).ok();
    });
    let late = site.run(&format!("{force} --fencing-token {token}")).ok();
    assert_contains(&late, "has a later holder, who keeps it");
    site.assert_serves_and_keeps("staging");
    assert_contains(&site.run(force).ok(), "is released");
}

#[test]
fn an_interrupted_forced_release_leaves_a_reservation_usable() {
    let site = Installation::new();
    site.serve("");
    site.reserve("staging");
    let run = "redlockd lock staging --lease-id-file staging -- sleep 0.2";
    let mut asking = site
        .command("exec redlockd release staging --force --reason test")
        .spawn()
        .unwrap();
    wait_until("the holder is asked", || site.run(run).code == 120);
    asking.kill().unwrap();
    asking.wait().unwrap();
    wait_until("the request is withdrawn", || site.run(run).code == 0);
    site.assert_serves_and_keeps("staging");
}

#[test]
fn a_stale_copy_is_logged_and_does_not_stop_the_repair_of_other_leases() {
    let mut servers = durable::<3>();
    let flags = [
        "--trust-persistence",
        "--node-timeout=5s",
        "--default-ttl=5m",
    ];
    let mut gateway = Gateway::on(&servers, &flags);
    granted(&gateway, "/locks/stuck?min_hold=4m");
    wait_until("all nodes have the lease", || {
        records_on(&servers, "stuck") == 3
    });
    servers[2].kill();
    gateway
        .request(
            "DELETE",
            &format!("/locks/stuck?{FORCE_ANY}&reason=test"),
            &[],
        )
        .ok();
    granted(&gateway, "/locks/stuck");
    granted(&gateway, "/locks/other");
    // The restart drops the retries of the release.
    gateway.restart();
    gateway.until_nodes_are("up", 2);
    servers[2].restart();
    wait_until("the other lease is repaired", || {
        record_on(&servers[2], "other").is_some()
    });
    wait_until("the log names the lock", || {
        gateway
            .log()
            .lines()
            .any(|line| line.contains("cannot be repaired") && line.contains("stuck"))
    });
}
