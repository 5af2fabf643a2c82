//! Nodes that use TLS, a password, or a database other than 0.

use std::path::Path;

use serde_json::Value;

use crate::support::{
    Authority, Gateway, LONG_TIMEOUTS, RedisServer, assert_contains, free_address, granted,
};

/// The password `s3:cr@t`, percent-encoded for a URL.
const PASSWORD: &str = "s3%3Acr%40t";

fn add_worker(server: &RedisServer) {
    server.run::<()>(&[
        "ACL", "SETUSER", "worker", "on", ">s3:cr@t", "~*", "&*", "+@all",
    ]);
}

/// Starts a TLS server with a certificate for `localhost`. Returns the CA, the server and its TLS
/// port. If `asks_clients` is "yes", clients must present a certificate.
fn tls_server(directory: &Path, asks_clients: &str) -> (Authority, RedisServer, u16) {
    let authority = Authority::new(directory, "redis");
    let files = authority.issue(&["localhost"]);
    let port = free_address().port();
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    let (authority_file, certificate, key, tls_port) = (
        text(&authority.file),
        text(&files.certificate),
        text(&files.key),
        port.to_string(),
    );
    let mut arguments = vec![
        "--tls-port",
        &tls_port,
        "--tls-ca-cert-file",
        &authority_file,
        "--tls-cert-file",
        &certificate,
    ];
    arguments.extend(["--tls-key-file", &key, "--tls-auth-clients", asks_clients]);
    let server = RedisServer::start_with(&arguments);
    add_worker(&server);
    (authority, server, port)
}

fn first_node(gateway: &Gateway) -> Value {
    gateway.nodes().remove(0)
}

#[test]
fn a_node_can_use_tls_a_password_and_another_database() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, server, port) = tls_server(directory.path(), "no");
    let node = format!("n1=rediss://worker:{PASSWORD}@localhost:{port}/3");
    let environment = [
        ("SSL_CERT_FILE", authority.file.to_str().unwrap()),
        ("REDLOCKD_NODES", &node),
    ];
    let gateway = Gateway::start_in(&environment, LONG_TIMEOUTS);
    gateway.until_nodes_vote(&[format!("{}/3", server.url())]);
    granted(&gateway, "/locks/tls");
    let keys: String = server.run(&["INFO", "keyspace"]);
    assert_contains(&keys, "db3:keys=");
    assert!(!keys.contains("db0:"), "{keys}");
}

#[test]
fn a_node_with_an_untrusted_certificate_is_not_used() {
    let directory = tempfile::tempdir().unwrap();
    let (_, _server, port) = tls_server(directory.path(), "no");
    let gateway = Gateway::start_in(
        &[(
            "REDLOCKD_NODES",
            &format!("n1=rediss://worker:{PASSWORD}@localhost:{port}"),
        )],
        &[],
    );
    gateway.post("/locks/tls").assert_problem(503, "no_quorum");
    assert_contains(
        first_node(&gateway)["reason"].as_str().unwrap(),
        "certificate",
    );
}

#[test]
fn a_gateway_presents_a_certificate_to_nodes_that_require_one() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, server, port) = tls_server(directory.path(), "yes");
    let nodes = format!("n1=rediss://worker:{PASSWORD}@localhost:{port}");
    let ca = format!("--node-tls-ca-file={}", authority.file.display());
    let without = Gateway::start_in(&[("REDLOCKD_NODES", &nodes)], &[&ca]);
    without.post("/locks/tls").assert_problem(503, "no_quorum");
    let shown = authority.issue(&["gateway.local"]);
    let (certificate, key) = (
        format!("--node-tls-cert-file={}", shown.certificate.display()),
        format!("--node-tls-key-file={}", shown.key.display()),
    );
    let with = Gateway::start_in(
        &[("REDLOCKD_NODES", &nodes)],
        &[&[&*ca, &certificate, &key], LONG_TIMEOUTS].concat(),
    );
    with.until_nodes_vote(&[server.url()]);
    granted(&with, "/locks/tls");
}

#[test]
fn a_wrong_password_is_reported_without_showing_it() {
    let server = RedisServer::start();
    add_worker(&server);
    let gateway = Gateway::start_in(
        &[(
            "REDLOCKD_NODES",
            &format!("n1=redis://worker:wr0ng@127.0.0.1:{}", server.port()),
        )],
        &[],
    );
    let node = first_node(&gateway);
    assert!(node["state"] == "refused", "{node}");
    assert_contains(node["reason"].as_str().unwrap(), "credentials");
    assert_eq!(gateway.post("/locks/a")["votes"][0]["vote"], "refused");
    assert!(
        !format!("{node}{}", gateway.log()).contains("wr0ng"),
        "{node}{}",
        gateway.log()
    );
}

#[test]
fn a_node_with_its_own_ca_does_not_need_the_ca_store_of_the_system() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, _server, port) = tls_server(directory.path(), "no");
    let nodes = format!("n1=rediss://worker:{PASSWORD}@localhost:{port}");
    let environment = [
        ("REDLOCKD_NODES", nodes.as_str()),
        (
            "REDLOCKD_NODE_TLS_CA_FILE",
            authority.file.to_str().unwrap(),
        ),
        ("SSL_CERT_FILE", "/missing"),
    ];
    let mut init = crate::support::redlockd(directory.path());
    crate::support::run(init.args(["init", "--wait=5s"]).envs(environment)).ok();
    let gateway = Gateway::start_in(&environment, &["--node-timeout=5s"]);
    gateway.post("/locks/a").ok();
}
