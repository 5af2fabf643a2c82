//! Compatibility of the HTTP API: each request that a released OpenAPI document describes is sent
//! to its version and to the current one.
//!
//! Responses may gain fields, but must not lose any.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use super::assert_nothing_removed;
use crate::support::{FORCE_ANY, Gateway, Version, run};

const LEASE: &str = "a-lease-that-the-caller-chose";

/// A request with its required options and at most one additional option.
#[derive(Debug)]
struct Request {
    method: String,
    path: String,
    /// The location of the option: `query`, `header` or `body`.
    place: &'static str,
    option: String,
}

impl Request {
    /// Returns a request for each operation, and one for each of its options in each location that
    /// the document lists.
    fn all(document: &Value) -> Vec<Self> {
        let mut requests = Vec::new();
        for (path, methods) in members(&document["paths"]) {
            for (method, operation) in members(methods) {
                let mut add = |place, option: &str| {
                    requests.push(Self {
                        method: method.to_uppercase(),
                        path: path.clone(),
                        place,
                        option: option.to_owned(),
                    });
                };
                add("query", "");
                for place in ["query", "header"] {
                    let options = operation["parameters"].as_array().into_iter().flatten();
                    for option in options.filter(|option| option["in"] == place) {
                        add(place, option["name"].as_str().unwrap());
                    }
                }
                let body = &operation["requestBody"]["content"]["application/json"]["schema"];
                let schemas = body["oneOf"].as_array().into_iter().flatten().chain([body]);
                for schema in schemas.filter_map(|schema| schema["$ref"].as_str()) {
                    let schema = document.pointer(schema.trim_start_matches('#')).unwrap();
                    members(&schema["properties"]).for_each(|(option, _)| add("body", option));
                }
            }
        }
        requests
    }

    /// Sends the request. The locks are held before an extension or a release, and free afterwards.
    fn send(&self, gateway: &Gateway) -> (u16, Value) {
        let is_semaphore = self.path.starts_with("/semaphores");
        let limit = if is_semaphore { "&limit=3" } else { "" };
        let path = self.path.replace("{key}", "orders/7");
        let keys = if self.path == "/locks" && self.method != "GET" {
            "key=orders/7&key=orders/8"
        } else {
            ""
        };
        let changes_lease = ["PUT", "DELETE"].contains(&&*self.method);
        let mut query = vec![];
        if changes_lease {
            let lease = gateway
                .post(&format!("{path}?ttl=3s&lease_id={LEASE}{limit}&{keys}"))
                .ok();
            if ["force", "reason", "ask_first", "exact"].contains(&&*self.option) {
                query.push(format!("fencing_token={}", lease.u64("fencing_token")));
            }
        }
        let mut headers = vec![];
        let mut body = json!({});
        let needs = |option: &str| {
            self.option != option && !(option == "lease_id" && self.option == "Lease-Id")
        };
        if !keys.is_empty() && needs("key") && needs("keys") {
            query.push(keys.to_owned());
        }
        if is_semaphore && self.method == "POST" && needs("limit") {
            query.push("limit=3".to_owned());
        }
        if changes_lease && needs("lease_id") && needs("force") {
            headers.push(("Lease-Id", LEASE));
        }
        if ["reason", "ask_first", "exact"].contains(&&*self.option) {
            headers.clear();
            query.push("force=true".to_owned());
        }
        if ["force", "ask_first", "exact"].contains(&&*self.option) {
            query.push("reason=test".to_owned());
        }
        match (self.place, &*self.option) {
            (_, "") => {}
            ("query", "key") => query.push(keys.to_owned()),
            ("query", "metadata") => query.push("metadata[job]=7".to_owned()),
            ("query", option) => query.push(format!("{option}={}", value_of(option))),
            ("header", option) => headers.push((option, value_of(option))),
            (_, "keys") => body["keys"] = json!(["orders/7", "orders/8"]),
            (_, "metadata") => body["metadata"] = json!({"job": "7"}),
            (_, option) => body[option] = value_of(option).into(),
        }
        let body = if self.place == "body" {
            body.to_string()
        } else {
            String::new()
        };
        let target = format!("{path}?{}", query.join("&"));
        let answer = gateway
            .client()
            .request_with(&self.method, &target, &headers, &body)
            .unwrap();
        for key in ["orders/7", "orders/8"] {
            let family = if is_semaphore { "semaphores" } else { "locks" };
            gateway
                .request(
                    "DELETE",
                    &format!("/{family}/{key}?{FORCE_ANY}&reason=test"),
                    &[],
                )
                .ok();
        }
        (answer.status, answer.json)
    }
}

