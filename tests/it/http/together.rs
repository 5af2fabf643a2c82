//! Shared locks, semaphores and sets, on an embedded node and on a quorum.

use std::assert_matches;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::sleep;

use super::{on_both_kinds_of_nodes, short_lease};
use crate::support::{FORCE_ANY, RedisServer, TestRouter, eventually_async};

const FIRST: &str = "the-first-one-----";
const SECOND: &str = "the-second-one----";

#[tokio::test]
async fn readers_share_a_lock_and_a_writer_comes_after_them() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let first = gateway
            .post(&format!("/locks/a?mode=shared&owner=one&lease_id={FIRST}"))
            .ok()
            .await;
        let second = gateway
            .post(&format!("/locks/a?mode=shared&owner=two&lease_id={SECOND}"))
            .ok()
            .await;
        assert_eq!(first.str("mode"), "shared");
        let refused = gateway.post("/locks/a").problem(423, "locked").await;
        assert_eq!(refused["holder"]["mode"], json!("shared"));
        // The caller's own shared lease blocks the request, so waiting cannot help.
        for wait in ["0s", "50ms"] {
            gateway
                .post(&format!("/locks/a?lease_id={FIRST}&wait={wait}"))
                .problem(409, "lease_in_use")
                .await;
        }
        let shown = gateway.get("/locks/a").ok().await;
        let tokens: Vec<_> = shown["holders"]
            .as_array()
            .unwrap()
            .iter()
            .map(|holder| holder["fencing_token"].clone())
            .collect();
        assert_eq!(shown.str("state"), "held");
        assert_eq!(
            tokens,
            vec![
                json!(first.u64("fencing_token")),
                json!(second.u64("fencing_token"))
            ]
        );
        assert_eq!(
            gateway.get("/locks").ok().await["locks"][0]["holders"][0]["mode"],
            json!("shared")
        );
        let extended = gateway.put("/locks/a?ttl=2h").lease(FIRST).ok().await;
        assert_eq!(extended.u64("fencing_token"), first.u64("fencing_token"));
        assert_eq!(
            gateway.delete("/locks/a").lease(FIRST).ok().await["released"],
            json!(true)
        );
        // The lease is already released, which is not an error for a shared lock.
        assert_eq!(
            gateway.delete("/locks/a").lease(FIRST).ok().await["released"],
            json!(false)
        );
        gateway
            .put("/locks/a")
            .lease(FIRST)
            .problem(410, "lease_expired")
            .await;
        gateway.post("/locks/a").problem(423, "locked").await;
        gateway.delete("/locks/a").lease(SECOND).ok().await;
        let writer = gateway.post("/locks/a?mode=exclusive").ok().await;
        assert!(second.u64("fencing_token") < writer.u64("fencing_token"));
        gateway
            .post("/locks/a?mode=shared")
            .problem(423, "locked")
            .await;
        gateway.release("/locks/a", &writer).await;
        assert!(
            writer.u64("fencing_token")
                < gateway
                    .post("/locks/a?mode=shared")
                    .ok()
                    .await
                    .u64("fencing_token")
        );
    })
    .await;
}

#[tokio::test]
async fn a_waiting_exclusive_acquire_goes_before_later_shared_ones() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let reader = gateway.post("/locks/a?mode=shared").ok().await;
        let writer = async {
            gateway
                .post("/locks/a?wait=2m")
                .ok()
                .await
                .u64("fencing_token")
        };
        let later = async {
            // The nodes know of the waiting writer once they refuse a new reader.
            eventually_async("a reader is refused because of the writer", async || {
                let response = gateway.post("/locks/a?mode=shared").send().await;
                if response.status == 200 {
                    gateway.release("/locks/a", &response).await;
                }
                let reason = "A caller waits for the exclusive lock";
                response.text.contains(reason).then_some(response)
            })
            .await
            .assert_problem(423, "locked");
            let late = async {
                gateway
                    .post("/locks/a?mode=shared&wait=2m")
                    .ok()
                    .await
                    .u64("fencing_token")
            };
            let leave = async { gateway.release("/locks/a", &reader).await };
            tokio::join!(late, leave).0
        };
        let ended = async {
            let (token, held) = (writer.await, gateway.get("/locks/a").ok().await);
            assert_eq!(held["holder"]["fencing_token"], json!(token));
            gateway
                .delete(&format!("/locks/a?{FORCE_ANY}&reason=over"))
                .ok()
                .await;
            token
        };
        let (writer, late) = tokio::join!(ended, later);
        assert!(writer < late, "{writer} {late}");
    })
    .await;
}

