//! `GET /locks`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::json;
use tokio::time::sleep;

use super::on_both_kinds_of_nodes;
use crate::support::{HttpResponse, RedisServer, TestRouter, eventually_async};

fn keys(page: &HttpResponse) -> Vec<&str> {
    page["locks"]
        .as_array()
        .unwrap()
        .iter()
        .map(|lock| lock["key"].as_str().unwrap())
        .collect()
}

/// Waits until every node has the lock. A grant waits only for a majority.
async fn is_on_all(servers: &[RedisServer], lock: &str) {
    let key = format!("redlockd:lock:{lock}");
    let has_it = |server: &RedisServer| server.run::<u64>(&["EXISTS", &key]) == 1;
    let on_all = async || servers.iter().all(has_it).then_some(());
    eventually_async("every node has the lock", on_all).await;
}

/// Reads all pages. Returns how often each lock was listed, and the number of pages.
async fn walk(gateway: &TestRouter, query: &str) -> (BTreeMap<String, usize>, usize) {
    walk_from(gateway, query, String::new()).await
}

async fn walk_from(
    gateway: &TestRouter,
    query: &str,
    mut cursor: String,
) -> (BTreeMap<String, usize>, usize) {
    let (mut seen, mut pages) = (BTreeMap::new(), 0);
    loop {
        let page = gateway.get(&format!("/locks?{query}{cursor}")).ok().await;
        pages += 1;
        for key in keys(&page) {
            *seen.entry(key.to_owned()).or_default() += 1;
        }
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={}", encoded(next)),
            None => return (seen, pages),
        }
    }
}

fn encoded(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

fn once_each<'a>(keys: impl IntoIterator<Item = &'a str>) -> BTreeMap<String, usize> {
    keys.into_iter().map(|key| (key.to_owned(), 1)).collect()
}

/// Acquires 25 locks under `orders/` and one other.
async fn with_many_locks(gateway: &TestRouter) -> Vec<String> {
    let names: Vec<String> = (0..25).map(|n| format!("orders/größe {n}")).collect();
    for name in &names {
        gateway
            .post(&format!("/locks/{}", encoded(name)))
            .ok()
            .await;
    }
    gateway.post("/locks/elsewhere").ok().await;
    names
}

#[tokio::test]
async fn a_held_lock_is_listed_with_its_holder() {
    let begun = Instant::now();
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/orders/42?owner=worker-7").ok().await;
    let page = gateway.get("/locks").ok().await;
    let holder = &page["locks"][0]["holder"];
    let [held_ms, left_ms] = ["held_for_ms", "expires_in_ms"].map(|name| &holder[name]);
    let expected = json!({ "owner": "worker-7", "fencing_token": grant["fencing_token"], "held_for_ms": held_ms, "expires_in_ms": left_ms });
    let lock = json!({ "key": "orders/42", "state": "held", "holder": expected });
    assert_eq!(page.json, json!({ "locks": [lock], "next_cursor": null }));
    assert_eq!(
        &gateway.get("/locks/orders/42").ok().await["holder"]["owner"],
        &holder["owner"]
    );
    assert!((1..=TestRouter::DEFAULT_TTL_MS).contains(&left_ms.as_u64().unwrap()));
    assert!(held_ms.as_u64().unwrap() < begun.elapsed().as_millis() as u64 + 1000);
}

#[tokio::test]
async fn semaphores_have_a_list_of_their_own() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        for path in [
            "/locks/a/1",
            "/semaphores/a/2?limit=3",
            "/semaphores/b?limit=1",
        ] {
            gateway.post(path).ok().await;
        }
        let names = async |path: &str| {
            let page = gateway.get(path).ok().await;
            let listed = page[path.split('?').next().unwrap().trim_start_matches('/')].clone();
            let names = listed.as_array().unwrap().iter();
            names
                .map(|one| one["key"].as_str().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(names("/semaphores").await, ["a/2", "b"]);
        assert_eq!(names("/semaphores?prefix=a").await, ["a/2"]);
        assert_eq!(names("/locks?prefix=a").await, ["a/1"]);
        // The nodes store semaphores under this prefix.
        assert_eq!(names("/locks?prefix=redlockd:semaphore:").await, [""; 0]);
        let semaphore = &gateway.get("/semaphores?prefix=a").ok().await["semaphores"][0];
        assert_eq!(
            (&semaphore["limit"], &semaphore["free"]),
            (&json!(3), &json!(2))
        );
    })
    .await;
}

#[tokio::test]
async fn a_prefix_is_not_longer_than_a_key() {
    let gateway = TestRouter::embedded().await;
    let list = async |length| gateway.get(&format!("/locks?prefix={}", "x".repeat(length)));
    list(512).await.ok().await;
    let refused = list(513).await.problem(400, "invalid_request").await;
    assert!(
        refused
            .str("detail")
            .starts_with("prefix: it has 513 bytes")
    );
}

