//! The OpenAPI document and Swagger UI.

use axum::http::Method;
use serde_json::Value;

use crate::support::{TestRouter, assert_contains};

const COMMITTED: &str = include_str!("../../../openapi/openapi.json");

fn document() -> Value {
    serde_json::from_str(COMMITTED).unwrap()
}

#[test]
fn the_committed_document_is_the_generated_one() {
    let generated = redlockd::http::openapi().to_pretty_json().unwrap() + "\n";
    assert!(
        generated == COMMITTED,
        "openapi/openapi.json is old; make it anew: cargo run -- openapi > openapi/openapi.json"
    );
}

#[tokio::test]
async fn the_served_document_is_the_committed_one() {
    let gateway = TestRouter::embedded().await;
    assert_eq!(gateway.get("/openapi.json").ok().await.json, document());
}

#[tokio::test]
async fn every_operation_responds_as_documented() {
    let gateway = TestRouter::embedded().await;
    for (path, operations) in document()["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let method: Method = method.to_uppercase().parse().unwrap();
            let response = gateway
                .request(method, &path.replace("{key}", "orders/42"))
                .send()
                .await;
            let promised = &operation["responses"][response.status.to_string()];
            let content = response
                .header("Content-Type")
                .unwrap()
                .split(';')
                .next()
                .unwrap();
            assert!(
                promised["content"][content].is_object(),
                "{path}: {} {content}: {}",
                response.status,
                response.text
            );
        }
    }
}

#[test]
fn the_openapi_document_lists_every_limit() {
    for path in ["/locks/{key}", "/locks", "/semaphores/{key}"] {
        let described =
            document()["paths"][path]["post"]["responses"]["429"]["description"].to_string();
        assert!(
            ["too_many_waiters", "too_many_holders", "rate_limited"]
                .iter()
                .all(|code| described.contains(code)),
            "{path}: {described}"
        );
    }
}

/// Swagger UI sends the examples of query parameters together with the example body. Only the keys
/// of a set have an example in the query, because a release has no body and the example body of an
/// extend has no keys.
#[test]
fn only_keys_have_an_example_in_the_query() {
    for (path, operations) in document()["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            for parameter in operation["parameters"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|parameter| parameter["in"] == "query" && parameter["name"] != "key")
            {
                assert!(
                    parameter["example"].is_null() && parameter["schema"]["example"].is_null(),
                    "{method} {path}: {parameter}"
                );
            }
        }
    }
}

/// Returns the URLs in the `src` and `href` attributes of an HTML page.
fn sources(html: &str) -> Vec<&str> {
    let after = |attribute| {
        html.split(attribute)
            .skip(1)
            .map(|rest| rest.split('"').next().unwrap())
    };
    after("src=\"").chain(after("href=\"")).collect()
}

#[tokio::test]
async fn the_documentation_loads_nothing_from_other_hosts() {
    let gateway = TestRouter::embedded().await;
    assert_eq!(
        gateway.get("/docs").send().await.header("Location"),
        Some("docs/")
    );
    let page = gateway.get("/docs/").ok().await;
    assert_eq!(page.header("Content-Type"), Some("text/html"));
    assert!(sources(&page.text).len() >= 5, "{}", page.text);
    for source in sources(&page.text) {
        assert!(!source.contains("//"), "{source} is elsewhere");
        gateway
            .get(&format!("/docs/{}", source.trim_start_matches("./")))
            .ok()
            .await;
    }
    let initializer = gateway.get("/docs/swagger-initializer.js").ok().await.text;
    assert_contains(&initializer, "fetch('openapi.json')");
    assert!(!initializer.contains("http"), "{initializer}");
    assert!(
        initializer.contains("validatorUrl: null"),
        "the validator is on another host: {initializer}"
    );
}

#[tokio::test]
async fn swagger_ui_has_a_viewport_for_phones() {
    let gateway = TestRouter::embedded().await;
    for path in ["/docs/", "/docs/index.html"] {
        let page = gateway.get(path).ok().await;
        assert_contains(&page.text, "<meta name=\"viewport\"");
    }
}

#[tokio::test]
async fn the_type_of_a_problem_links_to_its_documentation() {
    let gateway = TestRouter::embedded().await;
    let problem = gateway
        .get("/locks/..")
        .problem(400, "invalid_request")
        .await;
    let (page, section) = problem.str("type").split_once('#').unwrap();
    let page = gateway.get(page).ok().await.text;
    assert!(page.contains(&format!("id=\"{section}\"")), "{page}");
}

#[tokio::test]
async fn the_document_is_served_in_version_3_0_too() {
    let gateway = TestRouter::embedded().await;
    let older = gateway.get("/openapi-3.0.json").ok().await.json;
    assert_eq!(older["openapi"], "3.0.3");
    for part in ["paths", "components"] {
        let names = |document: &Value| {
            document[part]
                .as_object()
                .unwrap()
                .keys()
                .cloned()
                .collect::<Vec<_>>()
        };
        assert_eq!(names(&older), names(&document()));
    }
}
