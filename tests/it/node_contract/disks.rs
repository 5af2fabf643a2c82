//! Which disks of a Redis node are trusted: rewrites, failed replays and old files.

use std::fs;

use redlockd::protocol::node::Marker;

use crate::support::cluster::marker_of;
use crate::support::{RedisServer, Subject, first_probe};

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
    // Gateways of 0.5.0 write the first, and older ones the second.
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
