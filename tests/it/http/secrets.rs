//! Lease ids and passwords appear only in responses to their owners.

use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, Once};

use redlockd::ops::logs::{self, LogFormat};
use serde_json::json;
use tracing_subscriber::util::SubscriberInitExt;

use crate::support::{RedisServer, TestRequest, TestRouter, redlockd, run};

/// The log output of this process, at level TRACE.
static LOGS: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOGS.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn record_logs() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let level = tracing::Level::TRACE;
        let subscriber = logs::subscriber(level, LogFormat::Text, || Log, false);
        subscriber.try_init().unwrap()
    });
}

fn logs() -> String {
    String::from_utf8_lossy(&LOGS.lock().unwrap()).into_owned()
}

#[track_caller]
fn assert_not_logged(secret: &str) {
    let logs = logs();
    assert!(logs.contains("route=\"/nodes\""), "nothing was recorded");
    assert!(!logs.contains(secret));
}

/// Sends a request, checks that the response does not contain the lease id, and returns its status.
async fn status_without_lease(request: TestRequest<'_>, lease: &str) -> u16 {
    let shown = format!("{request:?}");
    let response = request.send().await;
    assert!(
        !response.text.contains(lease) && !format!("{:?}", response.headers).contains(lease),
        "{shown}: {}",
        response.text
    );
    response.status
}

#[tokio::test]
async fn a_lease_id_appears_only_in_responses_to_its_holder() {
    record_logs();
    let gateway = TestRouter::embedded().await;
    let lease = "the-secret-of-the-holder";
    let (query, body) = (
        format!("lease_id={lease}"),
        json!({ "lease_id": lease }).to_string(),
    );
    let repeats = [
        gateway.post(&format!("/locks/a?{query}")),
        gateway.post("/locks/a").lease(lease),
        gateway.post("/locks/a").json(&body),
        gateway.put("/locks/a").lease(lease),
        gateway.put(&format!("/locks/a?{query}")),
        gateway.put("/locks/a").json(&body),
    ];
    for holders in repeats {
        assert_eq!(holders.ok().await.str("lease_id"), lease);
    }
    let too_long = format!("{lease}{lease}{lease}");
    for (request, status) in [
        (gateway.get("/locks/a"), 200),
        (gateway.get("/locks"), 200),
        (gateway.get("/nodes"), 200),
        (gateway.get("/metrics"), 200),
        (gateway.post("/locks/a"), 423),
        (
            gateway.put("/locks/a").lease("the-lease-of-another-client"),
            409,
        ),
        (
            gateway
                .delete("/locks/a")
                .lease("the-lease-of-another-client"),
            409,
        ),
        (gateway.post(&format!("/locks/a?ttl=soon&{query}")), 400),
        (gateway.post(&format!("/locks/a?{query}&{query}")), 400),
        (gateway.post(&format!("/locks/a?lease_id={lease}%20")), 400),
        (gateway.post(&format!("/locks/a?lease_id={too_long}")), 400),
        (gateway.post(&format!("/locks/a?lease={lease}")), 400),
        (gateway.post("/locks/a").lease(&format!("{lease}!")), 400),
        (
            gateway
                .post("/locks/a")
                .json(&json!({ "lease_id": [lease] }).to_string()),
            400,
        ),
        (
            gateway
                .post("/locks/a")
                .json(&json!({ "lease": lease }).to_string()),
            400,
        ),
        (
            gateway.post("/locks/a").json(&json!(lease).to_string()),
            400,
        ),
        (gateway.post("/locks/a").json(lease), 400),
        (gateway.put("/locks/a").lease(&format!("{lease}!")), 400),
        (gateway.put(&format!("/locks/a?{query}")).lease(lease), 400),
        (gateway.get(&format!("/locks/a?{query}")), 400),
        (gateway.put(&format!("/lock/a?{query}")), 404),
        (
            gateway.request(axum::http::Method::PATCH, &format!("/locks/a?{query}")),
            405,
        ),
        (gateway.delete(&format!("/locks/a?{query}")), 200),
        (gateway.delete("/locks/a").lease(lease), 200),
        (gateway.put("/locks/a").lease(lease), 410),
    ] {
        let shown = format!("{request:?}");
        assert_eq!(
            status_without_lease(request, lease).await,
            status,
            "{shown}"
        );
    }
    assert!(
        logs().contains("request method=\"DELETE\" route=\"/locks/{key}\""),
        "nothing was recorded"
    );
    assert!(!logs().contains(lease));
}

