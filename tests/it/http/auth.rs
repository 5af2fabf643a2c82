//! Authorization: which operations each caller may use, and under which prefix.

use axum::http::Method;
use redlockd::auth::{TokenDigest, token_entry};
use redlockd::protocol::OwnerLabel;

use crate::support::{HttpResponse, TestRouter, assert_contains};

/// The configured callers and their permissions. A caller's name is also its API token.
const TOKENS_FILE: [(&str, &[&str]); 6] = [
    ("worker", &["*:orders/"]),
    ("reader", &["inspect,list:orders/"]),
    ("acquirer", &["acquire:orders/", "release:"]),
    ("client", &["*:"]),
    ("operator", &["admin"]),
    ("forcer", &["force:orders/"]),
];

async fn gateway() -> TestRouter {
    let entries = TOKENS_FILE.iter().map(|(name, allow)| {
        let allow: Vec<String> = allow.iter().map(|grant| (*grant).to_owned()).collect();
        token_entry(
            &OwnerLabel::new(name).unwrap(),
            &TokenDigest::of(name),
            &allow,
        )
    });
    TestRouter::with_tokens(&entries.collect::<String>()).await
}

async fn request_as(
    gateway: &TestRouter,
    caller: &str,
    method: Method,
    path: &str,
) -> HttpResponse {
    let request = gateway.request(method, path);
    if caller.is_empty() {
        request.send().await
    } else {
        request
            .header("Authorization", format!("Bearer {caller}"))
            .send()
            .await
    }
}

const OWN_LEASE: &str = "?lease_id=0123456789abcdef";

/// Requests and the callers that may send them.
#[rustfmt::skip]
const TABLE: [(Method, &str, &[&str]); 25] = [
    (Method::POST, "/locks/orders/1", &["worker", "acquirer", "client"]),
    (Method::POST, "/locks/orders", &["client"]),
    (Method::POST, "/locks/other/1", &["client"]),
    (Method::PUT, "/locks/orders/1", &["worker", "client"]),
    (Method::PUT, "/locks/other/1", &["client"]),
    (Method::DELETE, "/locks/orders/1", &["worker", "acquirer", "client"]),
    (Method::DELETE, "/locks/other/1", &["acquirer", "client"]),
    (Method::DELETE, "/locks/orders/1?force=true&reason=test", &["forcer"]),
    (Method::DELETE, "/locks/other/1?force=true&reason=test", &[]),
    (Method::GET, "/locks/orders/1", &["worker", "reader", "client"]),
    (Method::GET, "/locks/other/1", &["client"]),
    (Method::HEAD, "/locks/other/1", &["client"]),
    (Method::GET, "/locks?prefix=orders/", &["worker", "reader", "client"]),
    (Method::GET, "/locks?prefix=orders/4", &["worker", "reader", "client"]),
    (Method::GET, "/locks?prefix=orders", &["client"]),
    (Method::GET, "/locks", &["client"]),
    (Method::POST, "/semaphores/orders/1?limit=9", &["worker", "acquirer", "client"]),
    (Method::POST, "/semaphores/other/1?limit=9", &["client"]),
    (Method::PUT, "/semaphores/other/1", &["client"]),
    (Method::DELETE, "/semaphores/other/1", &["acquirer", "client"]),
    (Method::GET, "/semaphores/orders/1", &["worker", "reader", "client"]),
    (Method::GET, "/semaphores/other/1", &["client"]),
    (Method::GET, "/nodes", &["operator"]),
    (Method::GET, "/metrics", &["operator"]),
    (Method::GET, "/readyz", &["", "stranger", "worker", "reader", "acquirer", "client", "operator", "forcer"]),
];

