//! Which disks of a Redis node are trusted: rewrites, failed replays, old files and I/O threads.

use std::fs;

use redlockd::protocol::node::Marker;

use crate::support::cluster::marker_of;
use crate::support::{Proxy, RedisServer, Subject, eventually_async, first_probe};

async fn durable_node() -> (RedisServer, Subject) {
    let server = RedisServer::start_durable(&[]);
    let subject = Subject::redis_on(&server).await;
    (server, subject)
}

async fn votes(subject: &Subject) -> bool {
    let probe = first_probe(&*subject.node, false).await.unwrap();
    probe.quarantine_left.is_zero()
}

fn marker(server: &RedisServer) -> Marker {
    marker_of(server).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_rewrite_after_a_restart_is_trusted_only_if_the_settings_sync_every_write() {
    for (command, is_trusted) in [
        (["CONFIG", "SET", "appendfsync", "always"], true),
        (["CONFIG", "SET", "appendfsync", "everysec"], false),
        (["CONFIG", "SET", "no-appendfsync-on-rewrite", "yes"], false),
    ] {
        let (mut server, subject) = durable_node().await;
        server.restart();
        server.run::<()>(&command);
        let _rewrite = server.start_slow_rewrite(&["BGREWRITEAOF"]);
        assert_eq!(votes(&subject).await, is_trusted, "{command:?}");
        assert_eq!(marker(&server).durable, is_trusted, "{command:?}");
    }
}

#[tokio::test]
async fn a_restart_with_settings_that_cannot_be_read_is_quarantined_even_during_a_rewrite() {
    let (mut server, subject) = durable_node().await;
    server.restart();
    let _rewrite = server.start_slow_rewrite(&["BGREWRITEAOF"]);
    server.run::<()>(&["ACL", "SETUSER", "default", "-config", "+config|set"]);
    assert!(!votes(&subject).await);
}

#[tokio::test]
async fn the_rewrite_that_creates_the_file_does_not_make_a_node_durable() {
    let server = RedisServer::start_with(&["--appendfsync", "always"]);
    let subject = Subject::redis_on(&server).await;
    let _rewrite = server.start_slow_rewrite(&["CONFIG", "SET", "appendonly", "yes"]);
    assert!(votes(&subject).await);
    assert!(!marker(&server).durable);
}

#[tokio::test]
async fn a_failed_replay_is_quarantined_and_then_leaves_the_marker_alone() {
    let (mut server, subject) = durable_node().await;
    server.restart_with_failed_replay();
    assert!(!votes(&subject).await);
    for durable in [false, true] {
        let theirs = Marker {
            durable,
            ..marker(&server)
        };
        server.run::<()>(&["SET", "redlockd:node", &theirs.to_string()]);
        assert!(!votes(&subject).await);
        assert_eq!(marker(&server), theirs);
    }
    server.run::<()>(&["CONFIG", "SET", "appendfsync", "everysec"]);
    assert!(!votes(&subject).await);
    assert!(!marker(&server).durable);
}

#[tokio::test]
async fn an_old_file_is_quarantined_once_even_if_a_new_gateway_has_trusted_it() {
    let (mut server, subject) = durable_node().await;
    let backup = fs::read(server.append_only_file()).unwrap();
    let other = Subject::redis_on(&server).await;
    assert!(votes(&subject).await);
    server.kill();
    fs::write(server.append_only_file(), backup).unwrap();
    server.restart();
    assert!(votes(&Subject::redis_on(&server).await).await);
    assert!(!votes(&subject).await);
    let quarantined = marker(&server);
    assert!(!votes(&other).await);
    assert_eq!(marker(&server), quarantined);
}

/// Returns a node with I/O threads and an unreadable version. `tests/external/servers` has the real
/// versions that reply early.
async fn threaded_node() -> (RedisServer, Proxy, Subject) {
    let server = RedisServer::start_durable(&["--io-threads", "2"]);
    let proxy = Proxy::before(&server);
    proxy.hide_info_field("redis_version");
    proxy.hide_info_field("valkey_version");
    let subject = Subject::redis_at(&proxy.url()).await;
    (server, proxy, subject)
}

/// Stores the marker that gateways up to 0.7.0 have left on such a server.
fn mark_as_durable(server: &RedisServer) {
    let theirs = Marker {
        durable: true,
        ..marker(server)
    };
    server.run::<()>(&["SET", "redlockd:node", &theirs.to_string()]);
}

#[tokio::test]
async fn a_restart_with_threads_is_quarantined_even_with_a_durable_marker_and_during_a_rewrite() {
    for is_rewriting in [false, true] {
        let (mut server, _proxy, subject) = threaded_node().await;
        mark_as_durable(&server);
        server.restart();
        let _rewrite = is_rewriting.then(|| server.start_slow_rewrite(&["BGREWRITEAOF"]));
        assert!(!votes(&subject).await);
    }
}

#[tokio::test]
async fn a_return_with_one_thread_is_quarantined_and_makes_the_node_durable() {
    let (mut server, proxy, _) = threaded_node().await;
    mark_as_durable(&server);
    let subject = Subject::redis_at(&proxy.url()).await;
    eventually_async("the flag is cleared", async || {
        assert!(votes(&subject).await);
        (!marker(&server).durable).then_some(())
    })
    .await;
    server.stop();
    server.restart_with(["--io-threads".into(), "1".into()]);
    assert!(!votes(&subject).await);
    assert!(marker(&server).durable);
}