#[tokio::test]
async fn lists_must_not_be_cached() {
    let gateway = TestRouter::embedded().await;
    assert_eq!(
        gateway.get("/locks").ok().await.header("Cache-Control"),
        Some("no-store")
    );
}

#[tokio::test]
async fn a_released_lock_is_not_listed() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    gateway.release("/locks/a", &grant).await;
    assert_eq!(
        gateway.get("/locks").ok().await.json,
        json!({ "locks": [], "next_cursor": null })
    );
}

#[tokio::test]
async fn a_prefix_is_taken_literally() {
    let gateway = TestRouter::embedded().await;
    for path in [
        "/locks/a",
        "/locks/ab",
        "/locks/b",
        "/locks/a*",
        "/locks/a%5Bb%5D",
    ] {
        gateway.post(path).ok().await;
    }
    for (prefix, listed) in [
        ("a", &["a", "a*", "a[b]", "ab"][..]),
        ("ab", &["ab"]),
        ("a*", &["a*"]),
        ("a[", &["a[b]"]),
        ("?", &[]),
        ("A", &[]),
    ] {
        assert_eq!(
            keys(
                &gateway
                    .get(&format!("/locks?prefix={}", encoded(prefix)))
                    .ok()
                    .await
            ),
            listed,
            "{prefix}"
        );
    }
}

#[tokio::test]
async fn paging_lists_every_lock_once() {
    let gateway = TestRouter::embedded().await;
    let names = with_many_locks(&gateway).await;
    let (seen, pages) = walk(&gateway, "prefix=orders%2F&limit=4").await;
    assert_eq!(seen, once_each(names.iter().map(String::as_str)));
    assert!(pages >= 5, "{pages} pages");
}

#[tokio::test]
async fn paging_over_three_redis_nodes_lists_every_lock_once() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    let names = with_many_locks(&gateway).await;
    let (seen, pages) = walk(&gateway, "prefix=orders%2F&limit=4").await;
    assert_eq!(seen, once_each(names.iter().map(String::as_str)));
    assert!(pages >= 3, "{pages} pages");
}

/// Writes `count` locks, named `prefix` plus a number from 1, directly to Redis as another program
/// would.
fn fill(servers: &[RedisServer], prefix: &str, count: usize) -> Vec<String> {
    let script =
        "for n = 1, ARGV[2] + 0 do redis.call('SET', 'redlockd:lock:' .. ARGV[1] .. n, 'held') end";
    for server in servers {
        server.run::<()>(&["EVAL", script, "0", prefix, &count.to_string()]);
    }
    (1..=count).map(|n| format!("{prefix}{n}")).collect()
}

#[tokio::test]
async fn thousands_of_locks_are_listed_once_although_the_first_node_lacks_some() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    let names = [fill(&servers, "a", 6000), fill(&servers[1..], "b", 600)].concat();
    let first = gateway.get("/locks?limit=1000").ok().await;
    assert!(keys(&first).is_sorted());
    // A scan also counts the node's keys that are not locks.
    let length = keys(&first).len();
    assert!((990..1100).contains(&length), "{length}");
    let all = once_each(names.iter().map(String::as_str));
    for query in ["limit=1000", "limit=100"] {
        assert_eq!(walk(&gateway, query).await.0, all, "{query}");
    }
    // Most keys of the second node were already listed, so the gateway scans ahead to fill these
    // pages.
    let rest = walk_from(&gateway, "limit=10", "&cursor=1.1.".into()).await;
    assert_eq!(rest.0, once_each(names[6000..].iter().map(String::as_str)));
}

#[tokio::test]
async fn a_request_ends_before_it_has_searched_all_locks() {
    let servers = [RedisServer::start()];
    let gateway = TestRouter::redis(&servers).await;
    fill(&servers, "a", 70_000);
    let (listed, pages) = walk(&gateway, "prefix=b").await;
    assert_eq!(listed, once_each([]));
    // A request scans 64,000 keys, or 16,000 if the machine is so busy that the node counts as a
    // high-latency node.
    assert!((2..=6).contains(&pages), "{pages} pages");
}

#[tokio::test]
async fn no_lock_is_listed_twice_if_a_node_is_slow() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    gateway.post("/locks/a").ok().await;
    is_on_all(&servers, "a").await;
    let first = gateway.get("/locks?limit=1").ok().await;
    assert_eq!(keys(&first), ["a"]);
    // The other nodes are a majority, but do not know what was on the first page.
    servers[0].pause();
    let cursor = encoded(first.str("next_cursor"));
    let next = gateway.get(&format!("/locks?cursor={cursor}")).ok();
    let resume = async {
        sleep(Duration::from_millis(500)).await;
        servers[0].resume();
    };
    let (next, ()) = tokio::join!(next, resume);
    assert_eq!(keys(&next), [""; 0]);
}