#[tokio::test]
async fn callers_may_do_only_what_they_are_granted() {
    let gateway = gateway().await;
    let callers = ["", "stranger"]
        .into_iter()
        .chain(TOKENS_FILE.map(|(name, _)| name));
    for (caller, (method, path, allowed)) in
        callers.flat_map(|caller| TABLE.iter().map(move |row| (caller, row)))
    {
        let is_about_a_lease =
            [Method::PUT, Method::DELETE].contains(method) && !path.contains('?');
        let target = format!("{path}{}", if is_about_a_lease { OWN_LEASE } else { "" });
        let response = request_as(&gateway, caller, method.clone(), &target).await;
        let expected = match caller {
            _ if allowed.contains(&caller) => None,
            "" | "stranger" => Some((401, "unauthorized")),
            _ => Some((403, "forbidden")),
        };
        let refused = Some(response.status).filter(|status| [401, 403].contains(status));
        assert_eq!(
            refused,
            expected.map(|(status, _)| status),
            "{caller} {method} {path}: {}",
            response.text
        );
        if let (Some((status, code)), true) = (expected, *method != Method::HEAD) {
            response.assert_problem(status, code);
        }
        assert_eq!(
            response.header("WWW-Authenticate").is_some(),
            refused == Some(401),
            "{caller} {method} {path}"
        );
    }
    let counted = request_as(&gateway, "operator", Method::GET, "/metrics")
        .await
        .text;
    // 24 rows need a credential.
    assert_contains(
        &counted,
        "redlockd_auth_refusals_total{reason=\"no_credential\"} 24\n",
    );
    assert_contains(
        &counted,
        "redlockd_auth_refusals_total{reason=\"unknown_credential\"} 24\n",
    );
}

#[tokio::test]
async fn a_request_must_have_exactly_one_bearer_token() {
    let gateway = gateway().await;
    let with = |values: &[&str]| {
        values
            .iter()
            .fold(gateway.post("/locks/a"), |request, value| {
                request.header("Authorization", value)
            })
    };
    for right in ["Bearer client", "bearer client", "BEARER  client "] {
        assert!(
            [200, 423].contains(&with(&[right]).send().await.status),
            "{right}"
        );
    }
    for wrong in [
        "Bearer",
        "Bearer ",
        "Bearer: client",
        "Basic client",
        "client",
        "Bearer client x",
        "Bearer Client",
        "Bearer \u{e9}",
    ] {
        with(&[wrong]).problem(401, "unauthorized").await;
    }
    with(&["Bearer client", "Bearer client"])
        .problem(401, "unauthorized")
        .await;
    gateway
        .post("/locks/a?token=client")
        .problem(401, "unauthorized")
        .await;
}

#[tokio::test]
async fn the_name_of_the_caller_is_the_default_owner() {
    let gateway = gateway().await;
    assert_eq!(
        request_as(&gateway, "worker", Method::POST, "/locks/orders/1")
            .await
            .str("owner"),
        "worker"
    );
    assert_eq!(
        request_as(&gateway, "worker", Method::POST, "/locks/orders/2?owner=me")
            .await
            .str("owner"),
        "me"
    );
    let held = request_as(&gateway, "client", Method::POST, "/locks/orders/1").await;
    held.assert_problem(423, "locked");
    assert_eq!(held["holder"]["owner"], "worker");
}

#[tokio::test]
async fn a_list_shows_only_locks_that_the_caller_may_inspect() {
    let gateway = gateway().await;
    for lock in ["orders/1", "orders/2", "other/1"] {
        assert_eq!(
            request_as(&gateway, "client", Method::POST, &format!("/locks/{lock}"))
                .await
                .status,
            200
        );
    }
    for (caller, path, seen) in [
        ("reader", "/locks?prefix=orders/", 2),
        ("client", "/locks", 3),
    ] {
        let listed = request_as(&gateway, caller, Method::GET, path).await;
        assert_eq!(
            listed["locks"].as_array().unwrap().len(),
            seen,
            "{caller}: {}",
            listed.text
        );
    }
    // The response must not reveal the number of locks, or a key through its cursor.
    for query in [
        "",
        "?limit=1",
        "?prefix=other/",
        "?prefix=other/&limit=1",
        "?limit=1&cursor=0.0.other/0",
    ] {
        let refused = request_as(&gateway, "reader", Method::GET, &format!("/locks{query}")).await;
        refused.assert_problem(403, "forbidden");
        assert!(!refused.text.contains("other/1"), "{}", refused.text);
    }
}

