//! `DELETE /locks/{key}`.

use serde_json::json;

use crate::support::{FORCE_ANY, TestRouter};

const MINE: &str = "a-lease-id-of-mine";

#[tokio::test]
async fn the_first_release_frees_and_the_second_finds_nothing() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    let first = gateway.release("/locks/a", &grant).await;
    assert_eq!(first.json, json!({ "key": "a", "released": true }));
    assert_eq!(first.header("Cache-Control"), Some("no-store"));
    let second = gateway.release("/locks/a", &grant).await;
    assert_eq!(
        second.json,
        json!({ "key": "a", "released": false, "ended": "released" })
    );
}

#[tokio::test]
async fn the_lease_may_be_named_in_the_query_too() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    assert_eq!(
        gateway
            .delete(&format!("/locks/a?lease_id={}", grant.str("lease_id")))
            .ok()
            .await["released"],
        true
    );
}

#[tokio::test]
async fn the_lease_id_of_another_holder_is_refused() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    gateway
        .delete("/locks/a")
        .lease("the-lease-of-another-client")
        .problem(409, "not_holder")
        .await;
    assert_eq!(
        gateway.get("/locks/a").ok().await["holder"]["fencing_token"],
        grant["fencing_token"]
    );
}

#[tokio::test]
async fn with_the_fencing_token_of_the_grant_the_lock_is_freed() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    let release = gateway
        .delete("/locks/a")
        .lease(grant.str("lease_id"))
        .header("Fencing-Token", grant.header("Fencing-Token").unwrap());
    assert_eq!(release.ok().await["released"], true);
    gateway.post("/locks/a").ok().await;
}

#[tokio::test]
async fn a_release_with_an_older_token_does_not_free_a_newer_grant() {
    let gateway = TestRouter::embedded().await;
    let older = gateway
        .post(&format!("/locks/a?lease_id={MINE}"))
        .ok()
        .await
        .u64("fencing_token");
    gateway.delete("/locks/a").lease(MINE).ok().await;
    let newer = gateway
        .post(&format!("/locks/a?lease_id={MINE}"))
        .ok()
        .await
        .u64("fencing_token");
    let late = gateway
        .delete("/locks/a")
        .lease(MINE)
        .header("Fencing-Token", older.to_string());
    let problem = late.problem(409, "not_holder").await;
    assert!(
        problem["detail"]
            .as_str()
            .unwrap()
            .contains(&newer.to_string()),
        "{problem:?}"
    );
    assert_eq!(
        gateway.get("/locks/a").ok().await["holder"]["fencing_token"],
        newer
    );
}

#[tokio::test]
async fn a_release_with_a_newer_token_frees_an_older_grant() {
    let gateway = TestRouter::embedded().await;
    let token = gateway
        .post(&format!("/locks/a?lease_id={MINE}"))
        .ok()
        .await
        .u64("fencing_token");
    let release = gateway
        .delete("/locks/a")
        .lease(MINE)
        .header("Fencing-Token", (token + 1).to_string());
    assert_eq!(release.ok().await["released"], true);
    assert!(token + 1 < gateway.post("/locks/a").ok().await.u64("fencing_token"));
}

#[tokio::test]
async fn a_release_by_force_takes_the_lock_from_its_holder() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    let force = || gateway.delete(&format!("/locks/a?{FORCE_ANY}&reason=it%20hangs"));
    assert_eq!(
        force().ok().await.json,
        json!({ "key": "a", "released": true })
    );
    gateway
        .put("/locks/a")
        .lease(grant.str("lease_id"))
        .problem(410, "lease_expired")
        .await;
    assert_eq!(force().ok().await["released"], false);
    let next = gateway.post("/locks/a").ok().await;
    assert!(grant.u64("fencing_token") < next.u64("fencing_token"));
}
