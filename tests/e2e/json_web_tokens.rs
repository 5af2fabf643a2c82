//! JSON Web Tokens. Their keys come from a file or a URL and change while the gateway runs.

use std::assert_matches;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use serde_json::{Value, json};

use crate::support::{
    Gateway, HttpResponse, SigningKey, eventually, finish, free_address, redlockd, wait_until,
};

const ISSUER: &str = "https://issuer.example";

pub fn signing_key(id: &'static str) -> SigningKey {
    SigningKey::new(id, Algorithm::ES256)
}

/// Returns a token for `name` that is valid for an hour and allows everything under `orders/`.
pub fn token_for(key: &SigningKey, name: &str) -> String {
    let now_s = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    key.token(&json!({"iss": ISSUER, "aud": "locks", "sub": name, "exp": now_s + 3600, "redlockd": ["*:orders/"]}))
}

pub fn start(jwks: &str, more: &[&str]) -> Gateway {
    let (jwks, issuer) = (format!("--jwks={jwks}"), format!("--jwt-issuer={ISSUER}"));
    Gateway::start(
        &[
            &[
                jwks.as_str(),
                &issuer,
                "--jwt-audience=locks",
                "--node-timeout=5s",
            ],
            more,
        ]
        .concat(),
    )
}

fn post(gateway: &Gateway, token: &str, target: &str) -> HttpResponse {
    gateway.request(
        "POST",
        target,
        &[("Authorization", &format!("Bearer {token}"))],
    )
}

fn write(path: &Path, text: &str) {
    let beside = path.with_extension("new");
    std::fs::write(&beside, text).unwrap();
    std::fs::rename(beside, path).unwrap();
}

#[test]
fn a_json_web_token_carries_name_and_grants_until_its_key_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("jwks.json");
    let (old, new) = (signing_key("old"), signing_key("new"));
    write(&file, &old.jwks());
    let digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"; // of abc
    let roster = format!("[[token]]\nname = \"olga\"\nsha256 = \"{digest}\"\nallow = [\"*:\"]\n");
    let gateway = start(file.to_str().unwrap(), &["--tokens", &roster]);
    let token = token_for(&old, "worker-7");
    let first = eventually("the keys are in force", || {
        Some(post(&gateway, &token, "/locks/orders/1")).filter(|response| response.status == 200)
    });
    assert_eq!(first.ok().str("owner"), "worker-7");
    post(&gateway, &token, "/locks/others/1").assert_problem(403, "forbidden");
    // API tokens from `--tokens` are valid as well.
    post(&gateway, "abc", "/locks/others/2").ok();
    let next = token_for(&new, "worker-8");
    post(&gateway, &next, "/locks/orders/5").assert_problem(401, "unauthorized");
    write(&file, &new.jwks());
    let status = post(&gateway, &next, "/locks/orders/5").status;
    assert_matches!(status, 200 | 503);
    let refused = eventually("the old key is gone", || {
        Some(post(&gateway, &token, "/locks/orders/2?ttl=100ms"))
            .filter(|response| response.status == 401)
    });
    refused.assert_problem(401, "unauthorized");
    refused.assert_detail("no key of the issuer", "a token of the old key");
    post(&gateway, &token_for(&new, "worker-8"), "/locks/orders/3").ok();
    write(&file, "{}");
    wait_until("it is logged", || {
        gateway.log().contains("cannot load the issuer's keys")
    });
    post(&gateway, &token_for(&new, "worker-8"), "/locks/orders/4").ok();
    assert!(!gateway.log().contains(&token), "{}", gateway.log());
}

#[test]
fn a_gateway_with_jwks_starts_with_an_empty_tokens_file() {
    let directory = tempfile::tempdir().unwrap();
    let [keys, tokens] = ["keys", "tokens"].map(|name| directory.path().join(name));
    let key = signing_key("1");
    write(&keys, &key.jwks());
    write(&tokens, "");
    let gateway = start(
        keys.to_str().unwrap(),
        &["--tokens-file", tokens.to_str().unwrap()],
    );
    post(&gateway, &token_for(&key, "worker"), "/locks/orders/1").ok();
    post(&gateway, "abc", "/locks/orders/2").assert_problem(401, "unauthorized");
}

