//! `POST /locks/{key}`.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;

use crate::support::{HttpResponse, RedisServer, TestRouter, eventually_async};

const MINE: &str = "a-lease-id-of-mine";

/// Checks that body and headers contain the same lease id and fencing token.
fn assert_lease(response: &HttpResponse, lease_id: &str, fencing_token: u64) {
    assert_eq!(response.str("lease_id"), lease_id);
    assert_eq!(response.u64("fencing_token"), fencing_token);
    assert_eq!(response.header("Lease-Id"), Some(lease_id));
    assert_eq!(
        response.header("Fencing-Token"),
        Some(fencing_token.to_string().as_str())
    );
}

#[tokio::test]
async fn a_grant_contains_key_owner_times_and_votes() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway
        .post("/locks/orders/42?ttl=30s&owner=worker-7")
        .ok()
        .await;
    let members = [
        "expires_at",
        "fencing_token",
        "key",
        "lease_id",
        "owner",
        "renew_after_ms",
        "stop_after_ms",
        "ttl_ms",
        "votes",
    ];
    assert_eq!(grant.members(), members);
    assert_eq!(grant.str("key"), "orders/42");
    assert_eq!(grant.str("owner"), "worker-7");
    assert_eq!(
        [
            grant.u64("ttl_ms"),
            grant.u64("stop_after_ms"),
            grant.u64("renew_after_ms")
        ],
        [30_000, 29_698, 10_000]
    );
    assert_eq!(
        grant["votes"],
        json!({ "granted": 1, "required": 1, "nodes": 1 })
    );
}

#[tokio::test]
async fn the_headers_of_a_grant_repeat_lease_and_token() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    assert_lease(&grant, grant.str("lease_id"), grant.u64("fencing_token"));
    assert_eq!(grant.header("Cache-Control"), Some("no-store"));
    assert_eq!(grant.header("Content-Type"), Some("application/json"));
}

#[tokio::test]
async fn the_deadline_is_a_time_in_utc_with_milliseconds() {
    let gateway = TestRouter::embedded().await;
    // A stall between two readings of the clock shifts the deadline of a single grant.
    let grant = eventually_async("a lease lasts 59 to 59.4 s", async || {
        let grant = gateway.post("/locks/a?ttl=1m").ok().await;
        gateway.release("/locks/a", &grant).await;
        let deadline = humantime::parse_rfc3339(grant.str("expires_at")).unwrap();
        // The token is the time of the grant in microseconds.
        let granted = UNIX_EPOCH + Duration::from_micros(grant.u64("fencing_token"));
        let lasts = deadline.duration_since(granted).unwrap().as_millis();
        (59_000..=59_400).contains(&lasts).then_some(grant)
    })
    .await;
    assert_eq!(
        grant.str("expires_at").len(),
        "2026-11-23T12:00:29.698Z".len()
    );
}

#[tokio::test]
async fn without_options_a_lease_lives_for_half_a_minute_and_has_no_owner() {
    let gateway = TestRouter::with_default_ttls().await;
    let grant = gateway.post("/locks/a").ok().await;
    assert_eq!(grant.u64("ttl_ms"), 30_000);
    assert!(!grant.members().contains(&"owner"));
}

#[tokio::test]
async fn generated_lease_ids_have_128_random_bits() {
    let gateway = TestRouter::embedded().await;
    let (one, other) = (
        gateway.post("/locks/a").ok().await,
        gateway.post("/locks/b").ok().await,
    );
    assert_ne!(one.str("lease_id"), other.str("lease_id"));
    assert_eq!(one.str("lease_id").len(), 22);
}

#[tokio::test]
async fn options_may_be_sent_in_a_json_body() {
    let gateway = TestRouter::embedded().await;
    let options = json!({ "ttl": "1m", "owner": "größe \u{1f512}", "lease_id": MINE }).to_string();
    let grant = gateway.post("/locks/a").json(&options).ok().await;
    assert_eq!(grant.u64("ttl_ms"), 60_000);
    assert_eq!(grant.str("owner"), "größe \u{1f512}");
    assert_eq!(grant.str("lease_id"), MINE);
}

#[tokio::test]
async fn query_and_body_may_name_different_options() {
    let gateway = TestRouter::embedded().await;
    let body = gateway
        .post("/locks/a?owner=worker+7")
        .header("Content-Type", "Application/JSON; charset=utf-8")
        .body(r#"{"ttl":"5m"}"#);
    let grant = body.ok().await;
    assert_eq!(grant.u64("ttl_ms"), 300_000);
    assert_eq!(grant.str("owner"), "worker 7");
}

#[tokio::test]
async fn a_refusal_names_the_holder_of_the_lock() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a?ttl=30m&owner=worker-7").ok().await;
    let refusal = gateway.post("/locks/a").problem(423, "locked").await;
    let seconds: u64 = refusal.header("Retry-After").unwrap().parse().unwrap();
    let left_ms = refusal["holder"]["expires_in_ms"].as_u64().unwrap();
    assert_eq!(
        refusal["holder"],
        json!({ "owner": "worker-7", "fencing_token": grant["fencing_token"], "held_for_ms": refusal["holder"]["held_for_ms"], "expires_in_ms": left_ms })
    );
    assert!(
        left_ms <= 1_800_000 && seconds == left_ms.div_ceil(1000),
        "{left_ms} ms, Retry-After: {seconds}"
    );
    assert_eq!(
        refusal.members(),
        [
            "code",
            "detail",
            "holder",
            "keeps_position",
            "status",
            "title",
            "type"
        ]
    );
}