#[tokio::test]
async fn a_lock_that_only_two_of_three_nodes_know_is_listed_once() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    for (server, name) in servers.iter().zip(["not-on-1", "not-on-2", "not-on-3"]) {
        gateway.post(&format!("/locks/{name}")).ok().await;
        // The grant does not wait for the third node, which may get the record later.
        let deleted = async || {
            (server.run::<u64>(&["DEL", &format!("redlockd:lock:{name}")]) == 1).then_some(())
        };
        eventually_async("the node has the lock", deleted).await;
    }
    assert_eq!(
        walk(&gateway, "").await.0,
        once_each(["not-on-1", "not-on-2", "not-on-3"])
    );
}

#[tokio::test]
async fn a_lock_on_a_minority_is_not_listed() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    servers[0].run::<()>(&["SET", "redlockd:lock:stray", "another program"]);
    assert_eq!(walk(&gateway, "").await.0, once_each([]));
}

#[tokio::test]
async fn one_node_down_hides_no_lock() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    gateway.post("/locks/a").ok().await;
    is_on_all(&servers, "a").await;
    servers[2].kill();
    assert_eq!(walk(&gateway, "").await.0, once_each(["a"]));
}

#[tokio::test]
async fn a_failed_scan_of_one_node_hides_no_lock() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    gateway.post("/locks/a").ok().await;
    is_on_all(&servers, "a").await;
    // The cursor says that the scan of the first node failed. The node still confirms that the lock
    // is held.
    assert_eq!(
        walk_from(&gateway, "", "&cursor=1.0.".into()).await.0,
        once_each(["a"])
    );
}

#[tokio::test]
async fn a_list_needs_a_quorum_of_scanned_nodes() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    gateway.post("/locks/a").ok().await;
    is_on_all(&servers, "a").await;
    // The cursor says that the scans of two nodes failed. The remaining one may miss locks.
    gateway
        .get("/locks?cursor=2.0.")
        .problem(503, "no_quorum")
        .await;
}

#[tokio::test]
async fn a_cursor_that_redis_cannot_read_is_refused() {
    let servers = [RedisServer::start()];
    let gateway = TestRouter::redis(&servers).await;
    // `send` does not wait for the node, which must stay up.
    for _ in 0..4 {
        gateway
            .get("/locks?cursor=0.0.x")
            .send()
            .await
            .assert_problem(400, "invalid_request");
    }
    gateway.post("/locks/a").send().await.ok();
}

#[tokio::test]
async fn a_few_locks_among_many_foreign_keys_need_few_scans_and_pages() {
    let servers = [RedisServer::start()];
    let gateway = TestRouter::redis(&servers).await;
    let populate = "for n = 1, 100000 do redis.call('SET', 'cache:' .. n, '') end";
    servers[0].run::<()>(&["EVAL", populate, "0"]);
    let names = fill(&servers, "a", 50);
    servers[0].run::<()>(&["CONFIG", "RESETSTAT"]);
    let (listed, pages) = walk(&gateway, "").await;
    assert_eq!(listed, once_each(names.iter().map(String::as_str)));
    let statistics: String = servers[0].run(&["INFO", "commandstats"]);
    let (_, calls) = statistics.split_once("cmdstat_scan:calls=").unwrap();
    let calls: usize = calls.split(',').next().unwrap().parse().unwrap();
    // With 250 keys for each call, there would be 400. The gateway's own scans count too.
    assert!(calls < 100 && pages < 10, "{calls} calls, {pages} pages");
}

async fn list_large_locks(gateway: TestRouter) {
    let names: Vec<_> = (0..100).map(|number| format!("shared/{number}")).collect();
    // JSON doubles the size of these labels.
    let (owner, note) = ("%22".repeat(128), "%22".repeat(500));
    for name in &names {
        let target = format!("/locks/{name}?mode=shared&owner={owner}&metadata[note]={note}");
        join_all((0..16).map(|_| gateway.post(&target).ok())).await;
    }
    let (mut cursor, mut listed) = (Some(String::new()), Vec::new());
    while let Some(at) = cursor {
        let page = gateway.get(&format!("/locks?limit=1000{at}")).ok().await;
        assert!(page["locks"].to_string().len() < 2 * 1024 * 1024);
        listed.extend(keys(&page).into_iter().map(str::to_owned));
        let next = page["next_cursor"].as_str();
        cursor = next.map(|next| format!("&cursor={}", encoded(next)));
    }
    listed.sort_by_key(|name| names.iter().position(|other| other == name));
    assert_eq!(listed, names);
}

#[tokio::test]
async fn large_locks_are_listed_once_on_pages_below_2_mib() {
    on_both_kinds_of_nodes(list_large_locks).await;
}
