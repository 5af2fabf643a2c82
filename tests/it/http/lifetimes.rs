//! `max_lifetime`, `min_hold` and `lock_delay`, on an embedded node and on a quorum.

use std::time::{Duration, Instant};

use serde_json::json;

use super::short_lease;
use crate::support::{RedisServer, TestRouter, eventually_async};

#[tokio::test]
async fn max_lifetime_min_hold_and_lock_delay_are_respected() {
    let servers = RedisServer::start_all::<3>();
    for gateway in [
        TestRouter::embedded().await,
        TestRouter::redis(&servers).await,
    ] {
        let lease = gateway
            .post("/locks/long?ttl=10m&max_lifetime=20m")
            .ok()
            .await;
        let extended = gateway.extend("/locks/long?ttl=1h", &lease).await;
        assert!(
            (1_080_000..1_200_000).contains(&extended.u64("stop_after_ms")),
            "{}",
            extended.text
        );

        let lease = gateway
            .post("/locks/cron?ttl=1h&min_hold=20m&owner=nightly")
            .ok()
            .await;
        assert_eq!(
            gateway.release("/locks/cron", &lease).await["released"],
            json!(true)
        );
        assert_eq!(
            gateway.release("/locks/cron", &lease).await["released"],
            json!(false)
        );
        let kept = gateway.post("/locks/cron").problem(423, "locked").await;
        assert_eq!(kept["holder"]["owner"], json!("nightly"));
        assert!(kept["holder"]["ended"].is_null());
        let reserved = gateway.get("/locks/cron").ok().await;
        assert_eq!(reserved["state"], json!("held"));
        assert_eq!(reserved["holder"]["ended"], json!("released"));
        assert!(
            kept["holder"]["expires_in_ms"].as_u64().unwrap() <= 1_236_000,
            "{}",
            kept.text
        );
        gateway
            .put("/locks/cron")
            .lease(lease.str("lease_id"))
            .problem(410, "lease_expired")
            .await;

        let lease = gateway
            .post("/locks/delayed?ttl=10m&lock_delay=20m")
            .ok()
            .await;
        assert!(lease.u64("stop_after_ms") < 600_000, "{}", lease.text);
        let shown = gateway.get("/locks/delayed").ok().await;
        assert!(shown["holder"]["ended"].is_null());
        assert_eq!(shown["holder"]["lock_delay_ms"], json!(1_200_000));
        assert!(
            (1_740_000..=1_800_000).contains(&shown["holder"]["expires_in_ms"].as_u64().unwrap()),
            "{}",
            shown.text
        );
        gateway.release("/locks/delayed", &lease).await;
        gateway.post("/locks/delayed").ok().await;
    }
}

#[tokio::test]
async fn the_lock_of_a_dead_holder_is_free_after_its_lock_delay() {
    let gateway = TestRouter::embedded().await;
    let begun = Instant::now();
    let target = |key| format!("/locks/{key}?ttl=300ms&lock_delay=400ms");
    let (key, _) = short_lease(&gateway, target).await;
    gateway.post(&format!("/locks/{key}?wait=2m")).ok().await;
    // The node counts whole milliseconds.
    assert!(begun.elapsed() >= Duration::from_millis(699));
}

#[tokio::test]
async fn contradicting_lease_bounds_are_refused() {
    let gateway = TestRouter::with_default_ttls().await;
    for (query, words) in [
        (
            "ttl=30s&max_lifetime=10s",
            "max_lifetime: 10s is not allowed; it must be 30s to 8760h. It cannot be shorter than the ttl.",
        ),
        ("max_lifetime=0s", "max_lifetime: 0s"),
        (
            "max_lifetime=8761h",
            "max_lifetime: 8761h is not allowed; it must be 30s to 8760h",
        ),
        (
            "ttl=4m&lock_delay=2m",
            "lock_delay: 2m is not allowed; it must be 0s to 1m. Together with the ttl it cannot be longer than max_ttl.",
        ),
        (
            "ttl=10s&min_hold=20s",
            "min_hold: 20s is not allowed; it must be 1ms to 10s",
        ),
        ("min_hold=0s", "min_hold: 0s"),
        (
            "mode=shared&min_hold=1s",
            "allowed only for exclusive locks",
        ),
        ("min_hold=soon", "min_hold: \"soon\" is not a duration"),
    ] {
        gateway
            .post(&format!("/locks/a?{query}"))
            .problem(400, "invalid_request")
            .await
            .assert_detail(words, query);
    }
    gateway
        .post("/semaphores/a?limit=2&min_hold=1s")
        .problem(400, "invalid_request")
        .await;
    let held = gateway
        .post("/locks/a?lock_delay=1s")
        .header("Accept", "text/event-stream")
        .problem(400, "invalid_request")
        .await;
    held.assert_detail(
        "not allowed for a lock that a connection holds",
        "a lease that a connection holds",
    );
    let held = gateway
        .post("/locks/a?max_lifetime=0s")
        .header("Accept", "text/event-stream")
        .problem(400, "invalid_request")
        .await;
    held.assert_detail(
        "max_lifetime: 0s is not allowed; it must be 1ms to 8760h",
        "the same, for no time",
    );
}

#[tokio::test]
async fn a_lease_cannot_be_extended_during_its_lock_delay() {
    let gateway = TestRouter::embedded().await;
    let lease = "the-first-one-----";
    let options = format!("ttl=300ms&max_lifetime=300ms&lock_delay=20m&lease_id={lease}");
    let (key, _) = short_lease(&gateway, |key| format!("/locks/{key}?{options}")).await;
    let path = format!("/locks/{key}");
    // Repeated extends must never go beyond the maximum lifetime.
    let over = async || {
        let response = gateway.put(&path).lease(lease).send().await;
        if response.status == 200 {
            assert!(response.u64("stop_after_ms") <= 300, "{}", response.text);
            return None;
        }
        // Near the end of the lease the outcome may be unknown.
        (response.status != 503).then_some(response)
    };
    let response = eventually_async("it is over", over).await;
    assert_eq!(response.status, 410);
    assert_eq!(response.str("code"), "lease_expired");
    let reserved = gateway.get(&path).ok().await;
    assert_eq!(reserved["holder"]["ended"], json!("expired"));
    assert!(reserved["holder"]["lock_delay_ms"].is_null());
    let refused = gateway
        .post(&format!("{path}?lease_id={lease}"))
        .problem(423, "locked")
        .await;
    // A refusal shows the view of one node, which may be stale.
    assert!(refused["holder"]["fencing_token"].is_u64());
    assert!(refused["holder"]["ended"].is_null());
}