#[tokio::test]
async fn an_outage_shows_no_lease_id() {
    record_logs();
    let mut servers = [RedisServer::start()];
    let gateway = TestRouter::redis(&servers).await;
    let lease = "the-secret-of-the-unlucky";
    gateway
        .post(&format!("/locks/a?lease_id={lease}"))
        .ok()
        .await;
    servers[0].kill();
    assert_eq!(
        status_without_lease(gateway.post(&format!("/locks/a?lease_id={lease}")), lease).await,
        503
    );
    assert_eq!(
        status_without_lease(gateway.put("/locks/a").lease(lease), lease).await,
        503
    );
    assert_eq!(
        status_without_lease(gateway.delete("/locks/a").lease(lease), lease).await,
        503
    );
    assert_eq!(
        status_without_lease(gateway.get("/nodes"), lease).await,
        200
    );
    assert_not_logged(lease);
}

const PASSWORD: &str = "the-word-that-opens-it";

/// Starts a server that has the password-protected user `gateway`.
fn server_with_password() -> RedisServer {
    let server = RedisServer::start();
    server.run::<()>(&[
        "ACL",
        "SETUSER",
        "gateway",
        "on",
        &format!(">{PASSWORD}"),
        "~*",
        "&*",
        "+@all",
    ]);
    server
}

#[tokio::test]
async fn the_password_of_a_node_is_never_shown() {
    record_logs();
    let server = server_with_password();
    let gateway = TestRouter::on(&[format!(
        "n1=redis://gateway:{PASSWORD}@127.0.0.1:{}",
        server.port()
    )])
    .await;
    gateway.post("/locks/a").ok().await;
    for path in ["/nodes", "/metrics", "/readyz"] {
        assert!(
            !gateway.get(path).ok().await.text.contains(PASSWORD),
            "{path}"
        );
    }
    assert_not_logged(PASSWORD);
}

#[tokio::test]
async fn a_wrong_password_is_never_shown() {
    record_logs();
    let (server, wrong) = (server_with_password(), "the-word-that-does-not");
    let gateway = TestRouter::on(&[format!(
        "n1=redis://gateway:{wrong}@127.0.0.1:{}",
        server.port()
    )])
    .await;
    let nodes = gateway.get("/nodes").ok().await;
    assert!(
        !nodes["nodes"][0]["reason"].as_str().unwrap().is_empty(),
        "{}",
        nodes.text
    );
    gateway.post("/locks/a").problem(503, "no_quorum").await;
    assert!(
        !nodes.text.contains(wrong) && !logs().contains(wrong),
        "{}",
        nodes.text
    );
}

#[test]
fn a_refused_node_address_shows_no_password() {
    for address in [
        format!("redis://gateway:{PASSWORD}@127.0.0.1:port"),
        format!("http://gateway:{PASSWORD}@127.0.0.1"),
        format!("redis-sentinel://:{PASSWORD}@127.0.0.1"),
        format!("redis://:{PASSWORD}@a,b"),
        format!("redis://:{PASSWORD}@127.0.0.1/database"),
        format!("gateway:{PASSWORD}@127.0.0.1"),
        format!("n 1=redis://:{PASSWORD}@127.0.0.1"),
        format!("{PASSWORD}=redis:/127.0.0.1"),
    ] {
        let (succeeded, text) = printed(&address);
        assert!(!succeeded && !text.contains(PASSWORD), "{address}: {text}");
    }
}

#[test]
fn duplicate_node_addresses_are_refused_without_their_passwords() {
    let (succeeded, text) = printed(&format!(
        "a=redis://:{PASSWORD}@h:1,b=redis://x:{PASSWORD}@h:1"
    ));
    assert!(!succeeded && text.contains("redis://h:1/0"), "{text}");
    assert!(!text.contains(PASSWORD), "{text}");
}

/// Runs `redlockd config`. Returns whether it succeeded, and its output.
fn printed(nodes: &str) -> (bool, String) {
    let mut command = redlockd(Path::new("/"));
    let config = run(command.arg("config").env("REDLOCKD_NODES", nodes));
    (config.code == 0, config.stdout + &config.stderr)
}

#[test]
fn the_printed_configuration_has_no_passwords() {
    let (content, text) = printed(&format!(
        "a=redis://gateway:{PASSWORD}@h:7001,rediss://:{PASSWORD}@i/2"
    ));
    assert!(
        content && text.contains(r#"["a=redis://h:7001/0","i:6379/2=rediss://i:6379/2"]"#),
        "{text}"
    );
    assert!(!text.contains(PASSWORD), "{text}");
}

#[test]
fn a_refused_configuration_shows_no_passwords() {
    let (content, text) = printed(&format!("redis://gateway:{PASSWORD}@h:port"));
    assert!(!content && text.contains("nodes: node 1"), "{text}");
    assert!(!text.contains(PASSWORD), "{text}");
}