#[tokio::test]
async fn a_set_needs_permission_for_each_of_its_locks() {
    let gateway = gateway().await;
    let set = |caller: &'static str, keys: &'static str| {
        let body = format!(r#"{{"keys":{keys},"lease_id":"a-lease-of-a-set"}}"#);
        gateway
            .post("/locks")
            .header("Authorization", format!("Bearer {caller}"))
            .json(&body)
    };
    set("worker", r#"["orders/1","other/1"]"#)
        .problem(403, "forbidden")
        .await
        .assert_detail("\"other/1\"", "the one that is not granted");
    assert_eq!(
        request_as(&gateway, "client", Method::GET, "/locks/orders/1").await["state"],
        "free"
    );
    set("worker", r#"["orders/1","orders/2"]"#).ok().await;
    for (caller, method, status) in [
        ("reader", Method::PUT, 403),
        ("", Method::PUT, 401),
        ("acquirer", Method::PUT, 403),
        ("worker", Method::PUT, 200),
    ] {
        assert_eq!(
            request_as(
                &gateway,
                caller,
                method.clone(),
                "/locks?key=orders/1&key=orders/2&lease_id=a-lease-of-a-set"
            )
            .await
            .status,
            status,
            "{caller} {method}"
        );
    }
    assert_eq!(
        request_as(
            &gateway,
            "reader",
            Method::DELETE,
            "/locks?key=orders/1&key=orders/2&lease_id=a-lease-of-a-set"
        )
        .await
        .status,
        403
    );
    assert_eq!(
        request_as(
            &gateway,
            "acquirer",
            Method::DELETE,
            "/locks?key=orders/1&key=orders/2&lease_id=a-lease-of-a-set"
        )
        .await
        .status,
        200
    );
    // After the release the gateway does not know which locks the set had.
    for (caller, method, status) in [
        ("reader", Method::DELETE, 403),
        ("acquirer", Method::DELETE, 200),
        ("acquirer", Method::PUT, 403),
        ("worker", Method::PUT, 410),
    ] {
        assert_eq!(
            request_as(
                &gateway,
                caller,
                method.clone(),
                "/locks?key=orders/1&key=orders/2&lease_id=a-lease-of-a-set"
            )
            .await
            .status,
            status,
            "{caller} {method}"
        );
    }
}

#[tokio::test]
async fn a_forbidden_request_changes_nothing() {
    let gateway = gateway().await;
    let lease = request_as(&gateway, "client", Method::POST, "/locks/other/1")
        .await
        .str("lease_id")
        .to_owned();
    // The lease id is right, but the caller may not use it.
    for (caller, method, status) in [
        ("worker", Method::DELETE, 403),
        ("worker", Method::PUT, 403),
        ("", Method::DELETE, 401),
    ] {
        assert_eq!(
            request_as(
                &gateway,
                caller,
                method,
                &format!("/locks/other/1?lease_id={lease}")
            )
            .await
            .status,
            status
        );
    }
    assert_eq!(
        request_as(&gateway, "client", Method::GET, "/locks/other/1").await["state"],
        "held"
    );
}

/// If the header were ignored, the client certificate would apply, which may allow more than the
/// token.
#[tokio::test]
async fn a_malformed_authorization_header_is_an_error() {
    let gateway = gateway().await;
    let send = async |value: &str| {
        let request = gateway.request(Method::POST, "/locks/orders/1");
        request.header("Authorization", value).send().await
    };
    for value in [
        "worker",
        "Token worker",
        "Bearer: worker",
        "Bearer Bearer worker",
        "Bearer",
        "\"Bearer worker\"",
        // A redlockd API token in Basic authentication.
        "Basic cmxrXzE6",
    ] {
        let refused = send(value).await;
        refused.assert_problem(401, "unauthorized");
        assert_contains(
            refused.str("detail"),
            "The Authorization header cannot be read",
        );
    }
    let refused = send("Basic dXNlcjpwYXNzd29yZA==").await;
    assert_contains(refused.str("detail"), "requires authentication");
    send("bearer\tworker").await.ok();
}

#[tokio::test]
async fn only_a_caller_that_may_force_a_lock_is_told_the_missing_token() {
    let gateway = gateway().await;
    for (key, may_force) in [("orders/1", true), ("other/1", false)] {
        let path = format!("/locks/{key}");
        let grant = request_as(&gateway, "client", Method::POST, &path).await;
        let (token, target) = (grant.u64("fencing_token"), path + "?force=true&reason=a");
        for caller in ["", "acquirer", "operator", "forcer"] {
            let refusal = request_as(&gateway, caller, Method::DELETE, &target).await;
            let is_told = refusal.text.contains(&token.to_string());
            assert_eq!(
                is_told,
                may_force && caller == "forcer",
                "{caller}: {refusal:?}"
            );
        }
    }
}