/// Returns a value that every version accepts.
fn value_of(option: &str) -> &'static str {
    match option {
        "ttl" | "max_lifetime" => "30s",
        "wait" | "lock_delay" | "min_hold" => "1s",
        "owner" => "tester",
        "lease_id" | "Lease-Id" => LEASE,
        "mode" => "shared",
        "limit" => "3",
        "force" | "ask_first" | "exact" => "true",
        "reason" => "test",
        // Tokens are timestamps, and a release with an older one than the lease's is refused.
        "fencing_token" | "Fencing-Token" => "9000000000000000",
        "prefix" => "orders/",
        "Prefer" => "wait=1",
        // Only an earlier response has a valid cursor, so this request must be refused.
        "cursor" => "none",
        other => panic!("the released document has an option without a value here: {other}"),
    }
}

/// Adds to `gone` each field of `before` that `now` lacks, or has with another type.
fn compare(before: &Value, now: &Value, name: &str, gone: &mut Vec<String>) {
    match (before, now) {
        (Value::Object(fields), Value::Object(_)) => {
            for (field, before) in fields {
                compare(before, &now[field], &format!("{name}.{field}"), gone);
            }
        }
        (Value::Array(before), Value::Array(now)) if !before.is_empty() && !now.is_empty() => {
            compare(&before[0], &now[0], &format!("{name}[]"), gone);
        }
        _ if before.is_null() || std::mem::discriminant(before) == std::mem::discriminant(now) => {}
        _ => gone.push(format!("{name}: {before}, now {now}")),
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns the error codes that the reference documents.
fn codes(version: Version) -> BTreeSet<String> {
    let page = version.read("docs/reference/errors.md");
    let headings = page.lines().filter_map(|line| line.strip_prefix("## "));
    headings.map(str::to_owned).collect()
}

for_each_release!(every_documented_request_gets_a_compatible_response);
fn every_documented_request_gets_a_compatible_response(release: Version) {
    let released = run(release.redlockd(Path::new("/")).arg("openapi")).ok();
    let document = serde_json::from_str(&released).unwrap();
    let gateways =
        [release, Version::Current].map(|version| Gateway::start_version(version, &[], &[]));
    let requests = Request::all(&document);
    assert!(requests.len() > 60, "{} requests", requests.len());
    let mut gone = Vec::new();
    for request in &requests {
        let [(status, before), (present, now)] =
            gateways.each_ref().map(|gateway| request.send(gateway));
        let expected = if request.option == "cursor" { 400 } else { 200 };
        if [status, present] != [expected; 2] {
            gone.push(format!(
                "{request:?}: {status} {before}, now {present} {now}"
            ));
        }
        compare(&before, &now, &format!("{request:?}"), &mut gone);
    }
    assert!(gone.is_empty(), "gone or different: {gone:#?}");
}

for_each_release!(no_error_code_was_removed);
fn no_error_code_was_removed(release: Version) {
    assert_nothing_removed(&codes(release), &codes(Version::Current));
}

for_each_release!(the_web_ui_and_the_documentation_keep_their_paths);
fn the_web_ui_and_the_documentation_keep_their_paths(release: Version) {
    let [released, present] = [release, Version::Current].map(|version| {
        let gateway = Gateway::start_version(version, &[], &[]);
        let pages = ["/", "/try", "/docs", "/docs/errors", "/openapi.json"];
        pages.map(|path| (path, gateway.get(path).status))
    });
    assert_eq!(released, present);
}
