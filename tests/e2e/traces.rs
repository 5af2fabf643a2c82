//! Traces and log entries about requests.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::support::{
    Authority, Collector, FORCE_ANY, Gateway, LONG_TIMEOUTS, RedisServer, assert_contains,
    attribute, free_address, records_on, redlockd, run, wait_until,
};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT_SPAN: &str = "00f067aa0ba902b7";
/// SPAN_KIND_SERVER and SPAN_KIND_CLIENT of OTLP.
const SERVER: i32 = 2;
const CLIENT: i32 = 3;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn traced_gateway(collector: &Collector, servers: &[RedisServer], more: &[&str]) -> Gateway {
    let urls: Vec<String> = servers.iter().map(RedisServer::url).collect();
    let environment = [("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.endpoint())];
    Gateway::on_urls(&environment, &urls, &[LONG_TIMEOUTS, more].concat())
}

#[test]
fn a_request_is_a_span_in_the_trace_of_its_client_and_so_are_its_calls_to_nodes() {
    let (collector, servers) = (Collector::start(), RedisServer::start_all::<3>());
    let mut gateway = traced_gateway(&collector, &servers, &[]);
    let parent = format!("00-{TRACE}-{CLIENT_SPAN}-01");
    let granted = gateway
        .request(
            "POST",
            "/locks/hidden-name",
            &[
                ("traceparent", &parent),
                ("Lease-Id", "hidden-lease-0123456789"),
            ],
        )
        .ok();
    let traceparent = granted.header("traceparent").unwrap().to_owned();
    // Wait for replication, which the forced release would stop.
    wait_until("every node has it", || {
        records_on(&servers, "hidden-name") == 3
    });
    let forced = gateway
        .request(
            "DELETE",
            &format!("/locks/hidden-name?{FORCE_ANY}&reason=it+hangs"),
            &[],
        )
        .ok();
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    let spans: Vec<_> = collector
        .spans()
        .into_iter()
        .filter(|span| hex(&span.trace_id) == TRACE)
        .collect();
    let (requests, calls): (Vec<_>, Vec<_>) = spans.iter().partition(|span| span.kind == SERVER);
    let [request] = requests[..] else {
        panic!("{requests:?}")
    };
    assert_eq!(request.name.as_str(), "POST /locks/{key}");
    assert_eq!(hex(&request.parent_span_id).as_str(), CLIENT_SPAN);
    assert_eq!(
        traceparent,
        format!("00-{TRACE}-{}-01", hex(&request.span_id))
    );
    let of_request = |name: &str| attribute(request, name).unwrap();
    assert_eq!(of_request("http.request.method"), "POST");
    assert_eq!(of_request("http.route"), "/locks/{key}");
    assert_eq!(of_request("http.response.status_code"), "200");
    assert_eq!(calls.len(), 3, "{calls:?}");
    for call in calls {
        assert_eq!(call.name.as_str(), "acquire");
        assert_eq!(call.kind, CLIENT);
        assert_eq!(call.parent_span_id, request.span_id);
        assert!(["n1", "n2", "n3"].contains(&attribute(call, "redlockd.node").unwrap().as_str()));
        assert_eq!(attribute(call, "redlockd.vote").unwrap(), "accepted");
        assert!(
            request.start_time_unix_nano <= call.start_time_unix_nano
                && call.start_time_unix_nano <= call.end_time_unix_nano
        );
    }
    // A forced release runs in a task of its own.
    let of_force = forced
        .header("traceparent")
        .unwrap()
        .split('-')
        .nth(2)
        .unwrap();
    let names: BTreeSet<_> = collector
        .spans()
        .into_iter()
        .filter(|span| hex(&span.parent_span_id) == of_force)
        .map(|span| span.name)
        .collect();
    assert_eq!(names, ["inspect", "release"].map(str::to_owned).into());
    let bytes = collector.bytes();
    let holds = |text: &str| {
        bytes
            .windows(text.len())
            .any(|window| window == text.as_bytes())
    };
    assert!(holds("redlockd") && !holds("hidden-name") && !holds("hidden-lease"));
}

#[test]
fn a_request_without_a_trace_begins_one_and_a_failure_is_marked() {
    let (collector, servers) = (Collector::start(), RedisServer::start_all::<1>());
    let mut gateway = traced_gateway(&collector, &servers, &["--max-requests=1"]);
    let traceparent = gateway
        .get("/locks/a")
        .ok()
        .header("traceparent")
        .unwrap()
        .to_owned();
    let mut slow = gateway.client();
    slow.send(
        "POST",
        "/locks/a",
        &[
            ("Content-Type", "application/json"),
            ("Content-Length", "2"),
        ],
        "",
    )
    .unwrap();
    wait_until("it is being worked on", || {
        gateway.metric("redlockd_http_requests_in_flight") == 1.0
    });
    let refused = gateway.get("/locks/a");
    assert_eq!(refused.status, 503);
    drop(slow);
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    let span_of = |traceparent: &str| {
        let id = traceparent.split('-').nth(2).unwrap().to_owned();
        collector
            .spans()
            .into_iter()
            .find(|span| hex(&span.span_id) == id)
            .unwrap()
    };
    let (first, failed) = (
        span_of(&traceparent),
        span_of(refused.header("traceparent").unwrap()),
    );
    assert!(first.parent_span_id.is_empty() && first.trace_id != failed.trace_id);
    assert_eq!(first.status.unwrap_or_default().code, 0);
    assert_eq!(failed.status.unwrap().code, 2);
}

/// Returns the JSON log entries that contain `text`.
fn lines(gateway: &Gateway, text: &str) -> Vec<Value> {
    gateway
        .log()
        .lines()
        .filter(|line| line.contains(text))
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn a_log_in_json_names_the_request_and_the_trace() {
    let gateway = Gateway::start(&[&["--log-format=json"], LONG_TIMEOUTS].concat());
    gateway.post("/locks/a").ok();
    let parent = format!("00-{TRACE}-{CLIENT_SPAN}-00");
    let force = |headers: &[(&str, &str)]| {
        gateway
            .request(
                "DELETE",
                &format!("/locks/a?{FORCE_ANY}&reason=it+hangs"),
                headers,
            )
            .ok()
    };
    let named = force(&[("traceparent", &parent), ("X-Request-Id", "ours-7")]);
    assert_eq!(named.header("x-request-id"), Some("ours-7"));
    let traceparent = lines(&gateway, "\"audit\":\"force");
    assert_eq!(traceparent.len(), 2);
    for line in traceparent {
        assert_eq!(line["span"]["request_id"], "ours-7", "{line}");
        assert_eq!(line["span"]["trace_id"], TRACE, "{line}");
    }
    let id = force(&[("X-Request-Id", "with a blank")])
        .header("x-request-id")
        .unwrap()
        .to_owned();
    assert!(id.len() == 32 && lines(&gateway, &id).len() == 2, "{id}");
}

#[test]
fn an_invalid_trace_exporter_stops_the_start_without_showing_secrets() {
    let endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT";
    let cases = [
        (
            endpoint,
            "http://user:secret@collector",
            "a user and password in a URL",
        ),
        (endpoint, "secret:4317", "the URL must start with http"),
    ];
    let directory = tempfile::tempdir().unwrap();
    for (name, value, words) in cases {
        let mut command = redlockd(directory.path());
        command
            .arg("--listen=127.0.0.1:0")
            .env(endpoint, "http://127.0.0.1:1");
        let log = run(command.env(name, value)).refused();
        assert_contains(&log, &format!("{name}: {words}"));
        assert!(!log.contains("secret"), "{log}");
    }
}

#[test]
fn an_unsupported_otlp_protocol_only_turns_traces_off() {
    // An endpoint for gRPC needs no scheme.
    for endpoint in ["http://127.0.0.1:1", "127.0.0.1:1"] {
        let environment = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ];
        let gateway = Gateway::start_in(&environment, &[]);
        assert_contains(&gateway.log(), "no traces are exported");
    }
}

#[test]
fn an_unreachable_collector_is_logged_once() {
    let closed = free_address();
    let endpoint = format!("http://{closed}");
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=secret"),
        ("OTEL_BSP_SCHEDULE_DELAY", "10"),
    ];
    let mut gateway = Gateway::start_in(&environment, LONG_TIMEOUTS);
    wait_until("it is logged", || {
        gateway.post("/locks/a");
        gateway.log().contains("cannot export traces")
    });
    gateway.post("/locks/a");
    gateway.interrupt();
    assert!(gateway.wait_exit().success());
    let log = gateway.log();
    assert_eq!(log.matches("cannot export traces").count(), 1, "{log}");
    assert_contains(&log, "Connection refused");
    assert!(!log.contains("secret"), "{log}");
    assert!(!log.contains("ExportError"), "{log}");
}

#[test]
fn the_variables_of_opentelemetry_name_the_ca_and_the_client_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "collectors");
    let client = authority.issue(&["gateway"]);
    for prefix in ["OTEL_EXPORTER_OTLP", "OTEL_EXPORTER_OTLP_TRACES"] {
        let collector = Collector::with_tls(&authority);
        let endpoint = format!("https://localhost:{}", collector.port());
        let names = ["CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"]
            .map(|name| format!("{prefix}_{name}"));
        let files =
            [&authority.file, &client.certificate, &client.key].map(|path| path.to_str().unwrap());
        let mut environment = vec![
            ("OTEL_EXPORTER_OTLP_ENDPOINT", &*endpoint),
            ("OTEL_BSP_SCHEDULE_DELAY", "10"),
        ];
        environment.extend(names.iter().map(String::as_str).zip(files));
        let gateway = Gateway::start_in(&environment, LONG_TIMEOUTS);
        gateway.post("/locks/a").ok();
        wait_until("a span arrives", || !collector.spans().is_empty());
    }
}

#[test]
fn a_missing_certificate_file_for_traces_causes_only_a_warning() {
    let collector = Collector::start();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.endpoint()),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", "missing.pem"),
        ("OTEL_BSP_SCHEDULE_DELAY", "10"),
    ];
    let gateway = Gateway::start_in(&environment, LONG_TIMEOUTS);
    gateway.post("/locks/a").ok();
    wait_until("a span arrives", || !collector.spans().is_empty());
    assert_contains(&gateway.log(), "missing.pem");
}