#[tokio::test]
async fn a_bad_mode_is_refused() {
    let gateway = TestRouter::embedded().await;
    gateway
        .post("/locks/a?mode=read")
        .problem(400, "invalid_request")
        .await
        .assert_detail("\"read\"", "mode");
    gateway
        .post("/locks/a")
        .json(r#"{"mode":"shared"}"#)
        .ok()
        .await;
}

#[tokio::test]
async fn a_semaphore_grants_as_many_slots_as_its_limit() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let mut slots = Vec::new();
        let mut tokens = Vec::new();
        for holder in 0..3 {
            let grant = gateway
                .post(&format!(
                    "/semaphores/s?limit=3&owner=holder-{holder}&lease_id=lease-of-holder-{holder}"
                ))
                .ok()
                .await;
            assert_eq!((grant.str("key"), grant.u64("limit")), ("s", 3));
            slots.push(grant.u64("slot"));
            tokens.push(grant.u64("fencing_token"));
        }
        let mut numbers = slots.clone();
        numbers.sort_unstable();
        assert_eq!(numbers, [1, 2, 3]);
        assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
        gateway
            .post("/semaphores/s?limit=3")
            .problem(423, "locked")
            .await
            .assert_detail("All slots are held", "a full semaphore");
        let other = gateway
            .post("/semaphores/s?limit=4")
            .problem(409, "limit_differs")
            .await;
        other.assert_detail(
            "limit=4 was given, but the current holders use limit=3",
            "another limit",
        );
        assert!(other["holder"]["mode"].is_null(), "{}", other.text);
        // A retry gets the same slot.
        let again = gateway
            .post("/semaphores/s?limit=3&lease_id=lease-of-holder-1")
            .ok()
            .await;
        assert_eq!(again.u64("slot"), slots[1]);
        assert_eq!(again.u64("fencing_token"), tokens[1]);
        gateway
            .put("/semaphores/s?ttl=2h")
            .lease("lease-of-holder-1")
            .ok()
            .await;
        gateway
            .delete("/semaphores/s")
            .lease("lease-of-holder-0")
            .ok()
            .await;
        let shown = gateway.get("/semaphores/s").ok().await;
        assert_eq!(shown.u64("limit"), 3);
        assert_eq!(shown.u64("held"), 2);
        assert_eq!(shown.u64("free"), 1);
        let taken: Vec<u64> = shown["holders"]
            .as_array()
            .unwrap()
            .iter()
            .map(|holder| holder["slot"].as_u64().unwrap())
            .collect();
        assert!(taken.is_sorted() && !taken.contains(&slots[0]), "{taken:?}");
        let next = gateway.post("/semaphores/s?limit=3&wait=2m").ok().await;
        assert_eq!(next.u64("slot"), slots[0]);
        // The list of locks has no semaphores.
        gateway.post("/locks/other").ok().await;
        assert_eq!(
            gateway.get("/locks").ok().await["locks"]
                .as_array()
                .unwrap()
                .len(),
            1
        );
        gateway
            .get("/semaphores/s")
            .header("Accept", "text/event-stream")
            .problem(400, "invalid_request")
            .await;
        gateway
            .delete(&format!("/semaphores/s?{FORCE_ANY}&reason=test"))
            .ok()
            .await;
        assert_eq!(gateway.get("/semaphores/s").ok().await.u64("held"), 0);
        gateway.post("/semaphores/s?limit=4").ok().await;
    })
    .await;
}

