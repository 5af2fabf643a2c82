//! A gateway does not grant held locks again on an embedded node that it got by accident.

use std::path::Path;

use tokio::net::TcpSocket;

use crate::support::installation::Installation;
use crate::support::{
    Finished, Gateway, LONG_TIMEOUTS, RedisServer, assert_contains, data_directory, granted,
    program, redlockd, run,
};

/// Runs a gateway for a few seconds, unless it refuses to start. `timeout` then exits with 124.
fn serve(directory: &Path, environment: &[(&str, &str)], arguments: &[&str]) -> Finished {
    let mut command = program("timeout", directory);
    command.args(["3", "redlockd", "--drain-delay=0s"]);
    run(command.args(arguments).envs(environment.iter().copied()))
}

#[test]
fn a_restart_in_another_directory_is_refused_while_a_lock_is_held() {
    let (state, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let environment = [("XDG_STATE_HOME", state.path().to_str().unwrap())];
    let mut gateway = Gateway::start_in(&environment, LONG_TIMEOUTS);
    let lease = granted(&gateway, "/locks/job");
    // Another gateway of this user is not affected.
    granted(
        &Gateway::start_in(&environment, LONG_TIMEOUTS),
        "/locks/job",
    );

    let listen = format!("--listen={}", gateway.address());
    gateway.kill();
    gateway.wait_exit();
    let refusal = serve(elsewhere.path(), &environment, &[&listen]).refused();
    assert_contains(&refusal, gateway.directory().to_str().unwrap());
    assert!(!elsewhere.path().join("redlockd-data").exists());

    gateway.restart();
    let released = gateway.delete("/locks/job", lease.str("lease_id")).ok();
    assert_eq!(released["released"], true);
    gateway.kill();
    gateway.wait_exit();
    assert_eq!(serve(elsewhere.path(), &environment, &[&listen]).code, 124);
}

#[test]
fn a_port_that_the_kernel_may_assign_is_not_guarded() {
    let state = data_directory();
    // This socket keeps the port from other tests. It does not listen, so a gateway can.
    let reserved = (32768..=u16::MAX).find_map(|port| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], port).into()).ok()?;
        socket.set_reuseaddr(true).unwrap();
        Some(socket)
    });
    let address = reserved.as_ref().unwrap().local_addr().unwrap();
    for site in &[Installation::new(), Installation::new()] {
        site.set("LISTEN", &address.to_string());
        site.set("SERVER", &format!("http://{address}"));
        let mut command = site.command(
            "redlockd & trap 'kill -9 $!; wait' EXIT
            until redlockd healthcheck; do kill -0 $! || exit; sleep 0.05; done
            redlockd lock job --ttl 4h --keep --wait 10s",
        );
        run(command.env("XDG_STATE_HOME", state.path())).ok();
    }
    assert!(!state.path().join("redlockd").exists());
}

#[test]
fn a_restart_that_has_lost_its_absolute_data_dir_is_refused() {
    let [state, data, elsewhere] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let environment = [("XDG_STATE_HOME", state.path().to_str().unwrap())];
    let data_dir = format!("--data-dir={}", data.path().display());
    let mut gateway = Gateway::start_in(&environment, &["--node-timeout=5s", &data_dir]);
    granted(&gateway, "/locks/job?ttl=5m");
    let listen = format!("--listen={}", gateway.address());
    gateway.kill();
    gateway.wait_exit();
    let refusal = serve(elsewhere.path(), &environment, &[&listen]).refused();
    assert_contains(&refusal, data.path().to_str().unwrap());
    let chosen = format!("--data-dir={}", elsewhere.path().display());
    assert_eq!(
        serve(data.path(), &environment, &[&listen, &chosen]).code,
        124
    );
}

#[test]
fn a_new_public_node_is_refused_beside_a_variable_that_names_redis() {
    let directory = tempfile::tempdir().unwrap();
    let check = |name: &str, url: &str, listen: &str| {
        let mut command = redlockd(directory.path());
        command.args(["config", "--insecure-no-auth", listen]);
        run(command.env(name, url))
    };
    let (url, public) = ("redis://:secret@127.0.0.1:1", "--listen=0.0.0.0:0");
    let names = ["REDIS_URL", "REDLOCK_NODES", "VALKEY_URL"];
    for name in names {
        let refusal = check(name, url, public).refused();
        assert_contains(&refusal, &format!("{name} has no effect"));
        assert_contains(&refusal, "set REDLOCKD_NODES");
        assert!(!refusal.contains("secret"));
        check(name, "", public).ok();
        check(name, url, "--listen=127.0.0.1:0").ok();
    }
    check("CELERY_BROKER_URL", url, public).ok();
    check("REDIS_PORT", "tcp://127.0.0.1:1", public).ok();
    serve(directory.path(), &[], &["--listen=127.0.0.1:0"]);
    for name in names {
        check(name, url, public).ok();
    }
}

#[test]
fn a_gateway_that_has_lost_its_nodes_is_refused_without_a_data_dir_but_only_in_its_directory() {
    let [state, elsewhere] = [(); 2].map(|()| data_directory());
    let environment = [("XDG_STATE_HOME", state.path().to_str().unwrap())];
    let server = RedisServer::start();
    let arguments = ["--node-timeout=5s", "--drain-delay=0s"];
    let mut gateway = Gateway::on_urls(&environment, &[server.url()], &arguments);
    gateway.terminate();
    gateway.wait_exit();
    for arguments in [&["--listen=127.0.0.1:0"], &["init"]] {
        let mut command = program("timeout", gateway.directory());
        command.args(["10", "redlockd"]).args(arguments);
        let refusal = run(command.envs(environment)).refused();
        assert_contains(&refusal, "REDLOCKD_NODES");
        assert_contains(&refusal, &format!("remove {}", state.path().display()));
    }
    assert!(!gateway.directory().join("redlockd-data").exists());

    let listen = format!("--listen={}", gateway.address());
    assert_eq!(serve(elsewhere.path(), &environment, &[&listen]).code, 124);

    std::fs::remove_dir_all(state.path().join("redlockd/on-redis")).unwrap();
    gateway.restart_with(vec!["--node-timeout=5s".into()]);
    granted(&gateway, "/locks/job");
}

#[test]
fn a_list_of_gateways_needs_shared_nodes() {
    let lock = |gateways: [&Gateway; 2]| {
        let servers = gateways.map(Gateway::url).join(",");
        run(redlockd(Path::new("/")).args(["lock", "job", "--server", &servers, "--", "true"]))
    };
    let [one, other] = [(); 2].map(|()| Gateway::start(LONG_TIMEOUTS));
    let refusal = lock([&one, &other]);
    assert_eq!(refusal.code, 125);
    assert_contains(&refusal.stderr, "List one address");
    lock([&one, &one]).ok();
    let servers = RedisServer::start_all::<1>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_TIMEOUTS));
    lock([&one, &other]).ok();
}

#[test]
fn an_init_beside_a_used_node_does_not_let_its_successor_vote() {
    let mut gateway = Gateway::start(LONG_TIMEOUTS);
    granted(&gateway, "/locks/job");
    gateway.kill();
    gateway.wait_exit();
    run(redlockd(gateway.directory()).arg("init")).ok();
    std::fs::remove_file(gateway.directory().join("redlockd-data/node.redb")).unwrap();
    gateway.restart_with(vec!["--wait-on-new-data".into()]);
    gateway.post("/locks/job").assert_problem(503, "no_quorum");
}
