//! `PUT /locks/{key}`.

use serde_json::json;

use crate::support::{TestRouter, eventually_async};

#[tokio::test]
async fn an_extend_returns_the_lease_with_its_new_deadline() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a?ttl=30s").ok().await;
    let extended = gateway.extend("/locks/a?ttl=1m", &grant).await;
    let members = [
        "expires_at",
        "fencing_token",
        "key",
        "lease_id",
        "renew_after_ms",
        "stop_after_ms",
        "ttl_ms",
        "votes",
    ];
    assert_eq!(extended.members(), members);
    for same in ["key", "lease_id", "fencing_token", "votes"] {
        assert_eq!(extended[same], grant[same], "{same}");
    }
    assert_eq!(extended.u64("ttl_ms"), 60_000);
    assert_eq!(extended.u64("renew_after_ms"), 20_000);
    assert!(
        (59_000..=59_398).contains(&extended.u64("stop_after_ms")),
        "{}",
        extended.text
    );
    assert!(grant.str("expires_at") < extended.str("expires_at"));
    assert_eq!(extended.header("Cache-Control"), Some("no-store"));
}

#[tokio::test]
async fn the_lease_may_be_named_in_header_query_or_body() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    let lease = grant.str("lease_id");
    gateway.put("/locks/a").lease(lease).ok().await;
    gateway
        .put(&format!("/locks/a?lease_id={lease}"))
        .ok()
        .await;
    gateway
        .put("/locks/a")
        .json(&json!({ "lease_id": lease, "ttl": "1m" }).to_string())
        .ok()
        .await;
}

#[tokio::test]
async fn without_a_ttl_the_default_counts_from_now() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a?ttl=20m").ok().await;
    let extended = gateway.extend("/locks/a", &grant).await;
    assert_eq!(extended.u64("ttl_ms"), TestRouter::DEFAULT_TTL_MS);
    assert!(extended.u64("stop_after_ms") > 1_200_000);
}

#[tokio::test]
async fn a_lease_is_never_shortened() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a?ttl=5m").ok().await;
    let extended = gateway.extend("/locks/a?ttl=30s", &grant).await;
    assert!(extended.u64("stop_after_ms") > 200_000, "{}", extended.text);
    assert!(
        gateway.get("/locks/a").ok().await["holder"]["expires_in_ms"]
            .as_u64()
            .unwrap()
            > 200_000
    );
}

#[tokio::test]
async fn the_lease_id_of_another_holder_is_refused() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a?ttl=30m").ok().await;
    gateway
        .put("/locks/a?ttl=2h")
        .lease("the-lease-of-another-client")
        .problem(409, "not_holder")
        .await;
    let seen = gateway.get("/locks/a").ok().await;
    assert_eq!(seen["holder"]["fencing_token"], grant["fencing_token"]);
    assert!(seen["holder"]["expires_in_ms"].as_u64().unwrap() <= 1_800_000);
}

#[tokio::test]
async fn a_released_lease_cannot_be_extended() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    gateway.release("/locks/a", &grant).await;
    gateway
        .put("/locks/a")
        .lease(grant.str("lease_id"))
        .problem(410, "lease_expired")
        .await;
    assert_eq!(gateway.get("/locks/a").ok().await["state"], "free");
}

#[tokio::test]
async fn an_expired_lease_cannot_be_extended() {
    let gateway = TestRouter::embedded().await;
    // Nodes must reply within a fifth of the TTL, which may fail on a busy machine.
    let granted = async || {
        Some(gateway.post("/locks/a?ttl=100ms").send().await)
            .filter(|response| response.status == 200)
    };
    let grant = eventually_async("a grant", granted).await;
    eventually_async("the lease ends", async || {
        (gateway.get("/locks/a").ok().await["state"] == "free").then_some(())
    })
    .await;
    gateway
        .put("/locks/a")
        .lease(grant.str("lease_id"))
        .problem(410, "lease_expired")
        .await;
    assert_eq!(gateway.get("/locks/a").ok().await["state"], "free");
}

#[tokio::test]
async fn a_free_lock_cannot_be_extended() {
    let gateway = TestRouter::embedded().await;
    gateway
        .put("/locks/a")
        .lease("a-lease-of-nothing")
        .problem(410, "lease_expired")
        .await;
    assert_eq!(gateway.get("/locks").ok().await["locks"], json!([]));
}
