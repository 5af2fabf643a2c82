//! Messages between gateways, when a node cannot deliver them or shares its server with another
//! cluster.

use crate::support::{
    EventStream, Gateway, LONG_CLUSTER_TIMEOUTS, RedisServer, machine_to_itself, wait_until,
};

const FEED: &str = "/locks?prefix=o/";

/// Opens a feed through `gateway`. Returns once `other` has been notified of it.
fn watch(gateway: &Gateway, other: &Gateway) -> EventStream {
    let mut feed = EventStream::connect(gateway.address(), "GET", FEED, "");
    assert_eq!(feed.next().unwrap().0, "state");
    wait_until("the other gateway knows of the feed", || {
        other.metric("redlockd_peer_messages_received_total") > 0.0
    });
    feed
}

/// Returns the codes of the findings about one node.
fn findings(gateway: &Gateway, node: &str) -> Vec<String> {
    let nodes = gateway.get("/nodes").ok().json;
    let findings = nodes["findings"].as_array().unwrap().iter();
    let of_node = findings.filter(|finding| finding["node"] == node);
    of_node
        .map(|finding| finding["code"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn messages_fail_over_to_another_node() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let gateways = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let mut feed = watch(&gateways[0], &gateways[1]);
    gateways[1].post("/locks/o/1").ok();
    assert_eq!(feed.until("acquired").0["key"], "o/1");
    // This revokes access to all channels, and closes the connections that are subscribed to one.
    servers[0].run::<()>(&["ACL", "SETUSER", "default", "resetchannels"]);
    wait_until("both gateways report it", || {
        let is_reported = |gateway| findings(gateway, "n1").contains(&"no_messages".into());
        gateways.iter().all(is_reported)
    });
    let (_, before) = feed.until("missed");
    assert_eq!(before, [""; 0]);
    for number in 2..20 {
        gateways[1].post(&format!("/locks/o/{number}")).ok();
        assert_eq!(feed.until("acquired").0["key"], format!("o/{number}"));
    }
    assert_eq!(gateways[0].get("/nodes").ok()["voting"], 3);
    servers[0].run::<()>(&["ACL", "SETUSER", "default", "allchannels"]);
    wait_until("the node carries messages again", || {
        findings(&gateways[0], "n1").is_empty()
    });
    // Peers may have sent messages through the node before this gateway subscribed again.
    feed.until("missed");
}

#[test]
fn clusters_in_different_databases_of_the_same_servers_share_no_messages() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let gateway_in = |database: u8| {
        let url = |server: &RedisServer| format!("{}/{database}", server.url());
        let urls: Vec<_> = servers.iter().map(url).collect();
        Gateway::on_urls(&[], &urls, LONG_CLUSTER_TIMEOUTS)
    };
    let [production, other, staging] = [0, 0, 1].map(gateway_in);
    let _feed = watch(&production, &other);
    let mut foreign = EventStream::connect(staging.address(), "GET", FEED, "");
    assert_eq!(foreign.next().unwrap().0, "state");
    production.post("/locks/o/secret").ok();
    staging.post("/locks/o/own").ok();
    assert_eq!(foreign.next().unwrap().1["key"], "o/own");
    let received = "redlockd_peer_messages_received_total";
    assert_eq!(staging.metric(received), 0.0);
}