/// Checks that a gateway with this key set accepts a token with each header, unless its claims were
/// replaced.
fn assert_verifies(key: &SigningKey, jwks: &str, headers: &[&str]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, jwks).unwrap();
    let gateway = start(file.path().to_str().unwrap(), &[]);
    wait_until("it has the keys", || gateway.get("/readyz").status == 200);
    let claims_of = |name| token_for(key, name).split('.').nth(1).unwrap().to_owned();
    let [claims, others] = ["worker-7", "worker-8"].map(claims_of);
    for (number, header) in headers.iter().enumerate() {
        let (token, target) = (key.sign(header, &claims), format!("/locks/orders/{number}"));
        let forged = post(&gateway, &token.replace(&claims, &others), &target);
        forged.assert_detail("its signature is wrong", header);
        assert_eq!(post(&gateway, &token, &target).status, 200, "{header}");
    }
}

#[test]
fn an_ed25519_signature_is_verified_however_the_header_is_written() {
    let key = SigningKey::new("Ed25519", Algorithm::EdDSA);
    let headers = [
        r#"{"alg":"Ed25519","typ":"JWT","kid":"Ed25519"}"#,
        r#"{ "kid": "Ed25519", "typ": "EdDSA", "alg" : "Ed25519" }"#,
        r#"{"kid":"Ed25519","alg":"EdDSA"}"#,
    ];
    assert_verifies(&key, &key.jwks(), &headers);
}

