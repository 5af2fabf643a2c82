//! Compatibility with the request formats of many kinds of HTTP clients.

use serde_json::json;

use crate::support::{TestRouter, assert_contains};

const LEASE: &str = "a-lease-id-of-mine";

#[tokio::test]
async fn the_format_of_a_body_is_detected_from_its_content() {
    const PARTS: &str =
        "--x\r\nContent-Disposition: form-data; name=\"ttl\"\r\n\r\n7m\r\n--x--\r\n";
    let gateway = TestRouter::embedded().await;
    for (kind, body) in [
        ("", r#"{"ttl":"7m"}"#),
        ("text/plain", "\r\n{\"ttl\":\"7m\",\"owner\":null}\n"),
        ("application/octet-stream", "\u{FEFF}{\"ttl\":\"7m\"}"),
        ("application/x-www-form-urlencoded", r#"{"ttl":"7m"}"#),
        ("application/x-www-form-urlencoded", "ttl=7m\n"),
        ("", "ttl=7m"),
        ("multipart/form-data; boundary=x", PARTS),
        ("multipart/mixed; boundary=x", PARTS),
    ] {
        let mut request = gateway.post("/locks/a").body(body);
        if !kind.is_empty() {
            request = request.header("Content-Type", kind);
        }
        let grant = request.ok().await;
        assert_eq!(grant["ttl_ms"], 420_000, "{kind}: {body}");
        gateway.release("/locks/a", &grant).await;
    }
    let nothing = gateway.post("/locks/a").json("null").ok().await;
    assert_eq!(nothing["ttl_ms"], TestRouter::DEFAULT_TTL_MS);
    let without_boundary = gateway
        .post("/locks/b")
        .header("Content-Type", "multipart/form-data")
        .body(PARTS);
    let refused = without_boundary.problem(400, "invalid_request").await;
    refused.assert_detail("names no boundary", "let the client set the header");
    let latin_1 = b"{\"owner\":\"J\xf6rg\"}".to_vec();
    let refused = gateway.post("/locks/b").body(latin_1);
    let refused = refused.problem(400, "invalid_request").await;
    refused.assert_detail("not UTF-8", "send JSON or a form as UTF-8");
}

#[tokio::test]
async fn non_ascii_responses_declare_the_utf_8_charset() {
    let gateway = TestRouter::embedded().await;
    for (owner, kind) in [
        ("ada", "application/json"),
        ("j%C3%B6rg", "application/json; charset=utf-8"),
    ] {
        let path = format!("/locks/{owner}");
        let grant = gateway.post(&format!("{path}?owner={owner}")).ok().await;
        let lock = gateway.get(&path).ok().await;
        let list = gateway.get(&format!("/locks?prefix={owner}")).ok().await;
        for answer in [grant, lock, list] {
            assert_eq!(answer.header("Content-Type"), Some(kind), "{answer:?}");
        }
    }
}

#[tokio::test]
async fn common_encodings_of_lists_numbers_and_booleans_are_accepted() {
    let gateway = TestRouter::embedded().await;
    for query in [
        "key[]=a&key[]=b",
        "key[0]=a&key[1]=b",
        "keys[]=a&keys[]=b",
        "keys=a&keys=b",
        "keys=a&key=b",
    ] {
        let grant = gateway.post(&format!("/locks?{query}")).ok().await;
        assert_eq!(grant["keys"], json!(["a", "b"]));
        gateway.release("/locks?key=a&key=b", &grant).await;
    }
    for (body, keys, target) in [
        (r#"{"keys":"a"}"#, json!(["a"]), "/locks?key=a"),
        (
            r#"{"keys[]":["a","b"]}"#,
            json!(["a", "b"]),
            "/locks?key=a&key=b",
        ),
    ] {
        let grant = gateway.post("/locks").json(body).ok().await;
        assert_eq!(grant["keys"], keys);
        gateway.release(target, &grant).await;
    }
    let body = r#"{"metadata":{"build":7,"is_last":true}}"#;
    gateway.post("/locks/a").json(body).ok().await;
    let holder = gateway.get("/locks/a").ok().await["holder"].clone();
    assert_eq!(holder["metadata"], json!({"build": "7", "is_last": "true"}));
    let forced = gateway
        .delete("/locks/a?force=True&fencing_token=9007199254740991&reason=a+test")
        .ok()
        .await;
    assert_eq!(forced["released"], true);
    gateway.post("/locks/a").ok().await;
    gateway
        .delete("/locks/a?force=0&reason=a+test")
        .problem(400, "invalid_request")
        .await;
    let forced = gateway
        .delete("/locks/a?force=1&fencing_token=9007199254740991&reason=a+test")
        .ok()
        .await;
    assert_eq!(forced["released"], true);
    let one = gateway.post("/locks?key=a,b").ok().await;
    assert_contains(one.str("note"), "This is one lock");
}

#[tokio::test]
async fn an_event_stream_is_sent_only_if_the_accept_header_prefers_it() {
    let gateway = TestRouter::embedded().await;
    for (accept, is_stream) in [
        ("text/event-stream", true),
        ("text/event-stream, application/json", true),
        ("text/event-stream, */*;q=0.1", true),
        ("application/json, text/event-stream", false),
        ("application/json,*/*;q=0.9,text/event-stream;q=0.8", false),
        ("text/event-stream;q=0", false),
        ("text/event-stream;Q=0.3,application/json", false),
        ("*/*", false),
    ] {
        let answer = gateway.get("/locks/a").header("Accept", accept);
        let kind = answer.head().await["Content-Type"].clone();
        assert_eq!(kind == "text/event-stream", is_stream, "{accept}");
    }
}

#[tokio::test]
async fn clients_without_put_and_delete_extend_and_release_by_post() {
    let gateway = TestRouter::embedded().await;
    let target = |options: &str| format!("/locks/a?lease_id={LEASE}{options}");
    gateway.post(&target("&ttl=10m")).ok().await;
    let extended = gateway.post(&target("&action=extend&ttl=20m")).ok().await;
    assert_eq!(extended["ttl_ms"], 1_200_000);
    let misplaced = gateway.post("/locks/b").body("action=release");
    let refused = misplaced.problem(400, "invalid_request").await;
    refused.assert_detail("?action=release", "an option in the body");
    let overridden = gateway
        .post(&target(""))
        .header("X-HTTP-Method", "POST")
        .header("X-HTTP-Method-Override", "DELETE");
    let refused = overridden.problem(400, "invalid_request").await;
    refused.assert_detail("?action=release", "a header that names another method");
    let released = gateway.post(&target("&action=release")).ok().await;
    assert_eq!(released["released"], true);
}

#[tokio::test]
async fn a_release_with_a_malformed_or_rounded_token_ends_the_lease() {
    let gateway = TestRouter::embedded().await;
    let rounded = |token: u64, decimals: usize| format!("{:.*e}", decimals, token as f64);
    for lost in ["", "none", "-1", "0", "1.7e"] {
        let grant = gateway.post("/locks/a").ok().await;
        let release = gateway.delete("/locks/a").lease(grant.str("lease_id"));
        let released = release.header("Fencing-Token", lost).ok().await;
        assert_eq!(released["released"], true, "{lost:?}");
    }
    for decimals in [12, 13, 15] {
        let grant = gateway.post("/locks/a").ok().await;
        let token = rounded(grant.u64("fencing_token"), decimals);
        let release = gateway.delete("/locks/a").lease(grant.str("lease_id"));
        let released = release.header("Fencing-Token", &token).ok().await;
        assert_eq!(released["released"], true, "{token}");
    }
}

#[tokio::test]
async fn the_gateway_serves_its_usage_and_guides_as_plain_text() {
    let gateway = TestRouter::with_default_ttls().await;
    let text = gateway.get("/").ok().await.text;
    assert_contains(&text, "curl 'http://localhost/locks/NAME'");
    assert!(text.lines().count() <= 40, "{text}");
    assert_contains(&text, "at most 5m");
    let page = gateway
        .get("/")
        .header("Accept", "text/html,*/*")
        .ok()
        .await;
    assert_contains(&page.text, "<!doctype html>");
    for (path, host) in [
        ("how-to/locks.md", "127.0.0.1:8080"),
        ("SKILL.md", "localhost"),
    ] {
        let guide = gateway.get(&format!("/docs/{path}")).ok().await;
        assert_contains(&guide.text, "# ");
        assert_contains(&guide.text, &format!("http://{host}/locks/"));
    }
}