#[tokio::test]
async fn a_semaphore_needs_a_limit_from_1_to_256() {
    let gateway = TestRouter::embedded().await;
    gateway
        .post("/semaphores/s")
        .problem(400, "invalid_request")
        .await
        .assert_detail("limit is missing", "no limit");
    for bad in ["0", "257", "-1", "two", ""] {
        gateway
            .post(&format!("/semaphores/s?limit={bad}"))
            .problem(400, "invalid_request")
            .await
            .assert_detail(&format!("limit: {bad:?}"), bad);
    }
    gateway
        .post("/semaphores/s")
        .json(r#"{"limit":256}"#)
        .ok()
        .await;
    let refused = gateway
        .post("/semaphores/t")
        .json(r#"{"limit":null}"#)
        .problem(400, "invalid_request")
        .await;
    refused.assert_detail(
        "limit is missing; send the number of slots, from 1 to 256",
        "a limit that is none",
    );
    gateway
        .post("/semaphores/")
        .problem(400, "invalid_request")
        .await;
}

#[tokio::test]
async fn a_set_of_locks_is_acquired_extended_and_released_as_a_whole() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let before = gateway.post("/locks/b").ok().await;
        gateway.release("/locks/b", &before).await;
        let wanted = format!(r#"{{"keys":["c","a","b"],"lease_id":"{FIRST}","owner":"me"}}"#);
        let grant = gateway.post("/locks").json(&wanted).ok().await;
        assert_eq!(grant["keys"], json!(["a", "b", "c"]));
        assert_eq!(grant.header("Lease-Id"), Some(FIRST));
        assert!(before.u64("fencing_token") < grant.u64("fencing_token"));
        for lock in ["a", "b", "c"] {
            let shown = gateway.get(&format!("/locks/{lock}")).ok().await;
            assert_eq!(
                shown["holder"]["fencing_token"],
                json!(grant.u64("fencing_token")),
                "{lock}"
            );
        }
        let refused = gateway
            .post("/locks")
            .json(r#"{"keys":["d","b"]}"#)
            .problem(423, "locked")
            .await;
        refused.assert_detail("\"b\"", "the one that is held");
        assert_eq!(gateway.get("/locks/d").ok().await.str("state"), "free");
        let again = gateway.post("/locks").json(&wanted).ok().await;
        assert_eq!(again.u64("fencing_token"), grant.u64("fencing_token"));
        for wait in ["0s", "20s"] {
            let other = format!(r#"{{"keys":["d"],"lease_id":"{FIRST}","wait":"{wait}"}}"#);
            gateway
                .post("/locks")
                .json(&other)
                .problem(409, "lease_in_use")
                .await;
        }
        let extended = gateway
            .put("/locks?key=c&key=a&key=b&ttl=2h")
            .lease(FIRST)
            .ok()
            .await;
        assert_eq!(extended["keys"], json!(["a", "b", "c"]));
        assert_eq!(extended.u64("fencing_token"), grant.u64("fencing_token"));
        assert!(
            gateway.get("/locks/c").ok().await["holder"]["expires_in_ms"]
                .as_u64()
                .unwrap()
                > TestRouter::DEFAULT_TTL_MS
        );
        // A request with different keys changes nothing.
        let wrong = gateway.put("/locks?key=a&key=b").lease(FIRST);
        wrong.problem(410, "lease_expired").await;
        let wrong = gateway.delete("/locks?key=a&key=b").lease(FIRST);
        assert_eq!(wrong.ok().await["released"], json!(false));
        let released = gateway
            .delete("/locks")
            .json(&format!(r#"{{"keys":["a","b","c"],"lease_id":"{FIRST}"}}"#))
            .ok()
            .await;
        assert_eq!(released["keys"], json!(["a", "b", "c"]));
        assert_eq!(released["released"], true);
        assert_eq!(gateway.get("/locks").ok().await["locks"], json!([]));
        assert_eq!(
            gateway
                .delete("/locks?key=a&key=b&key=c")
                .lease(FIRST)
                .ok()
                .await["released"],
            json!(false)
        );
        gateway
            .put("/locks?key=a&key=b")
            .lease(FIRST)
            .problem(410, "lease_expired")
            .await;
    })
    .await;
}

#[tokio::test]
async fn an_incomplete_release_of_a_set_frees_the_nodes_that_reply() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    gateway
        .post("/locks")
        .json(&format!(r#"{{"keys":["a","b"],"lease_id":"{FIRST}"}}"#))
        .ok()
        .await;
    eventually_async("it is on all nodes", async || {
        servers
            .iter()
            .all(|server| server.run(&["EXISTS", "redlockd:lock:a"]))
            .then_some(())
    })
    .await;
    servers[1..].iter_mut().for_each(RedisServer::kill);
    // The first call to the dead nodes is lost. Later ones are not sent.
    assert_eq!(
        gateway
            .put("/locks?key=a&key=b")
            .lease(FIRST)
            .send()
            .await
            .status,
        503
    );
    let response = gateway
        .delete("/locks?key=a&key=b")
        .lease(FIRST)
        .send()
        .await;
    response.assert_detail("continues in the background", "a release");
    assert_eq!(response.status, 503);
    eventually_async("the remaining node releases it", async || {
        (!servers[0].run::<bool>(&["EXISTS", "redlockd:lock:a"])).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_set_that_lost_a_lock_is_not_extended() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let grant = gateway
            .post("/locks")
            .json(r#"{"keys":["a","b"]}"#)
            .ok()
            .await;
        gateway
            .delete(&format!("/locks/b?{FORCE_ANY}&reason=test"))
            .ok()
            .await;
        gateway
            .put("/locks?key=a&key=b")
            .lease(grant.str("lease_id"))
            .problem(410, "lease_expired")
            .await;
        gateway.post("/locks/b").ok().await;
        // A node that does not have the new lease yet reports only that the old one is gone.
        let refused = async || {
            let extend = gateway.put("/locks?key=a&key=b");
            let refusal = extend.lease(grant.str("lease_id")).send().await;
            assert_matches!(refusal.status, 409 | 410, "{refusal:?}");
            (refusal.str("code") == "not_holder").then_some(())
        };
        eventually_async("every node has the new lease", refused).await;
        gateway.release("/locks?key=a&key=b", &grant).await;
        assert_eq!(gateway.get("/locks/a").ok().await.str("state"), "free");
        assert_eq!(gateway.get("/locks/b").ok().await.str("state"), "held");
    })
    .await;
}

#[tokio::test]
async fn a_waiting_set_is_acquired_when_its_last_lock_is_free() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let [a, b] = [
            gateway.post("/locks/a").ok().await,
            gateway.post("/locks/b").ok().await,
        ];
        let set = async {
            gateway
                .post("/locks")
                .json(r#"{"keys":["a","b"],"wait":"2m"}"#)
                .ok()
                .await
        };
        let others = async {
            for (lock, held) in [("b", &b), ("a", &a)] {
                gateway.release(&format!("/locks/{lock}"), held).await;
            }
        };
        let (set, ()) = tokio::join!(set, others);
        assert!(b.u64("fencing_token") < set.u64("fencing_token"));
        let one = async { gateway.post("/locks/b?wait=2m").ok().await };
        let release = async { gateway.release("/locks?key=a&key=b", &set).await };
        tokio::join!(one, release);
    })
    .await;
}

#[tokio::test]
async fn a_timed_out_wait_for_a_set_names_the_held_lock() {
    let gateway = TestRouter::embedded().await;
    gateway.post("/locks/b").ok().await;
    // Another waiter for this lock fails just before.
    let one = async {
        gateway
            .post("/locks/b?wait=200ms")
            .problem(423, "locked")
            .await
    };
    let several = async {
        gateway
            .post("/locks")
            .json(r#"{"keys":["a","b"],"wait":"300ms"}"#)
            .problem(423, "locked")
            .await
    };
    let (_, several) = tokio::join!(one, several);
    several.assert_detail("\"b\"", "the one that is held");
}

#[tokio::test]
async fn invalid_keys_of_a_set_are_named() {
    let gateway = TestRouter::embedded().await;
    let many: Vec<String> = (0..17).map(|n| n.to_string()).collect();
    let many = json!({ "keys": many }).to_string();
    for (body, words) in [
        ("{}", "1 to 16"),
        (r#"{"keys":[]}"#, "1 to 16"),
        (
            many.as_str(),
            "keys: 17 are given; 1 to 16 are allowed, so sort the keys",
        ),
        (
            r#"{"keys":["a",1]}"#,
            "keys: it must be a string in the body, not a number",
        ),
        (r#"{"keys":["a","a"]}"#, "\"a\" is given twice"),
        (r#"{"keys":["a//b"]}"#, "\"a//b\""),
        (r#"{"keys":["a"],"keys":["b"]}"#, "given twice"),
        (
            r#"{"keys":["a"],"mode":"shared"}"#,
            "\"mode\" is not an option",
        ),
    ] {
        gateway
            .post("/locks")
            .json(body)
            .problem(400, "invalid_request")
            .await
            .assert_detail(words, body);
    }
    let in_query = gateway
        .post("/locks?key=c")
        .json(r#"{"keys":["a"]}"#)
        .problem(400, "invalid_request")
        .await;
    in_query.assert_detail(
        "keys is given twice; give it once",
        "keys in the query and in the body",
    );
    gateway
        .delete("/locks?force=true&reason=x")
        .problem(400, "invalid_request")
        .await;
}

#[tokio::test]
async fn a_set_of_the_longest_keys_fits_into_a_body() {
    let gateway = TestRouter::embedded().await;
    let escaped = |n: usize| format!("\"{}\"", format!("\\u00{:02x}", 0xe0 + n).repeat(256));
    let keys: Vec<String> = (0..16).map(escaped).collect();
    gateway
        .post("/locks")
        .json(&format!("{{\"keys\":[{}]}}", keys.join(",")))
        .ok()
        .await;
}

#[tokio::test]
async fn an_acquire_waits_for_a_slot_of_a_full_semaphore() {
    let gateway = TestRouter::embedded().await;
    for _ in 0..256 {
        gateway.post("/semaphores/s?limit=256").ok().await;
    }
    gateway
        .post("/semaphores/s?limit=256")
        .problem(423, "locked")
        .await
        .assert_detail("All slots are held", "256 of 256");
    let release = async {
        gateway
            .delete(&format!("/semaphores/s?{FORCE_ANY}&reason=test"))
            .ok()
            .await
    };
    let begun = Instant::now();
    let (next, _) = tokio::join!(
        async { gateway.post("/semaphores/s?limit=256&wait=2m").ok().await },
        release
    );
    // A lease of an hour is valid for 3,563,998 ms, counted from the successful attempt.
    let waited = Duration::from_millis(next.u64("stop_after_ms") - 3_563_998);
    assert!(waited <= begun.elapsed(), "{}", next.text);
}

#[tokio::test]
async fn a_caller_that_has_waited_is_not_told_to_wait() {
    let gateway = TestRouter::embedded().await;
    gateway.post("/locks/a").ok().await;
    gateway.post("/semaphores/s?limit=1").ok().await;
    for (target, advice) in [
        ("/locks/a?ttl=1m", "retry immediately"),
        ("/semaphores/s?limit=1", "retry immediately"),
        ("/locks?key=a&key=b", "retry immediately"),
    ] {
        let refusal = async |wait| {
            gateway
                .post(&format!("{target}&wait={wait}"))
                .problem(423, "locked")
                .await
        };
        refusal("0s")
            .await
            .assert_detail("with the option wait", target);
        let waited = refusal("20ms").await;
        assert!(!waited.str("detail").contains("option wait"), "{target}");
        waited.assert_detail(advice, target);
    }
}

#[tokio::test]
async fn a_set_is_blocked_during_its_lock_delay() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let target = |n| numbered_set(n, "b") + "&ttl=300ms&lock_delay=20m";
        let (n, _) = short_lease(&gateway, target).await;
        let over = async || {
            let lock = gateway.get(&format!("/locks/{n}/a")).ok().await;
            (lock["holder"]["ended"] == "expired").then_some(())
        };
        eventually_async("it is over", over).await;
        let refusal = gateway.post(&target(n)).send().await;
        refusal.assert_problem(423, "locked");
        refusal.assert_detail(&format!("\"{n}/a\" is held"), "its own delay");
        let extend = gateway.put(&numbered_set(n, "b"));
        extend.problem(410, "lease_expired").await;
        let other = gateway.post(&numbered_set(n, "c"));
        other.problem(409, "lease_in_use").await;
    })
    .await;
}

#[tokio::test]
async fn a_set_is_free_after_its_lock_delay() {
    on_both_kinds_of_nodes(async |gateway: TestRouter| {
        let target = |n| numbered_set(n, "b") + "&ttl=300ms&lock_delay=1s";
        let (n, first) = short_lease(&gateway, target).await;
        // Outlasts the TTL, so that the next request does not count as a retry.
        sleep(Duration::from_millis(400)).await;
        let again = numbered_set(n, "b") + "&wait=2m";
        let next = gateway.post(&again).ok().await;
        assert!(first.u64("fencing_token") < next.u64("fencing_token"));
    })
    .await;
}

/// Returns the target for the locks `a` and `second`. Each number has its own keys and lease id.
fn numbered_set(number: u32, second: &str) -> String {
    format!("/locks?key={number}/a&key={number}/{second}&lease_id={FIRST}{number}")
}

#[tokio::test]
async fn a_try_that_will_wait_queues_for_a_slot() {
    let gateway = TestRouter::embedded().await;
    let slot = "/semaphores/a?limit=1";
    gateway.post(&format!("{slot}&lease_id={FIRST}")).ok().await;
    let is_queued = async || {
        let request = gateway.post(&format!("{slot}&lease_id={SECOND}"));
        let trying = request.header("Prefer", "keep-alive, will-wait").send();
        let reading = async { gateway.get("/semaphores/a").ok().await["waiting"] == 1 };
        let (response, is_queued) = tokio::join!(biased; trying, reading);
        assert_eq!(response.status, 423);
        is_queued.then_some(())
    };
    eventually_async("the try waits", is_queued).await;
}