#[test]
fn the_numbers_of_an_rsa_key_may_begin_with_a_zero_byte() {
    let key = SigningKey::new("1", Algorithm::RS256);
    let mut jwks: Value = serde_json::from_str(&key.jwks()).unwrap();
    for name in ["n", "e"] {
        let number = &mut jwks["keys"][0][name];
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(number.as_str().unwrap());
        let padded = [vec![0], bytes.unwrap()].concat();
        *number = BASE64_URL_SAFE_NO_PAD.encode(padded).into();
    }
    assert_verifies(&key, &jwks.to_string(), &[r#"{"alg":"RS256","kid":"1"}"#]);
}

/// Starts a server that responds to every request with the current content of `document`, and
/// counts the requests in `fetches`.
fn serve(document: Arc<Mutex<String>>, fetches: Arc<AtomicUsize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let mut line = String::new();
            while stream.read_line(&mut line).unwrap() > 2 {
                line.clear();
            }
            fetches.fetch_add(1, Ordering::Relaxed);
            let body = document.lock().unwrap().clone();
            let response = format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    address
}

#[test]
fn a_token_is_refused_for_good_only_after_the_keys_were_fetched_again() {
    let document = Arc::new(Mutex::new(signing_key("old").jwks()));
    let fetches = Arc::new(AtomicUsize::new(0));
    let issuer = serve(Arc::clone(&document), Arc::clone(&fetches));
    let gateway = start(&format!("http://{issuer}/jwks"), &[]);
    let acquire = |token: &str| post(&gateway, token, "/locks/orders/1");
    // The key id is in use before the issuer has such a key.
    let forged = token_for(&signing_key("new"), "stranger");
    wait_until("the forged token is refused", || {
        acquire(&forged).status == 401
    });
    assert!((2..5).contains(&fetches.load(Ordering::Relaxed)));
    let new = signing_key("new");
    *document.lock().unwrap() = new.jwks();
    let token = token_for(&new, "worker-7");
    let response = eventually("the new key is fetched", || {
        Some(acquire(&token)).filter(|response| response.status != 503)
    });
    response.ok();
    // A wrong signature under a known key id is refused, after one more fetch at most.
    let forged = token_for(&signing_key("new"), "stranger");
    acquire(&forged).assert_problem(401, "unauthorized");
}

#[test]
fn a_key_file_without_a_usable_key_revokes_the_old_keys() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("jwks.json");
    let key = signing_key("1");
    write(&file, &key.jwks());
    let gateway = start(file.to_str().unwrap(), &["--metrics-listen=127.0.0.1:0"]);
    let token = token_for(&key, "worker");
    post(&gateway, &token, "/locks/orders/1").ok();
    write(&file, r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#);
    wait_until("it is logged", || {
        gateway.log().contains("keys are revoked")
    });
    post(&gateway, &token, "/locks/orders/2").assert_problem(503, "no_keys");
    assert_eq!(gateway.metric("redlockd_jwks_stale"), 1.0);
    write(&file, &key.jwks());
    wait_until("the key is back", || {
        post(&gateway, &token, "/locks/orders/3").status == 200
    });
}

#[test]
fn an_empty_key_set_revokes_the_old_keys_and_a_malformed_one_does_not() {
    let key = signing_key("1");
    let document = Arc::new(Mutex::new(key.jwks()));
    let issuer = serve(Arc::clone(&document), Arc::default());
    let gateway = start(&format!("http://{issuer}/jwks"), &[]);
    let token = token_for(&key, "worker");
    post(&gateway, &token, "/locks/orders/1").ok();
    *document.lock().unwrap() = r#"{"keys":["#.to_owned();
    // A token of an unknown key makes the gateway fetch the keys.
    let unknown = token_for(&signing_key("2"), "worker");
    post(&gateway, &unknown, "/locks/orders/2").assert_problem(503, "no_keys");
    wait_until("it is logged", || {
        gateway.log().contains("cannot load the issuer's keys")
    });
    post(&gateway, &token, "/locks/orders/3").ok();
    *document.lock().unwrap() = r#"{"keys":null}"#.to_owned();
    wait_until("it is logged", || {
        gateway.log().contains("keys are revoked")
    });
    post(&gateway, &token, "/locks/orders/4").assert_problem(503, "no_keys");
}

#[test]
fn a_waiting_command_outlives_the_key_of_its_token() {
    let directory = tempfile::tempdir().unwrap();
    let [keys, token] = ["keys", "token"].map(|name| directory.path().join(name));
    let (old, new) = (signing_key("old"), signing_key("new"));
    write(&keys, &old.jwks());
    write(&token, &token_for(&old, "waiter"));
    let gateway = start(keys.to_str().unwrap(), &["--metrics-listen=127.0.0.1:0"]);
    let held = post(
        &gateway,
        &token_for(&old, "holder"),
        "/locks/orders/1?ttl=1m",
    )
    .ok();
    let mut command = redlockd(directory.path());
    command.env("REDLOCKD_TOKEN_FILE", &token);
    command.env("REDLOCKD_SERVER", gateway.url());
    command.args(["lock", "orders/1", "--wait=1m", "--", "true"]);
    let waiter = command.stderr(Stdio::piped()).spawn().unwrap();
    wait_until("it waits", || gateway.metric("redlockd_waiters") > 0.0);
    write(&keys, &new.jwks());
    write(&token, &token_for(&new, "waiter"));
    let authorization = format!("Bearer {}", token_for(&new, "holder"));
    let headers = [
        ("Authorization", &*authorization),
        ("Lease-Id", held.str("lease_id")),
    ];
    wait_until("the holder has released the lock", || {
        gateway
            .request("DELETE", "/locks/orders/1", &headers)
            .status
            == 200
    });
    finish(waiter).ok();
}

#[test]
fn a_gateway_starts_while_its_token_issuer_is_unreachable() {
    let closed = free_address();
    let gateway = start(
        &format!("http://{closed}/jwks"),
        &["--metrics-listen=127.0.0.1:0"],
    );
    wait_until("it is logged", || {
        gateway.log().contains("cannot connect to")
    });
    let metrics = gateway.metrics();
    assert!(metrics.contains("redlockd_jwks_stale 1\n"), "{metrics}");
    post(
        &gateway,
        &token_for(&signing_key("any"), "worker"),
        "/locks/orders/1",
    )
    .assert_problem(503, "no_keys");
    // The gateway must not become ready, so that a rollout stops while other gateways still have
    // their keys.
    for response in [
        gateway.get("/readyz"),
        gateway.operations().request("GET", "/readyz", &[]).unwrap(),
    ] {
        response.assert_problem(503, "no_keys");
        assert_eq!(response.header("connection"), Some("close"));
    }
    gateway.get("/livez").ok();
}
