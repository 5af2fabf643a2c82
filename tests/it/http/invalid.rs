//! Invalid input: the response names the invalid value and what is allowed, and nothing changes.

use axum::body::Body;
use axum::http::Method;
use bytes::Bytes;
use futures_util::stream;
use serde_json::json;

use crate::support::{TestRequest, TestRouter};

const MINE: &str = "a-lease-id-of-mine";

/// Parses a table of test cases. Each line has the argument for `request`, then `=>`, then a
/// substring of the expected problem detail.
fn cases<'a, 'g>(
    table: &'a str,
    request: impl Fn(&str) -> TestRequest<'g>,
) -> impl Iterator<Item = (TestRequest<'g>, &'a str)> {
    let rows = table
        .trim()
        .lines()
        .map(|row| row.split_once("=>").unwrap());
    rows.map(move |(value, words)| (request(value.trim()), words.trim()))
}

/// Checks that each request fails with the expected problem detail and leaves no lock behind.
async fn assert_refused(
    gateway: &TestRouter,
    status: u16,
    code: &str,
    table: impl IntoIterator<Item = (TestRequest<'_>, &str)>,
) {
    for (request, words) in table {
        let shown = format!("{request:?}");
        let problem = request.problem(status, code).await;
        problem.assert_detail(words, &shown);
        let locks = &gateway.get("/locks").ok().await["locks"];
        assert_eq!(*locks, json!([]), "{shown} left a lock");
    }
}

async fn assert_invalid(
    gateway: &TestRouter,
    table: impl IntoIterator<Item = (TestRequest<'_>, &str)>,
) {
    assert_refused(gateway, 400, "invalid_request", table).await;
}

#[tokio::test]
async fn invalid_options_of_acquire_are_named() {
    let gateway = TestRouter::with_default_ttls().await;
    let query = |query: &str| gateway.post(&format!("/locks/a?{query}"));
    let table = r#"
        ttl=99ms                          => ttl: 99ms is not allowed; a ttl is 100ms to 5m
        ttl=1h                            => ttl: 1h is not allowed; a ttl is 100ms to 5m, in whole milliseconds. For longer work, keep extending the lease. redlockd lock --ttl 5m does that while its command runs, but nothing renews a lease after --keep
        ttl=0s                            => ttl: 0s is not allowed; a ttl is 100ms to 5m
        ttl=300001ms                      => ttl: 5m1ms is not allowed; a ttl is 100ms to 5m
        ttl=200500us                      => ttl: "200500us" is not a duration
        ttl=s                             => ttl: "s" is not a duration
        ttl=soon                          => ttl: "soon" is not a duration; write numbers with units, such as 500ms, 30s or 1m30s
        ttl=30                            => ttl: "30" is not a duration
        ttl=-30s                          => ttl: "-30s" is not a duration
        ttl=                              => ttl: "" is not a duration
        ttl                               => ttl: "" is not a duration
        ttl=99999999999999999999s         => ttl: "99999999999999999999s" is not a duration
        owner=                            => owner: an owner has 1 to 128 bytes, this one has 0
        owner=a%0Ab                       => owner: an owner must not contain control characters; U+000A is one
        lease_id=                         => lease_id: a lease id has 16 to 64 characters, this one has 0
        lease_id=0123456789abcde+fgh      => lease_id: a lease id is made of A-Z a-z 0-9 - _ only; character 16 is something else
        lease_id=0123456789abcde%C3%B6fgh => lease_id: a lease id is made of A-Z a-z 0-9 - _ only; character 16
        metadata=x                        => metadata: it must be an object of strings, such as {"job":"42"}
        metadata[job]=1&metadata[job]=2   => metadata[job] is given twice
        metadata[a%20b]=1                 => metadata: "a b" is not allowed as a name; a name has 1 to 64 letters, digits
        metadata[job]=a%0Ab               => metadata: job must not contain control characters; U+000A is one
        owner[job]=1                      => owner: invalid type: map, expected a string
        nosuch[job]=1                     => "nosuch" is not an option here; allowed: ttl
        nosuch=1                          => "nosuch" is not an option here; allowed: ttl
        TTL=30s                           => "TTL" is not an option here; allowed: ttl
        =30s                              => "" is not an option here; allowed: ttl
        owner=%zz                         => query: a % must be followed by two hexadecimal digits
        owner=a%2                         => query: a % must be followed by two hexadecimal digits
        owner=%ff                         => query: the percent-encoded bytes are not UTF-8
        %ff=a                             => query: the percent-encoded bytes are not UTF-8
    "#;
    assert_invalid(&gateway, cases(table, query)).await;
    let long = |name, length| query(&format!("{name}={}", "x".repeat(length)));
    let table = [
        (
            long("owner", 129),
            "an owner has 1 to 128 bytes, this one has 129",
        ),
        (
            long("lease_id", 15),
            "a lease id has 16 to 64 characters, this one has 15",
        ),
        (
            long("lease_id", 65),
            "a lease id has 16 to 64 characters, this one has 65",
        ),
        (
            query("").lease("short"),
            "a lease id has 16 to 64 characters, this one has 5",
        ),
    ];
    assert_invalid(&gateway, table).await;
}

#[tokio::test]
async fn an_option_that_is_given_twice_is_named() {
    let gateway = TestRouter::embedded().await;
    let query = |query: &str| gateway.post(&format!("/locks/a?{query}"));
    let id_in_query = || query(&format!("lease_id={MINE}"));
    let id_in_body = json!({ "lease_id": MINE }).to_string();
    let table = [
        (
            query("ttl=30s&ttl=30s"),
            "ttl is given twice; give it once, in the query, the body or a header",
        ),
        (
            query("ttl=30s").json(r#"{"ttl":"30s"}"#),
            "ttl is given twice",
        ),
        (query("ttl=30s").form("ttl=30s"), "ttl is given twice"),
        (
            query("").json(r#"{"ttl":"30s","ttl":"30s"}"#),
            "ttl is given twice",
        ),
        (query("owner=a&owner=b"), "owner is given twice"),
        (
            query("owner=a").json(r#"{"owner":"b"}"#),
            "owner is given twice",
        ),
        (id_in_query().json(&id_in_body), "lease_id is given twice"),
        (id_in_query().lease(MINE), "lease_id is given twice"),
        (
            query("").lease(MINE).json(&id_in_body),
            "lease_id is given twice",
        ),
        (
            query("").lease(MINE).lease(MINE),
            "lease-id is given twice; give it once",
        ),
    ];
    assert_invalid(&gateway, table).await;
}

#[tokio::test]
async fn a_wait_is_checked_in_query_body_and_header() {
    let gateway = TestRouter::embedded().await;
    let post = || gateway.post("/locks/a");
    let query = |query: &str| gateway.post(&format!("/locks/a?{query}"));
    let table = r#"
        wait=10         => wait: "10" is not a duration
        wait=-1s        => wait: "-1s" is not a duration
        wait=           => wait: "" is not a duration
        wait=1s&wait=1s => wait is given twice
    "#;
    assert_invalid(&gateway, cases(table, query)).await;
    let table = r#"
        wait                       => the header prefer: wait="" is not allowed; write whole seconds
        respond-async, Wait = soon => the header prefer: wait="soon" is not allowed
        wait=x, x=größe            => the header prefer: wait="x" is not allowed
    "#;
    assert_invalid(
        &gateway,
        cases(table, |value| post().header("Prefer", value)),
    )
    .await;
    let two_headers = post()
        .header("Prefer", "respond-async")
        .header("Prefer", "wait=99999999999");
    let table = [
        (
            post().json(r#"{"wait":10}"#),
            "wait: it must be a string in the body, not a number",
        ),
        (
            query("wait=10s").header("Prefer", "wait=10"),
            "wait is given twice",
        ),
        (
            two_headers,
            "the header prefer: wait=\"99999999999\" is not allowed",
        ),
    ];
    assert_invalid(&gateway, table).await;
}

#[tokio::test]
async fn unknown_preferences_are_ignored() {
    let gateway = TestRouter::embedded().await;
    gateway
        .post("/locks/a")
        .header("Prefer", "return=minimal, await=1, größe")
        .ok()
        .await;
}

#[tokio::test]
async fn a_body_must_be_an_object_of_strings() {
    let gateway = TestRouter::with_default_ttls().await;
    let json = |text: &str| gateway.post("/locks/a").json(text);
    let table = r#"
        ttl=30s              => body: it is not JSON, see line 1 column
        {} {}                => body: it is not JSON, see line 1 column 4
        []                   => body: it must be a JSON object, such as {"ttl":"30s"}
        "30s"                => body: it must be a JSON object
        {"ttl":30}           => ttl: it must be a string in the body, not a number; write it with a unit, such as "30s"
        {"owner":["a"]}      => owner: invalid type: sequence, expected a string
        {"nosuch":1}         => "nosuch" is not an option here
        {"lease_id":{}}      => lease_id: invalid type: map, expected a string
        {"ttl":"99ms"}       => ttl: 99ms is not allowed; a ttl is 100ms to 5m
        {"owner":""}         => owner: an owner has 1 to 128 bytes, this one has 0
        {"lease_id":"short"} => lease_id: a lease id has 16 to 64 characters, this one has 5
        {"nosuch":"1"}       => "nosuch" is not an option here; allowed: ttl
    "#;
    assert_invalid(&gateway, cases(table, json)).await;
    let not_utf8 = json("").body(&b"{\"owner\":\"\xff\"}"[..]);
    let table = [
        (json("{\n"), "body: it is not JSON, see line 2 column"),
        (not_utf8, "body: it is not UTF-8"),
        (
            gateway.post("/locks/a").body("[object Object]"),
            "JSON.stringify(options)",
        ),
    ];
    assert_invalid(&gateway, table).await;
}

#[tokio::test]
async fn a_body_above_32_kib_is_refused() {
    let gateway = TestRouter::embedded().await;
    let body = format!("{{}}{}", " ".repeat(32 * 1024 - 1));
    let lease = |method| gateway.request(method, "/locks/a").lease(MINE);
    let words = "The body is larger than 32768 bytes";
    let table = [
        (gateway.post("/locks/a").json(&body), words),
        (lease(Method::PUT).json(&body), words),
        (lease(Method::DELETE).json(&body), words),
        (gateway.get("/locks").json(&body), words),
    ];
    assert_refused(&gateway, 413, "body_too_large", table).await;
    gateway.post("/locks/a").json(&body[..32 * 1024]).ok().await;
}

#[tokio::test]
async fn an_incomplete_body_times_out() {
    let gateway = TestRouter::embedded().await;
    // A clock that is paused earlier would race ahead while the node's thread starts.
    tokio::time::pause();
    let stuck = Body::from_stream(stream::pending::<Result<Bytes, !>>());
    let response = gateway
        .post("/locks/a")
        .body(stuck)
        .problem(408, "body_timeout")
        .await;
    assert!(
        response
            .str("detail")
            .starts_with("The body was not complete after 10 s"),
        "{}",
        response.text
    );
}

#[tokio::test]
async fn an_invalid_key_is_refused_by_every_method() {
    let gateway = TestRouter::embedded().await;
    let table = r#"
                         => key: the key is empty; a key is 1 to 512 bytes
        .                => key: the key has the segment "."; segments between slashes must not be empty, "." or ".."
        ..               => key: the key has the segment ".."
        a/../b           => key: the key has the segment ".."
        a/%2E%2e         => key: the key has the segment ".."
        /                => key: the key has the segment ""
        /a               => key: the key has the segment ""
        a//b             => key: the key has the segment ""
        a%2F%2Fb         => key: the key has the segment ""
        a/               => key: the key has the segment ""
        a%2F             => key: the key has the segment ""
        a%00b            => key: the key contains the control character U+0000; control characters are not allowed
        a%0Ab            => key: the key contains the control character U+000A
        a%7F             => key: the key contains the control character U+007F
        a%C2%85b         => key: the key contains the control character U+0085
        a%               => key: a % must be followed by two hexadecimal digits; a % itself is written %25
        a%zz             => key: a % must be followed by two hexadecimal digits
        a%2              => key: a % must be followed by two hexadecimal digits
        %ff              => key: the percent-encoded bytes are not UTF-8
        a%C3             => key: the percent-encoded bytes are not UTF-8
        redlockd:fence:a => key: the key begins with "redlockd:", which is reserved for the gateway's own records
        redlockd%3Alock  => key: the key begins with "redlockd:"
    "#;
    let (long, long_in_utf8) = ("x".repeat(513), "%C3%B6".repeat(257));
    for method in [Method::POST, Method::PUT, Method::DELETE, Method::GET] {
        let key = |key: &str| {
            gateway
                .request(method.clone(), &format!("/locks/{key}"))
                .lease(MINE)
        };
        assert_invalid(&gateway, cases(table, key)).await;
        let table = [
            (
                key(&long),
                "key: the key has 513 bytes; a key is 1 to 512 bytes",
            ),
            (key(&long_in_utf8), "key: the key has 514 bytes"),
        ];
        assert_invalid(&gateway, table).await;
    }
}

#[tokio::test]
async fn invalid_options_of_list_are_named() {
    let gateway = TestRouter::embedded().await;
    let table = r#"
        limit=0                        => limit: "0" is not allowed; a limit is an integer from 1 to 1000
        limit=1001                     => limit: "1001" is not allowed
        limit=-1                       => limit: "-1" is not allowed
        limit=x                        => limit: "x" is not allowed
        limit=                         => limit: "" is not allowed
        limit=1.5                      => limit: "1.5" is not allowed
        limit=1&limit=1                => limit is given twice
        cursor=                        => cursor: this is not a valid cursor; send the next_cursor of the previous page, or none for the first
        cursor=x                       => cursor: this is not a valid cursor
        cursor=0.0                     => cursor: this is not a valid cursor
        cursor=1.0.                    => cursor: this is not a valid cursor
        cursor=0.1.                    => cursor: this is not a valid cursor
        cursor=0.18446744073709551615. => cursor: this is not a valid cursor
        prefix=%ff                     => query: the percent-encoded bytes are not UTF-8
        lease_id=a-lease-id-of-mine    => "lease_id" is not an option here; allowed: prefix, limit, cursor
    "#;
    let query = |query: &str| gateway.get(&format!("/locks?{query}"));
    assert_invalid(&gateway, cases(table, query)).await;
}

#[tokio::test]
async fn get_requests_refuse_options_of_other_methods() {
    let gateway = TestRouter::embedded().await;
    let table = [
        (
            gateway.get("/locks/a?ttl=30s"),
            "\"ttl\" is not an option here; allowed: wait",
        ),
        (
            gateway.get("/locks/a").json(r#"{"ttl":"30s"}"#),
            "\"ttl\" is not an option here; allowed: wait",
        ),
        (
            gateway.get("/nodes?ttl=30s"),
            "\"ttl\" is not an option here; allowed: nothing",
        ),
    ];
    assert_invalid(&gateway, table).await;
}

#[tokio::test]
async fn invalid_options_of_extend_and_release_change_nothing() {
    let gateway = TestRouter::with_default_ttls().await;
    let grant = gateway
        .post(&format!("/locks/a?ttl=4m&lease_id={MINE}"))
        .ok()
        .await;
    let put = |query: &str| gateway.put(&format!("/locks/a?{query}"));
    let delete = |query: &str| gateway.delete(&format!("/locks/a?{query}"));
    let with_token = |token: &str| delete("").lease(MINE).header("Fencing-Token", token);
    let extends = r#"
        ttl=99ms      => ttl: 99ms is not allowed; a ttl is 100ms to 5m
        ttl=6m        => ttl: 6m is not allowed; a ttl is 100ms to 5m
        ttl=soon      => ttl: "soon" is not a duration
        ttl=5m&ttl=5m => ttl is given twice
        owner=b       => "owner" is not an option here; allowed: ttl, lease_id
        wait=1        => wait: "1" is not a duration
    "#;
    let releases = r#"
        force=true                   => reason: force=true needs a reason for the log, of 1 to 256 bytes
        force=true&reason=           => reason: force=true needs a reason
        force=true&reason=a%0Ab      => reason: force=true needs a reason
        force=yes&reason=x           => force: "yes" is not allowed; write true or false
    "#;
    let releases_of_a_lease = r#"
        ttl=5m              => "ttl" is not an option here; allowed: lease_id
        force=true&reason=x => force: it releases the lock of another holder
        reason=x            => reason: allowed only with force=true
        ask_first=true      => ask_first: allowed only with force=true
    "#;
    let tokens = r#"
        9007199254740992 => fencing_token: "9007199254740992" is not a fencing token; a token is an integer from 1 to 9007199254740991
    "#;
    let missing =
        "lease_id is missing; send the lease id from the acquire response in the header Lease-Id";
    let short = "lease_id: a lease id has 16 to 64 characters, this one has 5";
    let mine = format!("lease_id={MINE}");
    let long_reason = format!("force=true&reason={}", "x".repeat(257));
    let others = [
        (put(""), missing),
        (delete(""), missing),
        (put("").lease("short"), short),
        (delete("").lease("short"), short),
        (put(&mine).lease(MINE), "lease_id is given twice"),
        (delete(&mine).lease(MINE), "lease_id is given twice"),
        (
            delete("").lease(MINE).lease(MINE),
            "the header lease-id is given twice",
        ),
        (
            with_token("1").header("Fencing-Token", "1"),
            "the header fencing-token is given twice",
        ),
        (
            delete("fencing_token=1")
                .lease(MINE)
                .header("Fencing-Token", "1"),
            "fencing_token is given twice",
        ),
        (delete(&long_reason), "reason: force=true needs a reason"),
    ];
    let requests = cases(extends, |query| put(query).lease(MINE))
        .chain(cases(releases, delete))
        .chain(cases(releases_of_a_lease, |query| {
            delete(query).lease(MINE)
        }))
        .chain(cases(tokens, with_token))
        .chain(others);
    for (request, words) in requests {
        let shown = format!("{request:?}");
        let problem = request.problem(400, "invalid_request").await;
        problem.assert_detail(words, &shown);
        let holder = &gateway.get("/locks/a").ok().await["holder"];
        assert_eq!(holder["fencing_token"], grant["fencing_token"], "{shown}");
        assert!(
            holder["expires_in_ms"].as_u64().unwrap() <= 240_000,
            "{shown}: {holder}"
        );
    }
}
