//! No slip in the settings, and no advice, starts a second lock service beside the first.

use crate::support::installation::Installation;
use crate::support::{Gateway, RedisServer, assert_contains, eventually, wait_until};

/// Returns a stopped installation whose last gateway has used `server`, and which has no nodes now.
fn after_redis(server: &RedisServer, was_embedded: bool) -> Installation {
    let site = Installation::new();
    site.run("redlockd init").ok();
    if was_embedded {
        site.serve("");
        site.run("redlockd lock earlier --wait 20s -- true").ok();
        site.stop();
    }
    let node = format!("--node {}", server.url());
    site.run(&format!("redlockd init --wait 20s {node}")).ok();
    site.serve(&node);
    site.reserve("k");
    site.stop();
    site
}

#[test]
fn a_gateway_that_has_lost_its_nodes_does_not_start_until_the_note_is_removed() {
    for was_embedded in [false, true] {
        let site = after_redis(&RedisServer::start(), was_embedded);
        for command in [
            "serve",
            "doctor",
            "init",
            "init --give-up-leases --yes",
            "serve",
        ] {
            let refusal = site
                .run(&format!("timeout 20 redlockd {command}"))
                .refused();
            assert_contains(&refusal, "REDLOCKD_NODES");
            assert_contains(&refusal, "remove ./redlockd-data/on-redis");
        }
        site.run("rm redlockd-data/on-redis && redlockd init").ok();
        site.serve("");
        site.reserve("back");
    }
}

#[test]
fn a_node_that_is_newer_than_the_note_starts() {
    for was_embedded in [false, true] {
        let site = after_redis(&RedisServer::start(), was_embedded);
        site.run("mv redlockd-data/on-redis note").ok();
        site.serve("");
        site.reserve("trial");
        site.run("mv note redlockd-data/on-redis").ok();
        site.serve("");
        site.assert_serves_and_keeps("trial");
    }
}

/// Returns an installation that has held `k` on its embedded node for `ttl`, and now uses `server`.
fn moved_with_init(server: &RedisServer, ttl: &str) -> Installation {
    let site = Installation::new();
    site.run(&format!(
        "redlockd init --wait 20s --node n1={}",
        server.url()
    ))
    .ok();
    site.serve("");
    site.run(&format!("redlockd lock k --ttl {ttl} --keep --wait 20s"))
        .ok();
    site.stop();
    site.use_nodes([server]);
    site.serve("");
    site
}

#[test]
fn a_gateway_on_redis_grants_nothing_while_its_embedded_node_has_a_held_lock() {
    let server = RedisServer::start();
    let site = moved_with_init(&server, "4h");
    // A restart does not end the wait.
    for _ in 0..2 {
        wait_until("the node votes", || {
            site.get("/nodes")["nodes"][0]["state"] == "up"
        });
        for response in [
            site.post("/locks/k"),
            site.post("/semaphores/k?limit=1"),
            site.get("/readyz"),
        ] {
            response.assert_problem(503, "no_quorum");
            assert_contains(response.str("detail"), "embedded node");
        }
        site.get("/livez").ok();
        assert_contains(&site.get("/nodes").text, "embedded_locks");
        wait_until("the log says why", || site.log().contains("has held locks"));
        site.serve("");
    }
    site.run("rm redlockd-data/node.redb").ok();
    site.serve("");
    site.reserve("k");
}

#[test]
fn a_gateway_on_redis_grants_locks_when_those_of_its_embedded_node_have_expired() {
    let server = RedisServer::start();
    let site = moved_with_init(&server, "4s");
    site.reserve("k");
    wait_until("there is a note", || {
        site.directory().join("redlockd-data/on-redis").exists()
    });
}

#[test]
fn shell_syntax_in_data_dir_is_refused_unless_it_exists_or_keeps_no_locks() {
    for path in ["~/locks", "$HOME/locks", "${HOME}/locks"] {
        let site = Installation::new();
        site.set("DATA_DIR", path);
        for command in ["serve", "init"] {
            let refusal = site
                .run(&format!("HOME=/home/app timeout 20 redlockd {command}"))
                .refused();
            assert_contains(&refusal, r#"write "/home/app/locks""#);
        }
        site.run("redlockd config --node redis://127.0.0.1:1").ok();
        std::fs::create_dir_all(site.directory().join(path)).unwrap();
        site.serve("");
        site.reserve("k");
        assert_contains(&site.log(), site.directory().join(path).to_str().unwrap());
        assert_contains(&site.log(), "are not expanded");
    }
}

/// Returns an installation on these servers that holds the lock `k`.
fn holding(servers: &[RedisServer]) -> Installation {
    let site = Installation::new();
    site.use_nodes(servers);
    site.run("redlockd init --wait 20s").ok();
    site.serve("");
    site.reserve("k");
    site
}

fn logged_advice(site: &Installation) -> String {
    eventually("the log has advice", || {
        site.log()
            .lines()
            .rfind(|line| line.contains("no lock for"))
            .map(String::from)
    })
}

#[test]
fn an_early_gateway_on_moved_servers_is_led_to_the_change_that_keeps_the_leases() {
    for moved in 1..=3 {
        let [old, new] = [(); 2].map(|()| RedisServer::start_all::<3>());
        let site = holding(&old);
        site.run(r#"echo "nodes = ['${REDLOCKD_NODES//,/"','"}']" >old.toml"#)
            .ok();
        site.use_nodes(new[..moved].iter().chain(&old[moved..]));
        site.set("GENERATION", "2");
        site.serve("");
        for advice in [
            logged_advice(&site),
            site.run("redlockd doctor").stdout,
            site.get("/nodes")["findings"].to_string(),
            site.get("/readyz")["detail"].to_string(),
            site.run("redlockd reconfigure --yes").refused(),
        ] {
            assert_contains(&advice, "reconfigure --from");
            assert!(!advice.contains("redlockd init"), "{advice}");
        }
        site.run("redlockd reconfigure --from old.toml --yes").ok();
        site.assert_serves_and_keeps("k");
    }
}

#[test]
fn the_log_and_the_plan_say_when_it_is_wrong_to_end_a_quarantine() {
    let servers = RedisServer::start_all::<1>();
    let site = holding(&servers);
    site.set("GENERATION", "2");
    site.set("MAX_TTL", "9h");
    let plan = || site.run("redlockd reconfigure --dry-run").ok();
    assert!(!plan().contains("restore"));
    site.serve("");
    for text in [logged_advice(&site), plan()] {
        assert_contains(&text, "ends the quarantine");
        assert_contains(&text, "wrong after a restore");
    }
}

#[test]
fn the_note_outranks_an_embedded_node_that_stopped_before_the_gateway_on_redis() {
    let (servers, site) = (RedisServer::start_all::<1>(), Installation::new());
    site.serve("");
    let data_dir = format!("--data-dir={}/redlockd-data", site.directory().display());
    let mut on_redis = Gateway::on(&servers, &[&data_dir]);
    wait_until("there is a note", || {
        site.directory().join("redlockd-data/on-redis").exists()
    });
    site.reserve("k");
    site.stop();
    on_redis.terminate();
    on_redis.wait_exit();
    assert_contains(&site.run("timeout 20 redlockd").refused(), "on-redis");
}
