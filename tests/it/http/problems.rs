//! Errors are reported as `application/problem+json`.

use axum::http::Method;

use crate::support::TestRouter;

const MINE: &str = "a-lease-id-of-mine";

#[tokio::test]
async fn an_unknown_path_is_not_found() {
    let gateway = TestRouter::embedded().await;
    for path in [
        "/lock/a",
        "/locksmith",
        "/livez/",
        "/nodes/n1",
        "/docs/nothing-here.js",
        "/docs/../nodes",
    ] {
        gateway.get(path).problem(404, "not_found").await;
    }
}

#[tokio::test]
async fn an_unknown_path_is_named_without_its_query() {
    let gateway = TestRouter::embedded().await;
    let response = gateway
        .put(&format!("/lock/a?lease_id={MINE}"))
        .problem(404, "not_found")
        .await;
    assert_eq!(
        response.str("detail"),
        "There is nothing at \"/lock/a\"; locks are at /locks/{key}, semaphores at /semaphores/{key}, health checks at /readyz and /livez, the documentation at /docs."
    );
}

#[tokio::test]
async fn a_refused_method_lists_the_allowed_ones() {
    let gateway = TestRouter::embedded().await;
    for (method, path, allow) in [
        (Method::PATCH, "/locks/a", "DELETE GET HEAD POST PUT"),
        (Method::OPTIONS, "/locks/a", "DELETE GET HEAD POST PUT"),
        (Method::PATCH, "/locks/", "DELETE GET HEAD POST PUT"),
        (Method::PATCH, "/locks", "DELETE GET HEAD POST PUT"),
        (Method::PATCH, "/semaphores/a", "DELETE GET HEAD POST PUT"),
        (Method::DELETE, "/nodes", "GET HEAD"),
        (Method::POST, "/livez", "GET HEAD"),
        (Method::TRACE, "/readyz", "GET HEAD"),
        (Method::PUT, "/metrics", "GET HEAD"),
        (Method::POST, "/openapi.json", "GET HEAD"),
        (Method::POST, "/docs/", "GET HEAD"),
    ] {
        let words =
            format!("{method} is not allowed here; the Allow header lists the allowed methods");
        let response = gateway
            .request(method, path)
            .problem(405, "method_not_allowed")
            .await;
        response.assert_detail(&words, path);
        let mut allowed: Vec<_> = response
            .header("Allow")
            .unwrap()
            .split(',')
            .map(str::trim)
            .collect();
        allowed.sort_unstable();
        assert_eq!(allowed.join(" "), allow, "{path}");
    }
}

#[tokio::test]
async fn problems_must_not_be_cached() {
    let gateway = TestRouter::embedded().await;
    for path in ["/nowhere", "/docs/nowhere", "/locks/.."] {
        assert_eq!(
            gateway.get(path).send().await.header("Cache-Control"),
            Some("no-store")
        );
    }
}

#[tokio::test]
async fn headers_must_be_ascii() {
    let gateway = TestRouter::embedded().await;
    let refused = [
        gateway
            .post("/locks/a")
            .header("Lease-Id", "größe-0123456789"),
        gateway.put("/locks/a").lease("größe-0123456789"),
        gateway.delete("/locks/a").lease("größe-0123456789"),
        gateway
            .delete("/locks/a")
            .lease(MINE)
            .header("Fencing-Token", b"\xff"),
    ];
    for request in refused {
        let shown = format!("{request:?}");
        request
            .problem(400, "invalid_request")
            .await
            .assert_detail("must be printable ASCII", &shown);
    }
}

#[tokio::test]
async fn unknown_headers_are_ignored() {
    let gateway = TestRouter::embedded().await;
    gateway
        .post("/locks/a")
        .header("User-Agent", "größe")
        .header("X-Request-Id", b"\xff\xfe")
        .ok()
        .await;
}

#[tokio::test]
async fn a_form_of_another_origin_is_refused() {
    let gateway = TestRouter::embedded().await;
    let submit = |origin: &str| {
        gateway
            .post("/locks/a")
            .header("Origin", origin)
            .form("ttl=5m")
    };
    submit("http://evil.example")
        .problem(403, "cross_origin")
        .await;
    assert_eq!(gateway.get("/locks/a").ok().await["state"], "free");
    submit("http://localhost").ok().await;
}
