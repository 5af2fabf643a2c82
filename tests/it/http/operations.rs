//! Health probes, node status, metrics and draining.

use std::assert_matches;

use serde_json::json;

use crate::support::{RedisServer, TestRouter, assert_contains};

/// An address where nothing listens.
const UNREACHABLE: &str = "n1=redis://127.0.0.1:1";

#[tokio::test]
async fn a_gateway_that_can_grant_is_alive_and_ready() {
    let gateway = TestRouter::embedded().await;
    assert_eq!(
        gateway.get("/livez").ok().await.json,
        json!({ "alive": true })
    );
    let ready = json!({ "ready": true, "voting": 1, "required": 1, "nodes": 1 });
    assert_eq!(gateway.get("/readyz").ok().await.json, ready);
}

#[tokio::test]
async fn without_a_quorum_a_gateway_is_alive_but_not_ready() {
    let gateway = TestRouter::on(&[UNREACHABLE.to_owned()]).await;
    gateway.get("/livez").ok().await;
    let response = gateway.get("/readyz").problem(503, "no_quorum").await;
    response.assert_detail("0 of 1 nodes vote, and 1 are required", "/readyz");
    assert_eq!(response.header("Retry-After"), Some("1"));
}

#[tokio::test]
async fn a_draining_gateway_refuses_acquires_and_accepts_releases() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/a").ok().await;
    gateway.drain();
    assert_eq!(
        gateway
            .post("/locks/b")
            .problem(503, "draining")
            .await
            .header("Retry-After"),
        Some("1")
    );
    assert_eq!(
        gateway
            .get("/readyz")
            .problem(503, "draining")
            .await
            .header("Retry-After"),
        Some("1")
    );
    for path in ["/livez", "/nodes", "/metrics", "/locks", "/locks/a"] {
        gateway.get(path).ok().await;
    }
    gateway.extend("/locks/a", &grant).await;
    assert_eq!(gateway.release("/locks/a", &grant).await["released"], true);
    assert_eq!(gateway.get("/locks/b").ok().await["state"], "free");
}

#[tokio::test]
async fn the_embedded_node_is_shown() {
    let gateway = TestRouter::embedded().await;
    let nodes = gateway.get("/nodes").ok().await;
    assert_eq!(nodes.u64("voting"), 1);
    assert_eq!(nodes.u64("required"), 1);
    assert_eq!(nodes["nodes"][0]["name"], "embedded");
    assert_eq!(nodes["nodes"][0]["state"], "up");
}

#[tokio::test]
async fn redis_nodes_are_shown_with_version_and_round_trip() {
    let servers = RedisServer::start_all::<3>();
    let gateway = TestRouter::redis(&servers).await;
    let nodes = gateway.get("/nodes").ok().await;
    assert_eq!(nodes.u64("voting"), 3);
    assert_eq!(nodes.u64("required"), 2);
    for (node, server) in nodes["nodes"].as_array().unwrap().iter().zip(&servers) {
        assert_eq!(node["name"], format!("127.0.0.1:{}/0", server.port()));
        let version = node["version"].as_str().unwrap();
        assert!(
            version.starts_with("Redis ") || version.starts_with("Valkey "),
            "{node}"
        );
        assert!(
            node["latency_us"].is_u64()
                && node["clock_offset_ms"].is_number()
                && node["role"] == "master",
            "{node}"
        );
    }
}

#[tokio::test]
async fn an_unreachable_node_has_a_reason() {
    let gateway = TestRouter::on(&[UNREACHABLE.to_owned()]).await;
    let nodes = gateway.get("/nodes").ok().await;
    assert_eq!(nodes.u64("voting"), 0);
    assert_eq!(nodes["nodes"][0]["state"], "down");
    assert!(!nodes["nodes"][0]["reason"].as_str().unwrap().is_empty());
}