#[tokio::test]
async fn fencing_tokens_increase_from_grant_to_grant() {
    let gateway = TestRouter::embedded().await;
    let mut last = 0;
    for _ in 0..20 {
        let grant = gateway.post("/locks/a").ok().await;
        assert!(
            last < grant.u64("fencing_token") && grant.u64("fencing_token") < 1 << 53,
            "{last} then {}",
            grant.text
        );
        last = grant.u64("fencing_token");
        gateway.release("/locks/a", &grant).await;
    }
}

#[tokio::test]
async fn a_retry_gets_the_same_lease_and_token() {
    let gateway = TestRouter::embedded().await;
    let first = gateway
        .post(&format!("/locks/a?lease_id={MINE}"))
        .ok()
        .await;
    let token = first.u64("fencing_token");
    assert_lease(&first, MINE, token);
    assert_lease(
        &gateway
            .post(&format!("/locks/a?lease_id={MINE}"))
            .ok()
            .await,
        MINE,
        token,
    );
    assert_lease(
        &gateway
            .post("/locks/a")
            .json(&json!({ "lease_id": MINE }).to_string())
            .ok()
            .await,
        MINE,
        token,
    );
    assert_lease(
        &gateway
            .post("/locks/a")
            .form(&format!("lease_id={MINE}"))
            .ok()
            .await,
        MINE,
        token,
    );
    assert_lease(
        &gateway.post("/locks/a").lease(MINE).ok().await,
        MINE,
        token,
    );
}

#[tokio::test]
async fn a_lease_id_of_another_owner_is_refused() {
    let gateway = TestRouter::embedded().await;
    for path in [
        "/locks/a?",
        "/locks/b?mode=shared&",
        "/semaphores/c?limit=3&",
    ] {
        let acquire = |owner: &str| gateway.post(&format!("{path}{owner}lease_id={MINE}"));
        let first = acquire("owner=first&").ok().await;
        acquire("owner=second&")
            .problem(409, "lease_in_use")
            .await
            .assert_detail("a lease of another owner", path);
        acquire("owner=second&wait=1m&")
            .problem(409, "lease_in_use")
            .await;
        for repeat in [acquire("owner=first&").ok().await, acquire("").ok().await] {
            assert_eq!(repeat["fencing_token"], first["fencing_token"]);
        }
    }
}

#[tokio::test]
async fn one_lease_id_may_hold_several_locks() {
    let gateway = TestRouter::embedded().await;
    for path in ["/locks/a", "/locks/b"] {
        gateway.post(&format!("{path}?lease_id={MINE}")).ok().await;
    }
    gateway.delete("/locks/a").lease(MINE).ok().await;
    assert_eq!(gateway.get("/locks/b").ok().await["state"], "held");
}

#[tokio::test]
async fn a_lock_can_be_acquired_again_after_its_ttl() {
    let gateway = TestRouter::embedded().await;
    let granted = async |path: &str| {
        Some(gateway.post(path).send().await).filter(|response| response.status == 200)
    };
    let first = eventually_async("a grant", async || granted("/locks/a?ttl=100ms").await).await;
    let second = eventually_async("the lease ends", async || granted("/locks/a").await).await;
    assert!(first.u64("fencing_token") < second.u64("fencing_token"));
}

#[tokio::test]
async fn a_grant_is_undone_if_its_client_hangs_up() {
    let gateway = TestRouter::embedded().await;
    gateway.post("/locks/a").drop_unread().await;
    eventually_async("the lock is free", async || {
        (gateway.get("/locks/a").ok().await["state"] == "free").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_majority_of_redis_nodes_grants() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    let grant = gateway.post("/locks/a").ok().await;
    assert_eq!(grant["votes"]["required"], 2);
    assert_eq!(grant["votes"]["nodes"], 3);
    assert!(
        (2..=3).contains(&grant["votes"]["granted"].as_u64().unwrap()),
        "{}",
        grant.text
    );
}

/// An address where nothing listens.
const UNREACHABLE: &str = "n1=redis://127.0.0.1:1";

#[tokio::test]
async fn an_acquire_without_a_quorum_lists_the_votes() {
    let gateway = TestRouter::on(&[UNREACHABLE.to_owned()]).await;
    let refusal = gateway.post("/locks/a").problem(503, "no_quorum").await;
    assert_eq!(refusal.header("Retry-After"), Some("1"));
    assert_eq!(
        refusal["votes"],
        json!([{ "node": "n1", "vote": "unreachable" }])
    );
    assert_eq!(refusal["required"], 1);
}

#[tokio::test]
async fn a_silent_node_makes_the_outcome_indeterminate() {
    let servers = [RedisServer::start()];
    let gateway = TestRouter::redis(&servers).await;
    // Without a connection, nothing would be sent to the node.
    gateway.post("/locks/first").ok().await;
    servers[0].pause();
    let refusal = gateway
        .post("/locks/a?ttl=2s")
        .problem(503, "indeterminate")
        .await;
    servers[0].resume();
    assert_eq!(refusal.header("Retry-After"), Some("1"));
    assert_eq!(refusal["votes"][0]["vote"], "silent");
}

#[tokio::test]
async fn a_computed_duration_is_rounded_up_to_a_millisecond() {
    let gateway = TestRouter::embedded().await;
    for request in [
        gateway.post("/locks/a?ttl=59.9981s&wait=9.9989s"),
        gateway.post("/locks?key=b").form("ttl=59998.1ms"),
        gateway
            .post("/semaphores/c?limit=2")
            .json(r#"{"ttl":"59.998000000000005s"}"#),
        gateway.post("/locks/d?ttl=59.999s"),
    ] {
        assert_eq!(request.ok().await["ttl_ms"], 59_999);
    }
}