#[tokio::test]
async fn the_metrics_are_complete() {
    let gateway = TestRouter::embedded().await;
    gateway.post("/locks/a").ok().await;
    let metrics = gateway.get("/metrics").ok().await;
    assert_eq!(
        metrics.header("Content-Type"),
        Some("text/plain; version=0.0.4; charset=utf-8")
    );
    for family in [
        "redlockd_acquire_rounds_total counter",
        "redlockd_acquire_second_rounds_total counter",
        "redlockd_build_info gauge",
        "redlockd_http_request_duration_seconds histogram",
        "redlockd_http_requests_in_flight gauge",
        "redlockd_http_requests_total counter",
        "redlockd_node_batch_commands histogram",
        "redlockd_node_batch_duration_seconds histogram",
        "redlockd_node_clock_offset_seconds gauge",
        "redlockd_node_faults_total counter",
        "redlockd_node_latency_seconds gauge",
        "redlockd_node_quarantined gauge",
        "redlockd_node_up gauge",
        "redlockd_node_votes_total counter",
        "redlockd_operations_total counter",
        "redlockd_undo_dropped_total counter",
        "redlockd_undo_waiting gauge",
        "process_resident_memory_bytes gauge",
    ] {
        assert!(
            metrics.text.contains(&format!("# TYPE {family}\n")),
            "{family} is missing in\n{}",
            metrics.text
        );
    }
}

#[tokio::test]
async fn requests_and_operations_are_counted_with_low_cardinality_labels() {
    let gateway = TestRouter::embedded().await;
    let grant = gateway.post("/locks/orders/42?owner=worker-7").ok().await;
    gateway
        .post("/locks/orders/42")
        .problem(423, "locked")
        .await;
    gateway.release("/locks/orders/42", &grant).await;
    gateway.get("/locks/").problem(400, "invalid_request").await;
    gateway
        .get("/nowhere/at/all")
        .problem(404, "not_found")
        .await;
    let metrics = gateway.get("/metrics").ok().await.text;
    for series in [
        r#"redlockd_http_requests_total{method="POST",route="/locks/{key}",status="200"} 1"#,
        r#"redlockd_http_requests_total{method="POST",route="/locks/{key}",status="423"} 1"#,
        r#"redlockd_http_requests_total{method="GET",route="/locks/{key}",status="400"} 1"#,
        r#"redlockd_http_requests_total{method="GET",route="other",status="404"} 1"#,
        r#"redlockd_operations_total{operation="acquire",outcome="granted"} 1"#,
        r#"redlockd_operations_total{operation="acquire",outcome="locked"} 1"#,
        r#"redlockd_operations_total{operation="release",outcome="released"} 1"#,
        r#"redlockd_node_votes_total{node="embedded",vote="accepted"} 1"#,
        r#"redlockd_http_requests_in_flight 0"#,
    ] {
        assert!(
            metrics.contains(&format!("{series}\n")),
            "{series} is missing in\n{metrics}"
        );
    }
    for name in ["orders", "worker-7", "nowhere"] {
        assert!(!metrics.contains(name), "{name} is in\n{metrics}");
    }
}

#[tokio::test]
async fn the_standard_metrics_of_a_process_are_reported_once() {
    let gateway = TestRouter::embedded().await;
    let metrics = gateway.get("/metrics").ok().await.text;
    let mut names = vec![
        "cpu_seconds_total",
        "start_time_seconds",
        "resident_memory_bytes",
    ];
    if cfg!(target_os = "linux") {
        names.extend(["open_fds", "max_fds", "virtual_memory_bytes", "threads"]);
    }
    for name in names {
        let start = format!("process_{name} ");
        let values = metrics.lines().filter_map(|line| line.strip_prefix(&start));
        let values: Vec<f64> = values.map(|value| value.parse().unwrap()).collect();
        assert_matches!(values[..], [value] if value > 0.0, "{name}: {values:?}");
    }
}

#[tokio::test]
async fn counters_are_0_before_their_first_event() {
    let gateway = TestRouter::embedded().await;
    let metrics = gateway.get("/metrics").ok().await.text;
    for series in [
        r#"auth_refusals_total{reason="jwt"}"#,
        r#"tls_refusals_total{reason="expired"}"#,
        r#"limits_hit_total{limit="locks_per_caller"}"#,
        r#"operations_total{operation="extend",outcome="no_quorum"}"#,
        r#"node_votes_total{node="embedded",vote="silent"}"#,
        r#"http_requests_total{method="POST",route="/locks/{key}",status="503"}"#,
    ] {
        assert_contains(&metrics, &format!("\nredlockd_{series} 0\n"));
    }
    assert!(metrics.lines().count() < 500, "{metrics}");
}
